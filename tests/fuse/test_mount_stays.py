"""A mount outlives its process: upgrades, SIGKILL, and the end of one that cannot come back."""

import ctypes
import errno
import fcntl
import mmap
import os
import shutil
import signal
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from benches.stay.loads import Appends, Names, RandomWrites
from fuse_client.device import FIRST_KERNEL
from fuse_client.notify import KernelNotifier, kernel_version
from tests.support.clusters.harness import last_mount_pid, run, run_well, wait_until
from tests.support.clusters.takeovers import (
    check_appends,
    kill,
    mapped_page,
    sync_folder,
    upgrade,
    without_process,
)
from wormfs.core.errors import UnavailableError
from wormfs.system.mount_socket import ask_mount
from wormfs.system.mounts import find_kernel_mount, read_record, unmount

MIB = 1 << 20
LIBC = ctypes.CDLL(None, use_errno=True)
OLD_KERNEL = "FUSE_CLIENT_COPIES_REQUESTS"


@pytest.fixture(scope="module")
def served(module_cluster):
    return module_cluster(nodes=1, disks=3, policy="2+1")


@pytest.fixture(scope="module")
def other(served):
    return served.mount("other")


@pytest.fixture
def mount(served, monkeypatch):
    """Mounts with these options. Nothing is written back by time."""
    monkeypatch.setenv("WORMFS_OPTIONS_WRITE_BACK", "1h")
    yield partial(served.mount, "mnt")
    for point in [each for each in served.mounts if each.name.endswith("mnt")]:
        served.mounts.remove(point)
        if find_kernel_mount(point):
            run_well("umount", point)


@pytest.fixture
def faults(tmp_path, monkeypatch):
    """The folder of held_replies.py, which the next mount uses."""
    shutil.copy(Path(__file__).with_name("held_replies.py"), tmp_path / "sitecustomize.py")
    (tmp_path / "held").touch()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    return tmp_path


def wait_for_metrics(point, **wanted):
    def has_them():
        with suppress(UnavailableError):
            lines = ask_mount(point, "/metrics").splitlines()
            return all(f"wormfs_mount_{name} {value:.1f}" in lines for name, value in wanted.items())

    wait_until(has_them, f"the metrics are {wanted}")


@contextmanager
def fails(*numbers):
    with pytest.raises(OSError) as caught:  # noqa: PT011
        yield
    assert caught.value.errno in numbers


