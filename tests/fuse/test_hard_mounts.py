"""Hard mounts under a real kernel, while the whole cluster is down."""

import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from tests.support.clusters.harness import SLOWDOWN, WORMFS, Cluster, freeze, mount_pid, run, wait_until
from wormfs.cli import mount_helper
from wormfs.csi import statvfs
from wormfs.system.mount_channel import TAKEOVER_S
from wormfs.system.mounts import find_kernel_mount, read_record, remove_record

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(400)]
CONTENT = Random(1).randbytes(300_000)
WRITES = "f = os.open(path, os.O_RDWR | os.O_CREAT); os.fsync(f); os.write(f, content)"
DIRECT = "f = os.open(path, os.O_RDWR | os.O_DIRECT); page = mmap.mmap(-1, 4096)"
CALLS = {
    "fsync": (WRITES, "os.fsync(f)"),
    "close": (WRITES, "os.close(f)"),
    "mkdir": ("os.chdir(os.path.dirname(path))", "os.mkdir('d'); os.statvfs('.')"),
    "read": ("f = os.open(path, os.O_RDONLY)", "assert os.read(f, 1 << 20) == content"),
    "direct-read": (DIRECT, "os.readv(f, [page])"),
    "direct-write": (
        DIRECT.replace("O_RDWR", "O_RDWR | os.O_SYNC") + "; page[:] = content[:4096]",
        "os.pwrite(f, page, 0)",
    ),
    "lock": ("f = os.open(path, os.O_RDWR)", "fcntl.lockf(f, fcntl.LOCK_EX)"),
}
MAPPED = (
    "f = os.open(path, os.O_RDWR); os.ftruncate(f, len(content)); m = mmap.mmap(f, 0); m[:] = content",
    "m.flush()",
)


class Programs(ExitStack):
    def start(self, path: Path, before: str, call: str) -> subprocess.Popen[bytes]:
        """A program that has run `before`, and runs `call` when its input is closed."""
        lines = (
            "import fcntl, mmap, os, random, sys, threading",
            f"path, content = sys.argv[1], random.Random(1).randbytes({len(CONTENT)})",
            before,
            "print(flush=True); sys.stdin.read()",
            call,
        )
        command = [sys.executable, "-S", "-c", "\n".join(lines), path]
        program = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.callback(program.wait, 30 * SLOWDOWN)
        self.callback(program.kill)
        self.enter_context(program.stdin)
        assert self.enter_context(program.stdout).readline()
        return program


@pytest.fixture
def one(cluster) -> Iterator[Cluster]:
    made = cluster(nodes=1, disks=3, policy="2+1")
    yield made
    for point in made.mounts:
        run("umount", "--force", point)


def mount(one: Cluster, name: str, *flags: str, hard: bool = False, hedge_s: float = 0.3) -> Path:
    config = one.folder / f"{name}.yaml"
    options = (
        f"options: {{hard: {hard}, deadline: 4s, write_back: 1h, local_reads: false, hedge: {hedge_s}s}}\n"
    )
    config.write_text(one.config.read_text() + options)
    return one.mount(name, "--config", str(config), *flags)


