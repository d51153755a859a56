"""A node starts on disks that root has filled to the last block.

What the node frees on such an ext4 goes to the blocks that are reserved for root, so it never gets it back.
"""

import os
import subprocess
from contextlib import ExitStack, suppress

import pytest

from tests.cluster.test_fast_disks import get, put, verify
from tests.cluster.test_metadata_space import SEGMENT, VALUE, add, care, opened, remove_all
from tests.cluster.test_moved_disks import online
from tests.support.clusters.harness import run_well, wait_until
from tests.support.clusters.small_disks import EXT4, XFS, cluster_on_small_disks, small_disk, take_bytes
from wormfs.core.errors import NoSpaceError, WormError
from wormfs.dev.layout import DevFolder
from wormfs.dev.processes import spawn_node
from wormfs.metadata.log import disks as files
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.segment import scan
from wormfs.rpc.v1 import filesystem_pb2 as fs

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(400),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems"),
]
RESERVING_EXT4 = (*EXT4, "-b4096", "-m20")
unsampled = pytest.mark.unsampled


def fill_as_root(disk):
    """Returns the file to delete. The tests run as root, so the reserve is then given to another user."""

    def reserve_for(uid):
        if subprocess.check_output(["findmnt", "-no", "FSTYPE", disk], text=True).strip() == "ext4":
            subprocess.run(["mount", "-o", f"remount,resuid={uid}", disk], check=True, timeout=60)

    reserve_for(0)
    ballast = take_bytes(disk)
    reserve_for(65534)
    return ballast


@pytest.fixture
def disks(tmp_path, request):
    mkfs = getattr(request, "param", RESERVING_EXT4)
    with ExitStack() as stack:
        yield [
            stack.enter_context(small_disk(tmp_path / name, 300 if mkfs is XFS else 64, mkfs))
            for name in "ab"
        ]


def names(machine):
    return [number for number in range(40) if has(machine, number)]


def has(machine, number):
    try:
        return machine.execute(fs.GetXattrRequest(inode=2, name=b"user.%d" % number)).reply.value == VALUE
    except WormError:
        return False


def last_segment(disk):
    return files.segment_path(disk, files.segments(disk)[-1])


def overwrite(path, offset, data):
    with path.open("rb+") as file:
        file.seek(offset)
        file.write(data)


@pytest.mark.parametrize("disks", [RESERVING_EXT4, XFS], ids=["ext4", "xfs"], indirect=True)
async def test_each_start_on_full_disks_takes_deletes_and_keeps_them(disks, tmp_path):
    spill = tmp_path / "spill"
    with opened(disks, spill) as machine:
        for number in range(30):
            add(machine, number)
    for start in range(3):
        ballasts = [fill_as_root(disk) for disk in disks]
        with opened(disks, spill) as machine:
            assert (machine.keeper.copy_disks(), names(machine)) == (disks, list(range(5 * start, 30)))
            await remove_all(machine, range(5 * start, 5 * start + 5))
    for ballast in ballasts:
        ballast.unlink()
    with opened(disks, spill) as machine:
        await care(machine, 3)
        add(machine, 30)
        assert (machine.keeper.copy_disks(), names(machine)) == (disks, list(range(15, 31)))
        assert not spill.exists()


def opened_log(disks):
    return EmbeddedLog.open(disks, copies=2, segment_bytes=SEGMENT)


def append_and_close(disks, *payloads):
    log = opened_log(disks)
    assert log.copy_disks() == disks
    for payload in payloads:
        log.append(log.last_sequence + 1, payload)
    log.close()


def payloads_of(disk):
    paths = [files.segment_path(disk, first) for first in files.segments(disk)]
    return [record.payload for path in paths for record in scan(path.read_bytes())]


@pytest.mark.parametrize("full", [[0], [1], [0, 1]], ids=["first", "second", "both"])
def test_a_copy_that_a_crash_has_left_behind_is_completed_without_space(disks, full):
    append_and_close(disks, b"a" * 5000, b"b" * 5000, b"c" * 5000)
    first, *_ = scan(last_segment(disks[0]).read_bytes())
    overwrite(last_segment(disks[0]), first.end + 100, bytes(12_000))
    for number in full:
        fill_as_root(disks[number])
    append_and_close(disks, b"d")
    assert list(map(payloads_of, disks)) == 2 * [[b"a" * 5000, b"b" * 5000, b"c" * 5000, b"d"]]


def test_entries_behind_a_torn_one_do_not_come_back(disks):
    append_and_close(disks, b"kept", b"torn", b"lost")
    for disk in disks:
        _, torn, _ = scan(last_segment(disk).read_bytes())
        overwrite(last_segment(disk), torn.end - 1, b"\0")
        fill_as_root(disk)
    append_and_close(disks, b"next")
    append_and_close(disks)
    assert list(map(payloads_of, disks)) == 2 * [[b"kept", b"next"]]


