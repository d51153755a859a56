"""Promotion, failback and switch."""

import errno
import os
import threading

import pytest

from tests.cluster.test_snapshots import errno_of
from tests.cluster.trees import change_tree, describe, make_tree
from tests.mirrors.sites import MIB, refusal, snapshots_of, status, wait_in_sync, write
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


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