def test_calls_wait_can_be_killed_and_lose_nothing(one: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    soft, hard = mount(one, "soft", "--soft", hard=True), mount(one, "hard", hard=True)
    calls = {f"{fate}-{name}": call for fate in ("waits", "killed") for name, call in CALLS.items()}
    calls["waits-mapped"] = MAPPED
    calls["waits-crowd"] = (
        "f = os.open(path, os.O_RDONLY)",
        "for _ in range(120): threading.Thread(target=os.statvfs, args=[f]).start()",
    )
    for name, (before, _) in calls.items():
        (soft / name).mkdir()
        (soft / name / "f").write_bytes(b"" if before in (WRITES, MAPPED[0]) else CONTENT)
    with Programs() as programs:
        started = {name: programs.start(hard / name / "f", *call) for name, call in calls.items()}
        one.stop(1, kill=True)
        for program in started.values():
            program.stdin.close()
        with pytest.raises(OSError, match="Input/output error"):
            os.statvfs(soft)
        monkeypatch.setattr(statvfs, "LIMIT_S", 2.0)
        with pytest.raises(TimeoutError):
            statvfs.statvfs(hard)
        assert [name for name, program in started.items() if program.poll() is not None] == []
        killed = [started.pop(f"killed-{name}") for name in CALLS]
        for program in killed:
            program.terminate()
        assert {program.wait(30 * SLOWDOWN) for program in killed} == {-signal.SIGTERM}
        one.start(1)
        assert [name for name, program in started.items() if program.wait(60 * SLOWDOWN)] == []
    assert [name for name in calls if (soft / name / "f").read_bytes() != CONTENT] == []


def waits_for_reply(pid: int) -> bool:
    """Only root may read `stack`, and in user-mode Linux `wchan` says nothing."""
    name = "wchan" if os.geteuid() else "stack"
    return any(
        "request_wait_answer" in each.read_text() for each in Path(f"/proc/{pid}/task").glob(f"*/{name}")
    )


@pytest.mark.skipif(
    "User Mode Linux" in Path("/proc/cpuinfo").read_text(),
    reason="it repeats an interrupted page fault before it delivers the signal, and then raises SIGBUS",
)
def test_a_read_is_ended_by_a_signal_that_came_while_the_data_threads_had_it(one: Cluster) -> None:
    point, content = mount(one, "hard", hard=True, hedge_s=2), Random(1).randbytes(12 << 20)
    (point / "f").write_bytes(content)
    mapped = (
        "f = os.open(path, os.O_RDONLY); os.fsync(f); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED); "
        "m = mmap.mmap(f, 0, prot=mmap.PROT_READ); m.madvise(mmap.MADV_RANDOM); m[0]; import signal; "
        "signal.signal(signal.SIGTERM, lambda *_: 0); os.set_blocking(1, False); signal.set_wakeup_fd(1)"
    )
    with Programs() as programs:
        program = programs.start(point / "f", mapped, f"assert m[1 << 20] == {content[1 << 20]}")
        freeze(one.pid(1))
        try:
            program.stdin.close()
            wait_until(lambda: waits_for_reply(program.pid), "it waits")
            program.terminate()
            assert select.select([program.stdout], [], [], 30 * SLOWDOWN)[0], "the signal is not delivered"
        finally:
            os.kill(one.pid(1), signal.SIGCONT)
        assert program.wait(60 * SLOWDOWN) == 0


def test_a_flush_that_waits_for_the_cluster_ends_on_sigterm(one: Cluster) -> None:
    point = mount(one, "hard", hard=True)
    with Programs() as programs:
        programs.start(point / "f", WRITES, "")
        one.stop(1, kill=True)
        flushing = subprocess.Popen([WORMFS, "mount", "--flush", point])
        programs.callback(flushing.kill)
        wait_until(lambda: waits_for_reply(flushing.pid), "it waits")
        flushing.terminate()
        assert flushing.wait(30 * SLOWDOWN) in (-signal.SIGTERM, 128 + signal.SIGTERM)
        one.start(1)
        assert (point / "f").read_bytes() == CONTENT


@pytest.mark.unsampled
@pytest.mark.skipif(os.geteuid() != 0, reason="only root unmounts by force")
def test_a_forced_unmount_and_a_shutdown_end_the_wait(one: Cluster) -> None:
    points = kept, forced, stopped = [mount(one, name, "--hard") for name in ("kept", "forced", "stopped")]
    crashed = mount(one, "crashed", "--hard")
    unmounted = mount(one, "unmounted", "--hard")
    supervisors = [read_record(point).supervisor for point in (crashed, unmounted)]
    for point in (*points, unmounted):  # in one directory the mounts would recall each other's dirty data
        (crashed / point.name).mkdir()
    records = [read_record(point) for point in points]
    with Programs() as programs, ThreadPoolExecutor() as pool:
        started = [programs.start(point / point.name / "f", *CALLS["fsync"]) for point in points]
        programs.start(unmounted / unmounted.name / "f", WRITES.replace("content", "b'dirty'"), "")
        one.stop(1, kill=True)
        for point in (crashed, unmounted):
            os.kill(mount_pid(point), signal.SIGKILL)
        assert mount_helper.unmount([str(unmounted), "-f"]) == 0
        remove_record(unmounted)  # as the next mount there does
        crashed_s = time.monotonic()
        for program in started:
            program.stdin.close()
        assert mount_helper.unmount([str(kept), "-f"]) == 0
        forcing = pool.submit(run, "umount", "--force", forced)
        os.kill(mount_pid(stopped), signal.SIGTERM)
        assert [program.wait(60 * SLOWDOWN) for program in started] == [1, 1, 1]
        assert "may be lost" in forcing.result().stderr
    assert records[2].wait_gone(90 * SLOWDOWN)
    assert not any(map(find_kernel_mount, points))
    assert [record.process.running for record in records] == [True, False, False]
    for supervisor in supervisors:
        assert not supervisor.wait_gone(max(1, crashed_s + TAKEOVER_S + 5 - time.monotonic()))
    one.start(1)
    wait_until(lambda: not records[0].process.running, "the dirty data is written", 60)
    assert (crashed / kept.name / "f").read_bytes() == CONTENT
    wait_until(lambda: not supervisors[1].running, "the journal is written", 60)
    assert (crashed / unmounted.name / "f").read_bytes() == b"dirty"
