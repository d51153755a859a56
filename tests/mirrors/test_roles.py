"""Promotion, failback and switch."""

import errno
import json
import mmap
import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.cluster.test_retention import COMPLIANCE
from tests.cluster.test_snapshots import errno_of
from tests.cluster.trees import change_tree, describe, make_tree
from tests.mirrors.sites import MIB, refusal, snapshots_of, status, wait_in_sync, write
from tests.support.clusters.harness import run, wait_until
from wormfs.client.calls import Target, call_master
from wormfs.core.errors import WormError
from wormfs.core.namespace.snapshots import _BEYOND_LIMIT
from wormfs.rpc import methods
from wormfs.rpc.v1.mirrors_pb2 import MirrorRequest
from wormfs.rpc.v1.snapshots_pb2 import CreateSnapshotRequest

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]
GOVERNANCE = "--mode", "governance"


def lock_of_snapshot(cluster, share, name):
    listed = json.loads(cluster.wormfs("snapshot list", "--share", share, "--json"))
    return next(each.get("lock") or {} for each in listed if each["name"] == name)


def test_a_promotion_takes_back_half_a_transfer_and_a_failback_sends_the_difference(sites):
    here, there = sites.share("drill")
    make_tree(here / "tree")
    sites.add("drill")
    sites.sync("drill")
    mounted, last = sites.b.mount("drill", "--share", "drill"), describe(here)
    assert describe(mounted) == last
    assert "was not promoted" in refusal(sites.a, "mirror", "failback", "drill")

    sites.wan.cut()
    sites.a.wormfs("mirror set", "drill", "--bandwidth", "2MB/s")
    change_tree(here / "tree")
    (here / "tree").rename(here / "moved")
    write(here / "z-lost", os.urandom(8 * MIB))
    lost, before = describe(here), sites.wan.moved_bytes
    sites.wan.mend()
    wait_until(lambda: sites.wan.moved_bytes > before + 3 * MIB, "half of the transfer")
    sites.wan.cut()
    sites.b.wormfs("mirror promote", "drill")
    assert describe(mounted) == last
    write(mounted / "after the disaster", b"new")
    sites.a.wormfs("mirror set", "drill", "--bandwidth", "0")

    sites.wan.mend()
    wait_until(lambda: status(sites.a, "drill").is_writable_twice, "the old source knows")
    assert "mirror failback drill" in sites.a.wormfs("status")
    assert describe(here) == lost
    before = sites.wan.moved_bytes
    sites.a.wormfs("mirror failback", "--all")
    wait_in_sync(sites.b, "drill")
    assert sites.wan.moved_bytes - before < 100_000
    assert describe(here) == describe(there)
    (kept,) = snapshots_of(sites.a, "drill")
    assert describe(here / ".snapshots" / kept) == lost
    assert "both sites are equal" in sites.b.wormfs("mirror verify", "drill")

    sites.b.wormfs("mirror switch", "drill")
    write(here / "home again", b"new")
    assert errno_of((mounted / "refused").touch) == errno.EROFS
    sites.sync("drill")
    assert describe(mounted) == describe(here)
    for cluster in (sites.a, sites.b):
        cluster.fsck()


def test_a_switch_loses_nothing_that_a_writer_was_told_is_written(sites):
    here, there = sites.share("busy")
    sites.add("busy")
    sites.sync("busy")
    closed, appended, errnos = [], [], []

    def create():
        try:
            for number in range(10**6):
                (here / str(number)).write_bytes(b"%d" % number)
                closed.append(number)
        except OSError as error:
            errnos.append(error.errno)

    def append():
        try:
            with (here / "log").open("ab", buffering=0) as log:
                while log.write(b"x"):
                    appended.append(1)
        except OSError as error:
            errnos.append(error.errno)

    writers = [threading.Thread(target=each) for each in (create, append)]
    for each in writers:
        each.start()
    wait_until(lambda: len(closed) > 200, "some files")
    sites.a.wormfs("mirror switch", "busy")
    for each in writers:
        each.join()
    assert errnos == [errno.EROFS] * 2
    assert [(there / str(number)).read_bytes() for number in closed] == [b"%d" % number for number in closed]
    assert (there / "log").stat().st_size == len(appended)