def test_programs_keep_all_that_they_have(mount, other, tmp_path):
    point = mount()
    here, there = point / "keep", other / "keep"
    names = [f"{number:03}" + "n" * 240 for number in range(700)]  # more than one reply has
    (here / "many").mkdir(parents=True)
    for name in names:
        os.mknod(here / "many" / name)
    for name in ("dirty", "mapped", "locked", "unlinked", "cached"):
        (here / name).write_bytes(b"old" * 2000)
    run_well("mount", "--flush", point)
    with ExitStack() as stack:

        def opened(path):
            return stack.enter_context(path.open("r+b", buffering=0))

        subprocess.run(["mount", "--bind", here, tmp_path], check=True)
        stack.callback(subprocess.run, ["umount", tmp_path], check=True)
        command = ["sh", "-c", "read line; head -c 3 cached"]
        shell = stack.enter_context(
            subprocess.Popen(command, cwd=here, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        dirty, locked, unlinked = (opened(here / name) for name in ("dirty", "locked", "unlinked"))
        mapped = stack.enter_context(mmap.mmap(opened(here / "mapped").fileno(), 0))
        (here / "unlinked").unlink()
        fcntl.flock(locked, fcntl.LOCK_EX)
        fcntl.lockf(locked, fcntl.LOCK_EX, 100)
        for _ in range(50):  # the journal compacts these steps
            fcntl.lockf(locked, fcntl.LOCK_EX, 10, 50)
            fcntl.lockf(locked, fcntl.LOCK_UN, 10, 50)
        listing = stack.enter_context(os.scandir(here / "many"))
        listed = [next(listing).name]
        (here / "many" / listed[0]).unlink()
        dirty.write(b"new")
        mapped[:3] = b"new"

        kill(point)
        mapped.flush()
        dirty.write(b"NEW")
        (here / "cached").stat()
        upgrade(point)

        (there / "cached").write_bytes(b"changed")
        assert (here / "cached").stat().st_size == 7
        assert shell.communicate(b"\n")[0] == b"cha"
        assert (tmp_path / "cached").read_bytes() == b"changed"
        assert (there / "dirty").read_bytes() == b"newNEW" + b"old" * 1998
        assert (there / "mapped").read_bytes() == b"new" + b"old" * 1999
        assert unlinked.read() == b"old" * 2000
        assert listed + [each.name for each in listing] == names
        rival = opened(there / "locked")
        with fails(errno.EAGAIN):
            fcntl.flock(rival, fcntl.LOCK_SH | fcntl.LOCK_NB)
        with fails(errno.EAGAIN):
            fcntl.lockf(rival, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 99)
        fcntl.lockf(rival, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 50)
        locked.close()
        fcntl.flock(rival, fcntl.LOCK_EX)
        fcntl.lockf(rival, fcntl.LOCK_EX)
    wait_for_metrics(point, supervised=1, upgrades_total=1, crashes_total=1, lost_files_total=0)


def test_long_writes_survive_an_upgrade_and_their_loss_is_reported(mount, other):
    point, data = mount(), os.urandom(MIB // 2)
    synced, closed = (os.open(point / name, os.O_CREAT | os.O_RDWR) for name in ("synced", "closed"))
    os.pwrite(synced, data, 4 * MIB)
    upgrade(point)
    os.fsync(synced)
    for descriptor in (synced, closed):
        os.pwrite(descriptor, data[::-1], 4 * MIB)  # the kernel would split a buffer of untouched zeros
    kill(point)
    upgrade(point)  # the loss must not be forgotten
    for call in (
        partial(os.pwrite, synced, b"x", 0),
        partial(os.pread, synced, 1, MIB),
        (point / "synced").read_bytes,
        partial(os.fsync, synced),
        partial(os.close, closed),
    ):
        with fails(errno.EIO):
            call()
    os.pwrite(synced, b"x", 0)
    os.fsync(synced)
    os.close(synced)
    assert (other / "synced").read_bytes() == b"x" + bytes(4 * MIB - 1) + data
    wait_for_metrics(point, lost_files_total=2)
    assert "lost" in run("umount", point).stderr


def test_no_write_of_a_stream_is_lost_in_upgrades(mount, other):
    """A thread may have read the next write when the process leaves."""
    point, data, stop = mount(), os.urandom(MIB), threading.Event()

    def block(number):
        return data[number:] + data[:number]

    def stream():
        with (point / "stream").open("wb", 0) as file:
            while not stop.wait(0.02):
                file.write(block(file.tell() // MIB))
            return file.tell() // MIB

    with ThreadPoolExecutor(1) as threads:
        streaming = threads.submit(stream)
        try:
            upgrade(point)
            upgrade(point)
        finally:
            stop.set()
    with (other / "stream").open("rb") as file:
        are_right = [each == block(at) for at, each in enumerate(iter(partial(file.read, MIB), b""))]
    assert are_right == [True] * streaming.result()


def _exchange(first, second):
    assert LIBC.renameat2(-100, bytes(first), -100, bytes(second), 2) == 0


def _append(path):
    with path.open("ab") as file:
        file.write(b"held")


_CHANGES = {
    "mkdir": lambda at, name: (at / f"{name}-new").mkdir(),
    "mknod": lambda at, name: os.mkfifo(at / f"{name}-new"),
    "symlink": lambda at, name: (at / f"{name}-new").symlink_to("file"),
    "link": lambda at, name: os.link(at / "file", at / f"{name}-new"),
    "create": lambda at, name: (at / f"{name}-new").open("x").close(),
    "unlink": lambda at, name: (at / name).unlink(),
    "rmdir": lambda at, name: (at / f"{name}-folder").rmdir(),
    "rename": lambda at, name: (at / name).rename(at / "moved"),
    "exchange": lambda at, name: _exchange(at / name, at / "file"),
    "setxattr": lambda at, name: os.setxattr(at / "file", f"user.{name}-new", b"1", os.XATTR_CREATE),
    "removexattr": lambda at, name: os.removexattr(at / "file", f"user.{name}"),
    "append": lambda at, _: _append(at / "file"),
}


@pytest.mark.parametrize("kernel", ["new", "old"])
def test_changes_without_a_reply_are_made_once(other, mount, faults, monkeypatch, kernel):
    monkeypatch.setenv("WORMFS_OPTIONS_REQUEST_READER", "false")
    if kernel == "old":
        monkeypatch.setenv(OLD_KERNEL, "1")
    cases = [
        (f"{kernel}/{kind}-{len(name)}", kind, name) for kind in _CHANGES for name in ("held", "held-early")
    ]
    for folder, kind, name in cases:
        for at in (other / folder, other / f"{folder}-model"):
            (at / f"{name}-folder").mkdir(parents=True)
            (at / name).write_text("one")
            (at / "file").write_text("two")
            os.setxattr(at / "file", f"user.{name}", b"1")
        _CHANGES[kind](at, name)
    point = mount()
    with ThreadPoolExecutor(len(cases)) as pool:
        calls = [pool.submit(_CHANGES[kind], point / folder, name) for folder, kind, name in cases]
        try:
            wait_until(lambda: (faults / "held").stat().st_size == len(cases), "all changes are made")
        finally:
            kill(point)
    assert [call.exception() for call in calls] == [None] * len(cases)

    def content(at):
        return {each.name: each.is_file() and (each.read_text(), os.listxattr(each)) for each in at.iterdir()}

    for folder, _, _ in cases:
        assert content(other / folder) == content(other / f"{folder}-model")


def test_busy_programs_see_no_error(mount, other, rounds):
    point = mount()
    loads = [kind(point / kind.__name__) for kind in (Appends, Names, RandomWrites)]
    with ExitStack() as stack:
        for load in loads:
            stack.enter_context(load.running())
        for replace in (kill, upgrade) * rounds(1, 50):
            for load in loads:
                load.wait_for_steps(5)
            replace(point)
    for load in loads:
        load.verify(other / load.folder.name)


@pytest.mark.unsampled
@pytest.mark.timeout(600)
@pytest.mark.parametrize("replace", [upgrade, kill])
def test_appends_of_two_mounts_stay_whole(served, mount, other, replace, rounds):
    check_appends(served, (mount(), other), replace, rounds(1, 30))


@pytest.mark.timeout(600)
def test_a_log_that_is_opened_for_each_line_loses_none(mount, other, rounds):
    point, written, ended = mount(), [], threading.Event()

    def append():
        while not ended.is_set():
            with (point / "log").open("ab", buffering=0) as file:
                file.write(line := b"%d\n" % len(written))
            written.append(line)

    with ThreadPoolExecutor(1) as pool:
        appending = pool.submit(append)
        try:
            for replace in (kill, upgrade) * rounds(1, 20):
                wanted = len(written) + 20
                wait_until(lambda wanted=wanted: appending.done() or len(written) > wanted, "lines are added")
                replace(point)
        finally:
            ended.set()
        appending.result()
    assert (other / "log").read_bytes() == b"".join(written)


def test_a_late_takeover_writes_mapped_stores_or_reports_their_loss(mount, other):
    point = mount()
    with mapped_page(point / "only-read") as only_read, mapped_page(point / "overwritten") as overwritten:
        only_read[0] = overwritten[0] = b"A"
        with without_process(point):
            (other / "only-read").read_bytes()  # waits until the lease has expired
            with (other / "overwritten").open("r+b") as file:
                file.write(b"BB")
        with fails(errno.EIO):
            sync_folder(point)
        sync_folder(point)
        assert (other / "only-read").read_bytes()[:2] == only_read[:2] == b"A."
        assert (other / "overwritten").read_bytes()[:2] == b"BB"


def test_wrong_settings_cost_no_dirty_data(mount, other, tmp_path):
    config = tmp_path / "client.yaml"
    config.write_text("options: {deadline: 77s}")
    point = mount("--config", config)

    def has_deadline(seconds):
        with suppress(UnavailableError):
            return f'"deadline": {seconds}' in ask_mount(point, "/report")

    with (point / "settings").open("wb", buffering=0) as file:
        file.write(b"dirty")
        config.write_text("options: {deadline: 88s}\nshare: typo")
        upgrade(point)
        config.write_text("options: {dedline: 99s}")
        kill(point)
        assert "client.yaml:1: unknown key options.dedline" in read_record(point).lacks
        config.unlink()
        done = run("mount", "--upgrade", point)
        assert (done.returncode, done.stderr.count("\n")) == (0, 1)
        assert "client.yaml: cannot be read" in done.stderr
        wait_until(partial(has_deadline, 88), "the last good settings are in use")
    assert (other / "settings").read_bytes() == b"dirty"


def test_a_mount_that_cannot_come_back_fails(mount, faults):
    point = mount()
    record = read_record(point)
    (faults / "broken").touch()
    done = run("mount", "--upgrade", point)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "exit code 7" in done.stderr
    (point / "still").mkdir()
    record.process.send(signal.SIGKILL)
    assert record.process.wait_gone(30)
    with fails(errno.ENOTCONN, errno.ECONNABORTED):
        (point / "never").mkdir()
    assert record.wait_gone(30)
    assert "5 mount processes failed in a row" in read_record(point).error


def test_an_upgrade_needs_no_temporary_folder(mount, faults):
    point = mount()
    # As with a full system disk.
    (faults / "sitecustomize.py").write_text("import tempfile\ntempfile.tempdir = '/nonexistent'\n")
    upgrade(point)
    (point / "upgraded").mkdir()


def test_an_ended_mount_has_nothing_to_invalidate(tmp_path):
    with Path("/dev/fuse").open("r+b", buffering=0) as device:
        options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0".encode()
        assert LIBC.mount(b"ended", bytes(tmp_path), b"fuse", 0, options) == 0
        unmount(tmp_path, lazy=True, force=True)
        with closing(KernelNotifier(device.fileno())) as notifier:
            assert notifier.invalidate_inode(2, data=True) is False


def test_sigterm_after_a_kill_flushes_the_journal(mount, other):
    point = mount()
    record = read_record(point)
    descriptor = os.open(point / "at-shutdown", os.O_CREAT | os.O_WRONLY)
    os.fsync(descriptor)
    os.write(descriptor, b"dirty")
    record.process.send(signal.SIGKILL)
    record.supervisor.send(signal.SIGTERM)
    assert record.wait_gone(70)
    with fails(errno.ENOTCONN):
        os.close(descriptor)
    assert (other / "at-shutdown").read_bytes() == b"dirty"
    assert read_record(point) is find_kernel_mount(point) is None


@pytest.mark.parametrize("how", ["flush", "syncfs"])
def test_flushed_data_needs_no_process(mount, other, how):
    if how == "syncfs" and (kernel_version() < FIRST_KERNEL or not Path("/dev/loop0").exists()):
        pytest.skip("needs Linux 6.18 and loop devices")
    point = mount(*["--syncfs"] * (how == "syncfs"))
    descriptor = os.open(point / how, os.O_CREAT | os.O_WRONLY)
    os.write(descriptor, b"dirty")
    if how == "syncfs":
        assert LIBC.syncfs(descriptor) == 0
    else:
        run_well("mount", "--flush", point)
    os.kill(last_mount_pid(point), signal.SIGKILL)
    assert read_record(point).wait_gone(30)
    with fails(errno.ENOTCONN, errno.ECONNABORTED):
        os.close(descriptor)
    assert (other / how).read_bytes() == b"dirty"


def test_wrong_upgrades_get_one_line(mount, tmp_path):
    point = mount("--no-supervisor")
    wait_for_metrics(point, supervised=0)
    for arguments, text in (
        (["--upgrade", point], "no supervisor"),
        (["--upgrade", tmp_path], "not a WormFS mount"),
        (["--upgrade", point, "--read-only"], "keeps its options"),
        ([], "MOUNTPOINT is required"),
    ):
        done = run("mount", *arguments)
        assert done.returncode != 0
        assert text in done.stderr
        assert done.stderr.count("\n") == 1


@pytest.mark.parametrize("replace", [upgrade, kill])
def test_direct_reads_that_the_data_threads_answer_see_no_error(mount, other, replace):
    def read(length_bytes, step_bytes):
        with mmap.mmap(-1, length_bytes) as buffer, open(os.open(path, os.O_DIRECT), "rb", 0) as file:
            at = 0
            while not done.is_set():
                at = (at + step_bytes) % (len(content) - length_bytes)
                assert os.preadv(file.fileno(), [buffer], at) == length_bytes
                assert buffer[:] == content[at : at + length_bytes]
                reads[length_bytes] += 1

    content, name = os.urandom(40 * MIB), f"direct-{replace.__name__}"
    (other / name).write_bytes(content)
    path, done, reads = mount() / name, threading.Event(), Counter()
    with ThreadPoolExecutor(2) as threads:
        readers = [threads.submit(read, *each) for each in ((MIB, MIB), (64 << 10, 7 * MIB + (192 << 10)))]
        try:
            for is_replaced in (False, True, True):
                if is_replaced:
                    replace(path.parent)
                reads.clear()
                wait_until(
                    lambda: min(reads[MIB], reads[64 << 10]) > 20 or any(each.done() for each in readers),
                    "reads",
                )
        finally:
            done.set()
        assert [each.result() for each in readers] == [None, None]
