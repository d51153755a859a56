"""Programs on two mounts that rely on locks: databases, writers through mmap, and locks after crashes."""

import os
import signal
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, freeze, last_mount_pid, mount_pid, wait_until
from tests.support.files.lock_program import LockProgram

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(3600)]

# Transactions on one row and one table, with a rollback journal: a lost lock or a stale page breaks them.
BANK = """
import sqlite3, sys
file, name, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
bank = sqlite3.connect(file, timeout=600, isolation_level=None)
for number in range(count):
    bank.execute("BEGIN IMMEDIATE")
    (total,) = bank.execute("SELECT total FROM sums").fetchone()
    bank.execute("INSERT INTO entries VALUES (?, ?, ?)", (name, number, total + 1))
    bank.execute("UPDATE sums SET total = ?", (total + 1,))
    bank.execute("COMMIT")
"""


@pytest.fixture(scope="module")
def shared(module_cluster: ClusterFactory) -> Cluster:
    return module_cluster(nodes=1, disks=6, policy="4+2")


@pytest.fixture(scope="module")
def two(shared: Cluster) -> tuple[Path, Path]:
    return shared.mount("one"), shared.mount("two")


def test_sqlite_written_by_two_mounts_at_once(
    two: tuple[Path, Path], rounds: Callable[[int, int], int]
) -> None:
    each = rounds(100, 10_000)
    with sqlite3.connect(two[0] / "bank") as bank:
        bank.execute("CREATE TABLE entries (name, number, total UNIQUE)")
        bank.execute("CREATE TABLE sums (total)")
        bank.execute("INSERT INTO sums VALUES (0)")
    bank.close()
    writers = [
        subprocess.Popen(
            [sys.executable, "-c", BANK, str(mount / "bank"), mount.name, str(each)],
            stderr=subprocess.PIPE,
            text=True,
        )
        for mount in two
    ]
    for writer in writers:
        _, errors = writer.communicate(timeout=3000)
        assert writer.returncode == 0, errors
    seen = {}
    for mount in two:
        bank = sqlite3.connect(mount / "bank")
        sound = bank.execute("PRAGMA integrity_check").fetchone()[0]
        found = bank.execute("SELECT name, number FROM entries ORDER BY total").fetchall()
        seen[mount.name] = (sound, bank.execute("SELECT total FROM sums").fetchone()[0], Counter(found))
        bank.close()
    whole = Counter((mount.name, number) for mount in two for number in range(each))
    # Compare both mounts at once: the failure then shows whether a read was stale or a transaction was lost.
    assert seen == dict.fromkeys(seen, ("ok", 2 * each, whole))


@pytest.mark.parametrize("kind", ["write", "map"])
@pytest.mark.parametrize("lock", ["wait x {} 0 0", "flock x {}"])
def test_who_locks_reads_what_was_written_before(two: tuple[Path, Path], kind: str, lock: str) -> None:
    """Written with write(2), or through a mapping without msync. Both programs keep their mappings."""
    with LockProgram(two[0]) as one, LockProgram(two[1]) as other:
        for program in (one, other):
            assert program.do("open x fresh") == "done"
        os.truncate(two[0] / "fresh", 4096)
        for number in range(10):
            for writer, reader in ((one, other), (other, one)):
                text = f"{number}-{writer.pid:07}"  # of one length: it overwrites the text before
                orders = (lock.format("w"), f"{kind} x {text}", lock.format("u"))
                assert [writer.do(order) for order in orders] == ["done"] * 3
                assert reader.do(lock.format("r")) == "done"
                assert reader.do("read x") == text
                assert reader.do(lock.format("u")) == "done"


def test_a_killed_mount_frees_its_locks(shared: Cluster, two: tuple[Path, Path]) -> None:
    doomed = shared.mount("doomed")
    with LockProgram(doomed) as holder, LockProgram(two[0]) as other:
        for program in (holder, other):
            assert program.do("open x held") == "done"
        assert holder.do("lock x w 0 0") == "done"
        assert holder.do("flock x w") == "done"
        assert other.do("lock x w 0 0") == "EAGAIN"
        os.kill(last_mount_pid(doomed), signal.SIGKILL)
        begun_s = time.monotonic()
        assert other.do("wait x w 0 0") == "done"
        assert other.do("flock x w") == "done"
        assert time.monotonic() - begun_s < 60
    subprocess.run(["umount", "-l", doomed], check=True, timeout=60)
    shared.mounts.remove(doomed)


def test_who_lost_a_lock_is_told_and_writes_nothing(two: tuple[Path, Path]) -> None:
    """The mount was stopped for longer than its lease. Its unsaved bytes must not overwrite newer ones."""
    with LockProgram(two[0]) as holder, LockProgram(two[1]) as other:
        for program in (holder, other):
            assert program.do("open x lost") == "done"
        assert holder.do("lock x w 0 0") == "done"
        assert holder.do("write x dirty") == "done"
        mount = mount_pid(two[0])
        freeze(mount)
        try:
            assert other.do("wait x w 0 0") == "done"
            assert other.do("write x theirs") == "done"
        finally:
            os.kill(mount, signal.SIGCONT)
        assert [holder.do(order) for order in ("write x mine", "write x mine", "read x")] == ["EIO"] * 3
        assert other.do("read x") == "theirs"
        assert other.do("lock x u 0 0") == "done"
        assert holder.do("lock x u 0 0") == "done"
        assert holder.do("wait x w 0 0") == "done"
        assert holder.do("read x") == "theirs"


def test_locks_live_through_a_failover_of_the_master(
    cluster: ClusterFactory, rounds: Callable[[int, int], int]
) -> None:
    made = cluster(engine="etcd")
    folders = made.mount("one"), made.mount("two")
    with (
        LockProgram(folders[0]) as holder,
        LockProgram(folders[1]) as waiter,
        LockProgram(folders[1]) as third,
    ):
        for program in (holder, waiter, third):
            assert program.do("open x f") == "done"
            assert program.do("open alone alone-" + str(program.pid)) == "done"
            assert program.do("lock alone w 0 0") == "done"
        assert holder.do("lock x w 0 0") == "done"
        waiter.begin("wait x w 0 0")
        waiter.wait_blocked()
        for _ in range(rounds(1, 5)):
            master = made.master()
            made.stop(master, kill=True)
            wait_until(lambda old=master: made.master() != old, "another master", 60)  # type: ignore[misc]
            assert third.do("lock x r 0 0") == "EAGAIN"
            assert holder.do("lock alone r 0 0") == "done"
            made.start(master)
        assert holder.do("write x theirs") == "done"
        assert holder.do("lock x u 0 0") == "done"
        assert waiter.end() == "done"
        assert waiter.do("read x") == "theirs"
        assert third.do("lock x r 0 0") == "EAGAIN"