@pytest.mark.parametrize("has_quota", [False, True])
def test_a_switch_takes_stores_into_a_mapping_along(sites, has_quota):
    here, there = sites.share(name := f"mapped{has_quota:d}")
    if has_quota:
        sites.a.wormfs("quota set", f"/{name}", "--bytes", "20MiB")
    sites.a.wormfs("mirror add", name, "--to", sites.token, "--every", "1h", "--max-lag", "2h")
    sites.sync(name)
    data = os.urandom(8 * MIB)
    with (here / "file").open("w+b") as file:
        file.truncate(len(data))
        with mmap.mmap(file.fileno(), len(data)) as mapping:
            mapping[:] = data
            sites.a.wormfs("mirror switch", name)
            assert (there / "file").read_bytes() == data


def test_a_failback_takes_back_locks_and_gets_past_a_file_that_only_this_site_has_sealed(sites):
    here, there = sites.share("locks")
    for name in ("held", "log"):
        write(here / name, b"old")
    sites.a.wormfs("retention hold", "/locks/held")
    sites.add("locks")
    sites.sync("locks")
    sites.b.wormfs("mirror promote", "locks")
    sites.a.wormfs("retention release", "/locks/held")
    sites.a.wormfs("retention set", "/locks/log", "--for", "1d", "--mode", "compliance", "--yes")
    with (there / "log").open("ab") as file:
        file.write(b" and new")
    sites.a.wormfs("mirror failback", "locks")
    wait_in_sync(sites.b, "locks")
    assert (here / "log").read_bytes() == b"old and new"
    sites.b.wormfs("mirror switch", "locks")
    assert errno_of((here / "held").unlink) == errno.EPERM


def test_a_failback_locks_its_snapshot_as_the_files_that_only_this_site_has_locked(sites):
    here, _ = sites.share("kept")
    for name, period in ("both", "9d"), ("common", "2d"):
        write(here / name, b"old")
        sites.a.wormfs("retention set", f"/kept/{name}", "--for", period, *GOVERNANCE)
    sites.add("kept")
    sites.sync("kept")
    sites.b.wormfs("mirror promote", "kept")
    sites.a.wormfs("retention hold", "/kept/common")
    for name, period in ("long", "3d"), ("short", "1d"):
        write(here / name, b"only here")
        sites.a.wormfs("retention set", f"/kept/{name}", "--for", period, *GOVERNANCE)
    until = json.loads(sites.a.wormfs("retention show", "/kept/long", "--json"))["lock"]["until_ns"]
    sites.a.wormfs("quota set", "/kept", "--bytes", "7MiB")
    sites.a.wormfs("retention set", "/kept", "--for", "1h", *GOVERNANCE)
    assert "is locked" in sites.a.wormfs("mirror failback", "kept")
    wait_in_sync(sites.b, "kept")
    logged = "\n".join(sites.a.log_tails(10_000))
    named = dict(re.findall(r'other site of kept (?:may lack|replaces) the (.*?): (.*)"', logged))
    locks = ["lock of common", "lock of long", "lock of short"]
    assert list(named) == [*locks, "quota of .", "retention rule of ."]
    assert named["lock of common"].endswith("UTC, legal hold")
    assert named["quota of ."].startswith(f"{7 * MIB} bytes")
    assert named["retention rule of ."] == "governance for 1h"
    assert sorted(os.listdir(here)) == ["both", "common"]

    (name,) = snapshots_of(sites.a, "kept")
    snapshot = "--snapshot", name, "--share", "kept"
    remove = "snapshot", "remove", name, "--share", "kept", "--yes"
    assert lock_of_snapshot(sites.a, "kept", name)["until_ns"] == until
    assert "legal hold" in refusal(sites.a, *remove)
    sites.a.wormfs("retention release", *snapshot)
    assert "governance" in refusal(sites.a, *remove)
    assert (here / ".snapshots" / name / "long").read_bytes() == b"only here"
    sites.a.wormfs("retention lift", *snapshot)
    sites.a.wormfs("snapshot remove", *remove[2:])


@pytest.mark.parametrize("resends", [False, True])
def test_a_failback_locks_no_snapshot_if_both_sites_have_the_locks(sites, resends):
    share = f"same-{resends}".lower()
    here, _ = sites.share(share)
    write(here / "deed", b"held")
    sites.a.wormfs("retention hold", f"/{share}/deed")
    sites.add(share)
    sites.sync(share)
    sites.b.wormfs("mirror promote", share)
    if resends:
        assert "sent again" in sites.a.wormfs("mirror set", share, "--resend")
    assert "locked" not in sites.a.wormfs("mirror failback", share)
    wait_in_sync(sites.b, share)
    sites.a.wormfs("snapshot remove", *snapshots_of(sites.a, share), "--share", share, "--yes")
    assert snapshots_of(sites.a, share) == []