@pytest.mark.parametrize("is_on_all", [True, False])
def test_the_last_segment_may_be_empty(disks, is_on_all):
    log = opened_log(disks)
    log.append(1, b"one")
    log.begin_segment()
    if is_on_all:
        log.close()
    else:  # killed before the second disk had the new segment, and before a sync has cut the old one
        for copy in log.copies.all:
            copy.unsynced[0].finished = False
        log.close()
        last_segment(disks[1]).unlink()
    for disk in disks:
        fill_as_root(disk)
    append_and_close(disks, b"two")
    assert list(map(payloads_of, disks)) == 2 * [[b"one", b"two"]]


def test_a_start_that_must_record_a_missing_copy_asks_for_space_and_loses_nothing(disks):
    append_and_close(disks, b"one")
    ballast = fill_as_root(disks[0])
    with pytest.raises(WormError, match=f"free .*iB on {disks[0]}"):
        opened_log(disks[:1])
    ballast.unlink()
    append_and_close(disks, b"two")
    assert list(map(payloads_of, disks)) == 2 * [[b"one", b"two"]]


def test_a_log_that_has_used_up_its_segment_asks_for_space_and_loses_nothing(disks, tmp_path):
    with opened(disks) as machine:
        add(machine, 0)
    ballasts, changes = [fill_as_root(disk) for disk in disks], 0
    with opened(disks, tmp_path / "spill") as machine, suppress(NoSpaceError):
        while True:
            machine.execute(
                fs.RenameRequest(
                    parent=1, name=name_after(changes), new_parent=1, new_name=name_after(changes + 1)
                )
            )
            changes += 1
    with pytest.raises(NoSpaceError, match="No space left"), opened(disks, tmp_path / "spill"):
        pass
    assert changes > 1000
    for ballast in ballasts:
        ballast.unlink()
    with opened(disks) as machine:
        entries = machine.execute(fs.ReadDirRequest(inode=1, limit=10)).reply.entries
        assert [entry.name for entry in entries] == [name_after(changes)]


def name_after(changes):
    return b"%d" % changes if changes else b"file"


@unsampled
@pytest.mark.fuse
def test_a_mount_reads_and_deletes(short_folder, tmp_path):
    with cluster_on_small_disks(
        short_folder(), nodes=1, sizes_mib=lambda _: [400] * 3, mkfs=RESERVING_EXT4
    ) as one:
        one.up()
        content = put(one, tmp_path, "file")
        one.stop(1)
        for disk in (1, 2, 3):
            fill_as_root(one.disk(1, disk))
        one.start(1)
        point = one.mount()
        assert (point / "file").read_bytes() == content
        (point / "file").unlink()
        assert os.listdir(point) == []


@pytest.mark.parametrize(
    ("mkfs", "kill"),
    [
        pytest.param(RESERVING_EXT4, True, id="ext4-killed"),
        pytest.param(RESERVING_EXT4, False, id="ext4-stopped", marks=unsampled),
        pytest.param(XFS, True, id="xfs-killed", marks=unsampled),
        pytest.param(XFS, False, id="xfs-stopped", marks=unsampled),
    ],
)
def test_one_server_starts_reads_and_deletes(short_folder, tmp_path, mkfs, kill):
    with cluster_on_small_disks(short_folder(), nodes=1, sizes_mib=lambda _: [400] * 3, mkfs=mkfs) as one:
        one.up()
        contents = {name: put(one, tmp_path, name) for name in ("kept", "first", "second")}
        for name in ("first", "second"):
            one.stop(1, kill=kill)
            ballasts = [fill_as_root(one.disk(1, disk)) for disk in (1, 2, 3)]
            one.start(1)
            assert get(one, tmp_path, name) == contents[name]
            one.wormfs("rm", f"/{name}")
        one.stop(1, kill=kill)
        for ballast in ballasts:
            ballast.unlink()
        one.start(1)
        assert one.wormfs("ls", "/").split() == ["kept"]
        assert get(one, tmp_path, "kept") == contents["kept"]
        one.fsck(after_kills=True)


@unsampled
@pytest.mark.parametrize("case", ["one is full", "all are full", "it has no replica"])
def test_a_server_on_etcd_keeps_its_vote_and_serves_its_chunks(short_folder, tmp_path, case):
    with cluster_on_small_disks(
        short_folder(), nodes=3, sizes_mib=lambda _: [400], mkfs=RESERVING_EXT4, engine="etcd"
    ) as three:
        three.up()
        kept, _ = put(three, tmp_path, "kept"), put(three, tmp_path, "gone")
        run_well("dev", "down", "--dir", three.folder)
        if case == "it has no replica":
            subprocess.run(["rm", "-r", three.disk(2) / "wormfs/metadata"], check=True)
        ballasts = [fill_as_root(three.disk(node)) for node in ((1, 2) if case == "all are full" else (2,))]
        for node in DevFolder(three.folder).nodes()[:2]:
            spawn_node(node)
        wait_until(lambda: len(online(three)) == 2, "two servers have a master", 90)
        assert get(three, tmp_path, "kept") == kept
        three.wormfs("rm", "/gone")
        for ballast in ballasts:
            ballast.unlink()
        three.up()
        assert three.wormfs("ls", "/").split() == ["kept"]
        verify(three)
