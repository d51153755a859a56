"""The modelled spinning disk and the slow switch of the benches."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from benches.peers.host import open_host
from benches.peers.site import connect, limit_links
from benches.peers.spinning_disks import build_model, counts_of, model_mounted, spinning_disks
from benches.programs import BenchError, wait_until
from tests.support.run.leftovers import mounts_under
from wormfs.system.durable import sync_file_system

pytestmark = pytest.mark.cluster
MIB = 1 << 20
PAGE = b"x" * 4096


@pytest.fixture
def model(tmp_path: Path) -> Iterator[Path]:
    with (tmp_path / "image").open("wb") as image:
        image.truncate(64 * MIB)
    with model_mounted(build_model(tmp_path), tmp_path / "image", tmp_path / "model"):
        yield tmp_path / "model"


def test_the_model_charges_for_seeks_flushes_and_bytes(model: Path) -> None:
    with (model / "disk").open("r+b", buffering=0) as disk:
        for offset in (8 * MIB, 32 * MIB, 8 * MIB + 4096, 32 * MIB + 4096):  # two streams
            os.pwrite(disk.fileno(), PAGE, offset)
        os.fsync(disk.fileno())
        os.fsync(disk.fileno())  # has nothing to flush
        written = counts_of(model)
        assert written == pytest.approx((2 * 2.5e-3 + 1.7e-3 + 16384 / 200e6, 0, 2, 1, 0, 16384), abs=2e-6)
        for offset in (8 * MIB, 8 * MIB + 4096, 8 * MIB):  # far away, straight on, and from the buffer
            assert os.pread(disk.fileno(), 4096, offset) == PAGE
        read = counts_of(model).since(written)
        assert read == pytest.approx((8e-3 + 12288 / 200e6, 1, 0, 0, 12288, 0), abs=2e-6)


@pytest.mark.unsampled
def test_a_file_system_on_the_model_gives_memory_back_and_ends_after_a_failure(tmp_path: Path) -> None:
    path = tmp_path / "disk"
    path.mkdir()

    def use_and_fail() -> None:
        with spinning_disks(tmp_path / "spinning", [path]) as disks:
            before = disks.counts()
            (path / "file").write_bytes(os.urandom(16 * MIB))
            sync_file_system(path)
            assert disks.counts().since(before).written_bytes >= 16 * MIB
            full_bytes = disks.memory_bytes()
            (path / "file").unlink()

            def has_shrunk() -> bool:  # XFS frees blocks in the background
                disks.trim()
                return disks.memory_bytes() <= full_bytes - 12 * MIB

            wait_until(has_shrunk, "the image's memory")
            raise BenchError("the work failed")

    with pytest.raises(BenchError, match="the work failed"):
        use_and_fail()
    assert mounts_under((tmp_path,)) == []


_CONNECT = """
import socket, sys, time
began_s = time.monotonic()
print(socket.socket().connect_ex((sys.argv[1], 9)), time.monotonic() - began_s)
"""


@pytest.mark.unsampled
def test_an_answer_through_the_slow_switch_needs_the_round_trip(tmp_path: Path) -> None:
    with ExitStack() as stack:
        switch, near, far = (stack.enter_context(open_host(tmp_path / name, name)) for name in "sab")
        connect(switch, [near, far], round_trip_ms=50)
        error, took_s = near.run(sys.executable, "-c", _CONNECT, far.address).split()
    assert os.strerror(int(error)) == "Connection refused"
    assert float(took_s) >= 0.05  # a busy machine can only make it longer


_SEND = """
import socket, sys, time
sender, began_s = socket.socket(type=socket.SOCK_DGRAM), time.monotonic()
sender.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 10_000)  # then it waits for the link
for _ in range(1000):
    sender.sendto(bytes(1000), (sys.argv[1], 9))
print(time.monotonic() - began_s)
"""


@pytest.mark.unsampled
def test_a_limited_link_takes_its_time(tmp_path: Path) -> None:
    with ExitStack() as stack:
        switch, near, far = (stack.enter_context(open_host(tmp_path / name, name)) for name in "sab")
        connect(switch, [near, far], round_trip_ms=0)
        limit_links(switch, [near, far], 10)
        took_s = near.run(sys.executable, "-c", _SEND, far.address)
    assert float(took_s) >= 0.5  # 1 MB less the burst, at 1.25 MB a second