@pytest.mark.parametrize("lost", ["nothing", "hold", "date", "file"])
def test_the_snapshot_of_a_resend_inherits_the_locks_that_do_not_come_again(sites, lost):
    share, deed = f"lost-{lost}", f"/lost-{lost}/year/deed"
    here, _ = sites.share(share)
    (here / "year").mkdir()
    write(here / "year/deed", b"held")
    sites.a.wormfs("retention hold", deed)
    for path in (deed, f"/{share}/year"):
        sites.a.wormfs("retention set", path, "--for", "1d", *GOVERNANCE)
    until_ns = json.loads(sites.a.wormfs("retention show", deed, "--json"))["lock"]["until_ns"]
    sites.add(share)
    sites.sync(share)
    sites.wan.cut()  # what follows is as if the source were restored from an older backup
    if loses_hold := lost in ("hold", "file"):
        sites.a.wormfs("retention release", deed)
    if loses_date := lost in ("date", "file"):
        sites.a.wormfs("retention lift", deed)
    if lost == "file":
        (here / "year/deed").unlink()
    sites.a.wormfs("mirror set", share, "--resend", "--every", "1h", "--max-lag", "2h")
    sites.wan.mend()
    wait_until(lambda: any("before-resend" in each for each in snapshots_of(sites.b, share)), "it is resent")
    wait_in_sync(sites.a, share)
    (name,) = [each for each in snapshots_of(sites.b, share) if "before-resend" in each]
    lock = lock_of_snapshot(sites.b, share, name)
    assert (lock.get("legal_hold", False), lock.get("until_ns", 0)) == (loses_hold, until_ns * loses_date)
    assert "governance" in sites.b.wormfs("retention show", f"/{share}/year")


def test_a_compliance_file_whose_hold_has_ended_is_not_stored_twice(sites):
    here, there = sites.share("ended")
    write(here / "deed", b"held")
    sites.a.wormfs("retention set", "/ended/deed", *COMPLIANCE)
    sites.a.wormfs("retention hold", "/ended/deed")
    sites.add("ended")
    sites.sync("ended")
    sites.wan.cut()
    sites.a.wormfs("retention release", "/ended/deed")
    sites.a.wormfs("mirror set", "ended", "--resend")
    sites.wan.mend()
    sites.sync("ended")
    (name,) = [each for each in snapshots_of(sites.b, "ended") if "before-resend" in each]
    assert lock_of_snapshot(sites.b, "ended", name)["legal_hold"]
    sites.a.wormfs("mirror switch", "ended")
    assert os.listdir(there) == ["deed"]


@pytest.mark.unsampled
def test_a_failback_that_cannot_keep_the_state_waits_and_never_hands_over(sites):
    here, there = sites.share("stuck")
    sites.add("stuck")
    sites.sync("stuck")
    sites.b.wormfs("mirror promote", "stuck")
    write(here / "only here", b"kept")
    target = Target(tuple(sites.a.addresses.split(",")), 60)
    sites.a.wormfs("snapshot limit", "2000", "--share", "stuck")
    for number in range(_BEYOND_LIMIT + 1):
        request = CreateSnapshotRequest(name=f"s{number}", share="stuck")
        call_master(target, methods.SNAPSHOTS_CREATE_SNAPSHOT, request)
    sites.a.wormfs("snapshot limit", "1", "--share", "stuck")
    assert "limit" in refusal(sites.a, "mirror", "failback", "stuck")
    assert errno_of((here / "refused").touch) == errno.EROFS
    sites.a.wormfs("snapshot limit", "2000", "--share", "stuck")
    wait_until(lambda: status(sites.a, "stuck").role == "target", "the master has gone on")
    wait_in_sync(sites.b, "stuck")
    kept = [each for each in snapshots_of(sites.a, "stuck") if each.startswith("before-failback")]
    assert (here / ".snapshots" / kept[0] / "only here").read_bytes() == b"kept"
    assert os.listdir(here) == os.listdir(there) == []


