"""A target follows its source, and shows only states that the source had."""

import errno
import json
import os
import shutil
import subprocess
import threading

import pytest

from tests.cluster.test_snapshots import errno_of
from tests.cluster.trees import change_tree, describe, make_tree
from tests.mirrors.sites import MIB, refusal, snapshots_of, status, write
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


def test_the_target_follows_and_is_read_only(sites):
    here, there = sites.share("tree")
    make_tree(here / "tree")
    sites.add("tree")
    sites.sync("tree")
    assert describe(there) == describe(here)
    change_tree(here / "tree")
    sites.sync("tree")
    assert describe(there) == describe(here)
    sites.verify("tree")
    for change in (
        (there / "new").touch,
        (there / "tree/new").mkdir,
        lambda: there.chmod(0o700),
        lambda: shutil.rmtree(there / "tree"),
    ):
        assert errno_of(change) == errno.EROFS
    assert "tree from" in sites.b.wormfs("status")
    assert "target of a mirror" in refusal(sites.b, "share", "remove", "tree")
    mounted = sites.b.mount("share", "--share", "tree")
    assert describe(mounted) == describe(here)
    sites.b.wormfs("clone", "/tree/tree", "/copy")
    assert describe(sites.at_b / "copy") == describe(here / "tree")
    sites.b.fsck()


def test_only_changed_ranges_cross_the_link(sites):
    here, there = sites.share("ranges")
    (here / "album/inner").mkdir(parents=True)
    for number in range(200):
        (here / f"album/inner/{number}").write_bytes(os.urandom(20_000))
    content = os.urandom(12 * MIB)
    write(here / "image", content)
    sites.add("ranges")
    sites.sync("ranges")
    inode = (there / "image").stat().st_ino

    def overwrite():
        with (here / "image").open("r+b") as file:
            os.pwrite(file.fileno(), b"x" * 8192, 5 * MIB)

    def rename():
        (here / "album/inner/7").rename(here / "seven")
        (here / "image").rename(here / "album/image")
        (here / "album/inner").rename(here / "outer")
        (here / "album").rename(here / "outer/album")

    assert sites.moved_by("ranges", overwrite) < 16_000
    assert (there / "image").stat().st_ino == inode
    assert sites.moved_by("ranges", lambda: write(here / "image", content)) < 16_000
    assert sites.moved_by("ranges", rename) < 8_000
    assert describe(there) == describe(here)
    sites.verify("ranges")


def test_a_reader_never_sees_parts_of_two_states(sites):
    here, there = sites.share("instant")
    paths = [f"d{number % 3}/f{number}" for number in range(9)]
    for path in paths:
        (here / path).parent.mkdir(exist_ok=True)
        write(here / path, b"%08d" % 0)
    sites.add("instant")
    sites.sync("instant")
    stop = threading.Event()

    def count():
        for number in range(1, 10**8):
            for path in paths:
                with (here / path).open("r+b") as file:
                    file.write(b"%08d" % number)
                    file.flush()
                    os.fsync(file)
            if stop.wait(0.05):
                return

    writer, seen = threading.Thread(target=count), set()
    writer.start()
    try:
        while len(seen) < 6:
            numbers = [int((there / path).read_bytes()) for path in reversed(paths)]
            assert numbers == sorted(numbers)  # a file that is written earlier is never older
            assert numbers[0] >= max(seen, default=0)
            seen.add(numbers[0])
    finally:
        stop.set()
        writer.join()


