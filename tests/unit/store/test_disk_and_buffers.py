"""Buffers, layout and disk identity."""

import json
from pathlib import Path

import pytest

from tests.unit.store.samples import CLUSTER, open_disk
from wormfs.codec.chunk_format import CHUNK_LENGTH_MAX_BYTES
from wormfs.core.errors import DiskError, InvalidError, NoSpaceError, TooLargeError, WrongClusterError
from wormfs.core.types import ChunkKey
from wormfs.store import layout
from wormfs.store.buffer_pool import HEADROOM_BYTES, BufferPool
from wormfs.store.disk import Disk


def test_released_memory_is_used_again() -> None:
    pool = BufferPool()
    first = pool.acquire(1 << 20)
    first.data[:4] = b"worm"
    first.release()
    first.release()
    second = pool.acquire(900_000)
    assert bytes(second.data[:4]) == b"worm"
    assert len(second.data) == second.length_bytes == 900_000
    assert pool.idle_bytes == 0
    third = pool.acquire(900_000)
    assert bytes(third.data[:4]) == bytes(4)


def test_idle_memory_is_bounded_and_stale_sizes_go_first() -> None:
    pool = BufferPool(idle_max_bytes=4 << 20)
    small = [pool.acquire(64 * 1024) for _ in range(20)]
    for buffer in small:
        buffer.release()
    large = [pool.acquire(1 << 20) for _ in range(8)]
    for buffer in large:
        buffer.release()
    assert pool.idle_bytes <= 4 << 20
    assert pool.used_bytes == 0
    kept = [pool.acquire(1 << 20) for _ in range(3)]
    assert pool.idle_bytes == 0
    assert len(kept) == 3


def test_memory_that_stays_idle_is_freed() -> None:
    pool = BufferPool()
    buffers = [pool.acquire(1 << 20) for _ in range(6)]
    for buffer in buffers:
        buffer.release()
    pool.trim(keep_bytes=0)
    assert pool.idle_bytes > 5 << 20, "all of it was in use since the last trim"
    pool.acquire(1 << 20).release()
    pool.trim(keep_bytes=0)
    assert 1 << 20 < pool.idle_bytes < 2 << 20
    pool.trim()
    assert pool.idle_bytes > 0
    pool.trim(keep_bytes=0)
    assert pool.idle_bytes == 0


def test_head_room_lies_right_before_the_data() -> None:
    buffer = BufferPool().acquire(100)
    region = buffer.region(HEADROOM_BYTES, 4096)
    assert len(region) == HEADROOM_BYTES + 4096
    region[HEADROOM_BYTES] = 7
    assert buffer.data[0] == 7


def test_disowned_memory_never_returns() -> None:
    pool = BufferPool()
    buffer = pool.acquire(10)
    buffer.disown()
    buffer.release()
    assert pool.idle_bytes == pool.used_bytes == 0


@pytest.mark.parametrize("length", [-1, CHUNK_LENGTH_MAX_BYTES + 1])
def test_buffers_are_no_longer_than_chunks(length: int) -> None:
    with pytest.raises(TooLargeError):
        BufferPool().acquire(length)


def test_paths_are_what_the_document_says() -> None:
    key = ChunkKey(0xABC, 0x1234, 5)
    paths = [layout.chunk_path(key, each) for each in layout.FolderLayout]
    assert paths == [
        "575/0000000000000abc/0000000000001234.05",
        "00000000000/012/0000000000000abc-0000000000001234.05",
    ]
    for path in paths:
        assert layout.parse_cursor(path.encode()) == tuple(path.split("/"))
        assert layout.parse_chunk_name(*path.split("/")[1:]) == key
    for name in (
        "0000000000001234.5",
        "0000000000001234.005",
        "0000000000001234",
        "x",
        "000000000000123G.05",
    ):
        assert layout.parse_chunk_name("0000000000000abc", name) is None


@pytest.mark.parametrize("cursor", [b"x", b"1/2/3", b"../../etc", b"\xff", b"000/0000000000000abc/../x"])
def test_foreign_cursors_are_refused(cursor: bytes) -> None:
    with pytest.raises(InvalidError):
        layout.parse_cursor(cursor)


