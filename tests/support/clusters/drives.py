"""Drives with partitions, and containers, as far as one machine can imitate them."""

import subprocess
import uuid
from contextlib import ExitStack, contextmanager

from tests.support.clusters.small_disks import EXT4
from tests.support.network.net_hosts import run_tool

PARTITION_BYTES = 256 << 20
_SECTOR_BYTES = 512


@contextmanager
def partitions(image, *points, are_loops=False):
    """A new image file with a file system for each point. `are_loops`: each has a loop device of its own."""
    with image.open("wb") as file:
        file.truncate(len(points) * PARTITION_BYTES)
    with ExitStack() as stack:

        def attach(*flags):
            command = ["losetup", "--find", "--show", *flags, image]
            device = subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()
            stack.callback(run_tool, "losetup", "--detach", device)
            return device

        whole = "" if are_loops else attach("--partscan")
        for at, point in enumerate(points):
            if are_loops:
                device = attach(f"--offset={at * PARTITION_BYTES}", f"--sizelimit={PARTITION_BYTES}")
            else:
                sectors = PARTITION_BYTES // _SECTOR_BYTES
                run_tool("addpart", whole, str(at + 1), str(at * sectors), str(sectors))
                device = f"{whole}p{at + 1}"
            run_tool(*EXT4, device)
            point.mkdir(parents=True, exist_ok=True)
            run_tool("mount", device, str(point))
            stack.callback(run_tool, "umount", "--lazy", str(point))
        yield points


def container(folder, manager):
    """What to put before a command, so that it has a boot id of its own from this container manager."""
    boot_id = folder / f"boot-{uuid.uuid4()}"
    boot_id.write_text(f"{uuid.uuid4()}\n", encoding="ascii")
    script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, str(boot_id), "env", f"container={manager}"]