def test_the_target_has_its_own_snapshots_also_in_the_middle_of_a_transfer(sites):
    here, there = sites.share("own")
    write(here / "file", b"good")
    sites.add("own")
    sites.sync("own")
    wait_until(lambda: len(snapshots_of(sites.b, "own")) >= 2, "the schedule of the token")
    sites.a.wormfs("mirror set", "own", "--bandwidth", "2MB/s")
    sites.wan.cut()
    write(here / "file", b"encrypted by ransomware")
    write(here / "long", os.urandom(6 * MIB))
    before = sites.wan.moved_bytes
    sites.wan.mend()
    wait_until(lambda: sites.wan.moved_bytes > before + 2 * MIB, "half of the transfer")
    sites.wan.cut()
    listed_ns = (there / ".snapshots").stat().st_mtime_ns
    sites.b.wormfs("snapshot create", "middle", "--share", "own")
    assert (there / ".snapshots").stat().st_mtime_ns > listed_ns
    assert os.listdir(there) == ["file"]
    taken = snapshots_of(sites.b, "own")  # the schedule adds one at each full hour
    assert "middle" in taken
    sites.wan.mend()
    assert "own: every 1 s, bandwidth no limit" in sites.a.wormfs("mirror set", "own", "--bandwidth", "0")
    sites.sync("own")
    assert sites.wan.moved_bytes - before < 8 * MIB  # it has resumed
    assert describe(there) == describe(here)
    sites.a.wormfs("mirror remove", "own")
    wait_until(lambda: status(sites.b, "own").state == "ended", "the target knows")
    for name in taken:
        assert {each.name: each.read_bytes() for each in (there / ".snapshots" / name).iterdir()} == {
            "file": b"good"
        }
    assert "--yes" in refusal(sites.b, "mirror", "remove", "own")
    sites.b.wormfs("mirror remove", "own", "--yes")
    write(there / "new", b"writable")


def test_an_encrypted_share_is_plaintext_neither_on_the_link_nor_on_the_target(sites):
    here, there = sites.share("secret", "--encrypted")
    mark = os.urandom(24)
    sites.wan.tap = tap = bytearray()
    write(here / "short", mark)
    write(here / "long", mark * 100_000)
    sites.add("secret")
    sites.sync("secret")
    sites.wan.tap = None
    assert describe(there) == describe(here)
    assert len(tap) > 2_400_000
    assert mark not in tap
    files = [each for each in sites.b.folder.rglob("*") if each.is_file()]
    assert [each for each in files if each.exists() and mark in each.read_bytes()] == []


def test_a_directory_with_the_name_of_superseded_files_is_mirrored(sites):
    here, there = sites.share("aside")
    for path in ".wormfs-superseded/old", "d/new":
        (here / path).mkdir(parents=True)
        write(here / path / "file", path.encode())
    sites.add("aside")
    sites.sync("aside")
    (here / "d").rename(here / ".wormfs-superseded/d")
    sites.sync("aside")
    assert describe(there) == describe(here)
    (here / ".wormfs-superseded").rename(here / "recovered")
    sites.sync("aside")
    assert describe(there) == describe(here)


def test_flags_locks_and_quotas_go_along(sites):
    here, there = sites.share("records")
    (here / "tax").mkdir()
    for name in ("held", "kept", "frozen"):
        write(here / "tax" / name, name.encode())
    sites.a.wormfs("quota set", "/records/tax", "--bytes", "1MiB")
    sites.a.wormfs("retention hold", "/records/tax/held")
    sites.a.wormfs("retention set", "/records/tax/kept", "--for", "1d", "--mode", "governance")
    sites.a.wormfs("retention set", "/records/tax", "--for", "2d", "--mode", "governance")
    subprocess.run(["chattr", "+i", here / "tax/frozen", here / "tax"], check=True)
    sites.add("records")
    sites.sync("records")

    def locks(cluster):
        return json.loads(cluster.wormfs("retention list", "/records", "--json"))

    assert locks(sites.b) == locks(sites.a)
    sites.verify("records")
    sites.a.wormfs("retention extend", "/records/tax/kept", "--for", "3d")
    sites.sync("records")
    assert locks(sites.b) == locks(sites.a)
    subprocess.run(["chattr", "-i", here / "tax/frozen", here / "tax"], check=True)
    sites.a.wormfs("retention release", "/records/tax/held")
    (here / "tax/held").unlink()
    write(here / "tax/frozen", b"thawed")
    sites.sync("records")
    assert describe(there) == describe(here)
    sites.verify("records")
    assert "/records/tax" in sites.b.wormfs("quota list")
    assert "at the source" in refusal(sites.b, "quota", "set", "/records/tax", "--bytes", "9MiB")

    sites.a.wormfs("mirror switch", "records")
    assert errno_of(lambda: write(there / "tax/large", bytes(2 * MIB))) == errno.EDQUOT
    assert errno_of((there / "tax/kept").unlink) == errno.EPERM
    (there / "tax/frozen").chmod(0o444)
    assert errno_of((there / "tax/frozen").unlink) == errno.EPERM  # the rule has sealed it
    assert sorted(os.listdir(there)) == ["tax"]