def test_several_shares_switch_together_and_a_refused_one_is_named(sites):
    theirs = [sites.share(name)[1] for name in ("one", "two")]
    for name in ("one", "two"):
        sites.add(name)
        sites.sync(name)
    done = run("mirror", "switch", "one", "absent", "two", "--cluster", sites.a.addresses)
    assert done.returncode
    assert "absent" in done.stderr
    assert done.stdout.count("is writable at") == 2
    for there in theirs:
        write(there / "new", b"writable")


def test_two_failbacks_at_once_leave_a_source(sites):
    sites.share("polite")
    sites.add("polite")
    sites.sync("polite")
    sites.b.wormfs("mirror promote", "polite")
    both = sites.a, sites.b
    wait_until(lambda: all(status(each, "polite").is_writable_twice for each in both), "the sites have met")

    def fail_back(cluster):
        target = Target(tuple(cluster.addresses.split(",")), 60)
        with suppress(WormError):
            call_master(target, methods.MIRRORS_FAIL_BACK_MIRROR, MirrorRequest(share="polite"))

    sites.wan.delay_s = 0.3  # so that the two questions cross
    try:
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(fail_back, both))
    finally:
        sites.wan.delay_s = 0
    assert "source" in [status(each, "polite").role for each in both]


def test_a_resend_stores_no_sealed_file_twice(sites):
    here, there = sites.share("archive")
    (here / "year").mkdir()
    for name, length in (("long", 3 << 20), ("short", 100), ("empty", 0)):
        write(here / "year" / name, os.urandom(length))
        os.setxattr(here / "year" / name, "user.name", name.encode())
        sites.a.wormfs("retention set", f"/archive/year/{name}", *COMPLIANCE)
    sites.add("archive")
    sites.sync("archive")
    inodes = {each.name: each.stat().st_ino for each in (there / "year").iterdir()}
    for _ in range(2):
        sites.a.wormfs("mirror set", "archive", "--resend")
        sites.sync("archive")
    assert describe(there) == describe(here)
    assert {each.name: each.stat().st_ino for each in (there / "year").iterdir()} == inodes
    sites.verify("archive")
    sites.a.wormfs("mirror switch", "archive")
    assert os.listdir(there) == ["year"]
    assert errno_of((there / "year/long").unlink) == errno.EPERM
    sites.b.fsck()


def test_a_sealed_file_with_other_bytes_does_not_come_back(sites):
    here, there = sites.share("forged")

    def make(folder, last):
        write(folder / "deed", bytes(2 << 20) + last)
        os.utime(folder / "deed", ns=(1, 1))

    make(here, b"a")
    sites.add("forged")
    sites.sync("forged")
    sites.wan.cut()
    sites.b.wormfs("mirror promote", "forged")
    sites.b.wormfs("retention set", "/forged/deed", *COMPLIANCE)
    make(here, b"b")
    sites.a.wormfs("retention set", "/forged/deed", *COMPLIANCE)
    sites.a.wormfs("mirror set", "forged", "--resend")
    sites.wan.mend()
    wait_until(lambda: status(sites.b, "forged").is_writable_twice, "the sites have met")
    sites.b.wormfs("mirror failback", "forged")
    sites.sync("forged")
    assert (there / "deed").read_bytes()[-1:] == b"b"
    sites.a.wormfs("mirror switch", "forged")
    assert os.listdir(there) == ["deed"]
    (aside,) = (there / ".snapshots/.superseded").iterdir()
    assert (aside.read_bytes()[-1:], errno_of(aside.unlink)) == (b"a", errno.EPERM)
    assert str(aside.relative_to(sites.at_b)) in sites.b.wormfs("retention list", "/forged")
    sites.b.fsck()


def test_a_resend_keeps_the_state_that_it_replaces(sites):
    here, there = sites.share("resent")
    write(here / "newest", b"only the target will have it")
    sites.add("resent")
    sites.sync("resent")
    sites.wan.cut()
    (here / "newest").unlink()
    sites.a.wormfs("mirror set", "resent", "--resend")
    sites.wan.mend()
    sites.sync("resent")
    (kept,) = [each for each in snapshots_of(sites.b, "resent") if each.startswith("before-resend")]
    assert os.listdir(there) == []
    assert (there / ".snapshots" / kept / "newest").read_bytes() == b"only the target will have it"
