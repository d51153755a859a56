"""A mount in a PID namespace of its own, as in a container, cannot see its callers in /proc."""

import ctypes
import os
import signal
import stat
import subprocess
import threading
import time
from pathlib import Path

import pytest

from fuse_client.interrupts import END_AFTER_S
from tests.support.clusters.harness import WORMFS, freeze, mount_pid, wait_until
from tests.support.files.acls import ACCESS, ANNA, TEAM, acting_as
from tests.support.files.lock_program import LockProgram, next_to_answer

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(300)]
GROUP = 21500


@pytest.fixture(scope="module")
def shared(module_cluster):
    return module_cluster(nodes=1, disks=3, policy="2+1")


@pytest.fixture(scope="module")
def point(shared):
    """The mount point, reached through the root of the container."""
    inside = shared.folder.parent / "contained"
    inside.mkdir()
    command = ["unshare", "--pid", "--mount-proc", "--kill-child", WORMFS, "mount", inside, "--foreground"]
    command += ["--cluster", shared.addresses]
    with (
        (shared.folder / "contained.log").open("w") as log,
        subprocess.Popen(command, stderr=log) as container,
    ):
        try:
            table = Path(f"/proc/{container.pid}/mounts")
            wait_until(lambda: str(inside) in table.read_text(), "it is mounted", 200)
            yield Path(f"/proc/{container.pid}/root{inside}")
            os.kill(mount_pid(inside), signal.SIGTERM)
            container.wait(60)
        finally:
            container.kill()


def test_crossed_locks_are_refused_and_the_log_says_what_the_mount_lacks(shared, point):
    with LockProgram(point) as a, LockProgram(point) as b:
        waiting = [a, b]
        for byte, program in enumerate(waiting):
            assert [program.do("open x f"), program.do(f"lock x w {byte} 1")] == ["done"] * 2
        for byte, program in enumerate(waiting):
            program.begin(f"wait x w {1 - byte} 1")
        for expected in ("EDEADLOCK", "done"):
            waiting.remove(program := next_to_answer(waiting, 30))
            assert [program.end(), program.do("lock x u 0 0")] == [expected, "done"]
    assert "--pid host" in (shared.folder / "contained.log").read_text()


@pytest.mark.parametrize(
    ("make", "groups", "mode"), [(Path.mkdir, [GROUP], 0o2770), (Path.touch, [], 0o770)], ids=["dir", "file"]
)
def test_an_acl_keeps_set_gid_only_where_it_gives_no_privilege(point, make, groups, mode):
    make(path := point / make.__name__)
    os.chown(path, ANNA, GROUP)
    path.chmod(0o2775)
    descriptor = os.open(path, os.O_RDONLY)
    try:
        with acting_as(ANNA, groups):
            os.setxattr(descriptor, ACCESS, TEAM)
    finally:
        os.close(descriptor)
    assert stat.S_IMODE(path.stat().st_mode) == mode


def test_a_handled_signal_does_not_end_a_slow_open(shared, point):
    libc, caller = ctypes.CDLL(None, use_errno=True), threading.get_ident()  # Python would repeat the call
    (shared.mount() / "slow").touch()

    def disturb():
        for _ in range(10):
            time.sleep(END_AFTER_S / 4)
            signal.pthread_kill(caller, signal.SIGUSR1)
        os.kill(shared.pid(1), signal.SIGCONT)

    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    signal.siginterrupt(signal.SIGUSR1, False)  # SA_RESTART
    freeze(shared.pid(1))
    (thread := threading.Thread(target=disturb)).start()
    descriptor = libc.open(bytes(point / "slow"), os.O_RDONLY)
    thread.join()
    signal.signal(signal.SIGUSR1, before)
    assert descriptor >= 0, os.strerror(ctypes.get_errno())
    os.close(descriptor)