def test_an_empty_folder_becomes_a_disk_and_stays_it(folder: Path) -> None:
    disk = Disk.open(folder)
    assert (disk.number, disk.cluster_id) == (0, "")
    disk.assign(cluster_id=CLUSTER, node=3, number=7)
    uuid = disk.uuid
    disk.close()
    again = Disk.open(folder, cluster_id=CLUSTER)
    assert (again.uuid, again.number, again.node, again.cluster_id) == (uuid, 7, 3, CLUSTER)
    with pytest.raises(DiskError, match="disk 7 cannot become disk 8"):
        again.assign(cluster_id=CLUSTER, node=3, number=8)
    assert again.status().total_bytes > again.status().free_bytes > 0
    again.close()


def test_a_missing_folder_that_cannot_be_made_is_called_missing() -> None:
    with pytest.raises(DiskError, match=r"^/proc/spare: the folder does not exist, .*: make it"):
        Disk.open(Path("/proc/spare"))


def test_a_disk_of_another_cluster_is_refused(folder: Path) -> None:
    open_disk(folder).close()
    with pytest.raises(WrongClusterError, match=CLUSTER):
        Disk.open(folder, cluster_id="another")
    open_disk(folder).close()  # the refusal let go of the folder


def test_one_process_at_a_time(folder: Path) -> None:
    disk = open_disk(folder)
    with pytest.raises(DiskError, match="in use"):
        Disk.open(folder)
    disk.close()
    Disk.open(folder).close()


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", "{}", json.dumps({"uuid": "x", "cluster_id": "", "node": 0, "number": 0}), '"x"', "\xff"],
)
def test_a_damaged_identity_is_named(folder: Path, text: str) -> None:
    open_disk(folder).close()
    (folder / f"{layout.IDENTITY_NAME}.spare").unlink()  # it would mend some of these
    (folder / layout.IDENTITY_NAME).write_text(text)
    with pytest.raises(DiskError, match=r"wormfs-disk\.json"):
        Disk.open(folder)


def test_chunks_without_an_identity_are_not_taken_over(folder: Path) -> None:
    open_disk(folder).close()
    (folder / "chunks" / "000").mkdir()
    (folder / layout.IDENTITY_NAME).unlink()
    with pytest.raises(DiskError, match="holds chunks"):
        Disk.open(folder)


def test_a_path_that_is_no_folder_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(DiskError, match="cannot be used"):
        Disk.open(tmp_path / "file")


def test_temp_files_of_an_earlier_process_are_removed(folder: Path) -> None:
    open_disk(folder).close()
    (folder / "tmp" / "17").write_bytes(b"half a chunk")
    open_disk(folder).close()
    assert list((folder / "tmp").iterdir()) == []


def test_a_folder_with_other_files_is_no_new_disk(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "thesis.txt").write_text("precious")
    with pytest.raises(DiskError, match=r"thesis\.txt"):
        Disk.open(tmp_path)
    (tmp_path / "thesis.txt").unlink()
    Disk.open(tmp_path).close()


@pytest.mark.parametrize(("short_mib", "lent_mib"), [(0, 16), (14, 4), (30, 4), (38, 2), (40, 0)])
def test_merges_borrow_little_if_the_metadata_is_short_of_space(tmp_path, monkeypatch, short_mib, lent_mib):
    disk = Disk.open(tmp_path / "disk")
    monkeypatch.setattr(disk, "_measure_space", lambda: None)
    disk.metadata_bytes, disk.free_bytes = 60 << 20, (60 - short_mib) << 20
    for _ in range(lent_mib):
        disk.take_space(1 << 20, frees_space=True)
    with pytest.raises(NoSpaceError):
        disk.take_space(1 << 20, frees_space=True)
    if short_mib == 30:  # a delete repays as much as it frees
        (chunk := tmp_path / "chunk").write_bytes(bytes(1 << 20))
        disk.unlink_chunk(str(chunk))
        disk.take_space(1 << 20, frees_space=True)
        with pytest.raises(NoSpaceError):
            disk.take_space(1 << 20, frees_space=True)
    disk.close()
