"""The memory that the chart requests for each busy volume is enough. `-s` prints the figures."""

import json
import os
import random
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.csi.driver import MIB, Kubelet, claim
from wormfs.system.mounts import read_record

pytestmark = [pytest.mark.unsampled, pytest.mark.fuse, pytest.mark.cluster, pytest.mark.timeout(900)]
MOUNTER_MIB, BUSY_VOLUME_MIB = 128, 384
SMALL = {"cache": "32MiB", "pack_cache": "32MiB", "dirty": "32MiB"}
BLOCK = os.urandom(MIB)


def mib_of(pid, file, field):
    text = Path(f"/proc/{pid}/{file}").read_text()
    return int(re.search(rf"^{field}:\s+(\d+)", text, re.MULTILINE)[1]) >> 10


def write_large(path):
    with path.open("wb") as file:
        file.writelines([BLOCK] * 128)


def write_small(folder):
    folder.mkdir()
    for number in range(1000):
        (folder / str(number)).write_bytes(BLOCK[: 160 << 10])


def read(*paths):
    for path in paths:
        with path.open("rb") as file:
            while piece := file.read(MIB):
                assert piece == BLOCK[: len(piece)]


def use_at_random(path):
    with path.open("r+b", buffering=0) as file:
        for offset in random.Random(1).sample(range(0, 128 * MIB, 4096), 3000):
            os.pwrite(file.fileno(), os.pread(file.fileno(), 4096, offset), offset)


@pytest.mark.parametrize("options", [{}, SMALL], ids=["defaults", "small"])
def test_a_busy_volume_fits_into_its_part_of_the_request(server, controller, options, tmp_path):
    volume, config = f"busy-{len(options)}", tmp_path / "client.yaml"
    config.write_text(json.dumps({"options": options}))
    controller.call("CreateVolume", **claim(volume, 2048 * MIB))
    with closing(Kubelet(server, controller, volume, f"--config={config}")) as node:
        pod = node.start_pod(volume)
        for name in "abc":
            write_large(pod / name)
        write_small(pod / "old")
        node.end_pods(volume)
        pod = node.start_pod(volume)  # with cold caches
        record = read_record(node.folder / volume)
        idle = sum(mib_of(pid, "smaps_rollup", "Pss") for pid in (record.pid, record.supervisor_pid))
        with ThreadPoolExecutor(7) as pool:
            jobs = [pool.submit(write_large, pod / name) for name in "de"]
            jobs += [pool.submit(read, pod / name) for name in "ab"]
            jobs += [pool.submit(write_small, pod / "new"), pool.submit(use_at_random, pod / "c")]
            jobs.append(pool.submit(read, *(pod / "old").iterdir()))
        for job in jobs:
            job.result()
        node.plugin.get("/metrics")
        peak = mib_of(record.pid, "status", "VmHWM") + mib_of(record.supervisor_pid, "smaps_rollup", "Pss")
        own = mib_of(node.mounter.pid, "status", "VmHWM")
        node.end_pods(volume)
    controller.call("DeleteVolume", volume_id=volume)
    print(f"{options}: idle {idle} MiB, peak {peak} MiB, mounter {own} MiB")
    assert peak <= BUSY_VOLUME_MIB
    assert own <= MOUNTER_MIB
