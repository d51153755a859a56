"""A chunk store on a real block device with sectors of 16 KiB."""

import shutil
import subprocess
from contextlib import ExitStack

import pytest

from tests.unit.store.samples import CLUSTER, get, open_disk, put
from wormfs.codec.chunk_format import CHUNK_LENGTH_MAX_BYTES
from wormfs.core.types import ChunkKey
from wormfs.store.chunk_store import ChunkStore

pytestmark = pytest.mark.cluster
MKFS = {"ext4": ["-qF", "-b", "16384"], "xfs": ["-q", "-s", "size=16384", "-b", "size=16384"]}


@pytest.fixture(params=MKFS)
def mounted(request, tmp_path):
    def run(*command):
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:  # it needs root, and a kernel with blocks larger than a page
            pytest.skip(f"{command[0]}: {done.stderr.strip()}")
        return done.stdout.strip()

    if not shutil.which(mkfs := f"mkfs.{request.param}"):
        pytest.skip(f"{mkfs} is not installed")
    image, point = tmp_path / "image", tmp_path / "mounted"
    point.mkdir()
    run("truncate", "--size=400M", image)
    with ExitStack() as stack:
        stack.callback(image.unlink)
        device = run("losetup", "--find", "--show", "--sector-size=16384", image)
        stack.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        run(mkfs, *MKFS[request.param], device)
        run("mount", device, point)
        stack.callback(subprocess.run, ["umount", "--lazy", point], check=True)
        yield point


async def test_chunks_read_back_and_the_disk_stays_online(mounted, nursery):
    disk = open_disk(mounted / "disk")
    store = ChunkStore([disk], cluster_id=CLUSTER)
    await nursery.start(store.run)
    for index, length in enumerate([64, 300_032, (1 << 20) - 4096, 1 << 20, CHUNK_LENGTH_MAX_BYTES]):
        key = ChunkKey(1, 2, index)
        data = await put(store, key, length)
        for offset in (0, 0, min(16384, length - 64) // 16384 * 16384):
            assert await get(store, key, offset) == data[offset:]
    assert disk.online
    nursery.cancel_scope.cancel()
    store.close()
