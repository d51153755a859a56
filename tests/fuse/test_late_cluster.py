"""A hard mount that starts before its cluster, as after a power cut."""

import errno
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.clusters.harness import SLOWDOWN, Cluster, mount_pid, run, run_well, wait_until
from wormfs.cli.paths import without_mount
from wormfs.core.errors import UnavailableError
from wormfs.csi import mounter
from wormfs.rpc.v1 import csi_pb2
from wormfs.system.mounts import find_kernel_mount, read_record

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]
NOBODY = 65534


@pytest.fixture(scope="module")
def module_one(module_cluster) -> Cluster:
    made = module_cluster(nodes=1, disks=3, policy="2+1")
    point = made.mount("first")
    for share, mode in (("open", 0o755), ("closed", 0o700)):
        (point / share).mkdir(mode)
        (point / share / "note").write_text(share)
        run_well("share", "create", point / share)
    made.unmount(point)
    return made


@pytest.fixture
def down(module_one):
    if module_one.running(1):
        module_one.stop(1, kill=True)
    yield module_one
    while module_one.mounts:
        run("umount", "--force", module_one.mounts.pop())


def start(command: str, point: Path, user: int = 0) -> subprocess.Popen[str]:
    """A program that waits in the mount, which it knows as $0."""
    top = os.open(point, os.O_PATH)  # the test's folder is closed to other users
    try:
        program = subprocess.Popen(
            ["sh", "-c", f"exec {command}", f"/proc/self/fd/{top}/"],
            user=user,
            pass_fds=[top],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
    finally:
        os.close(top)
    waits = re.compile(rf"\({command.split(maxsplit=1)[0]}\) [SDZ] ").search
    wait_until(lambda: waits(Path(f"/proc/{program.pid}/stat").read_text()), f"{command} waits")
    assert program.poll() is None, program.communicate()
    return program


def is_mounted(point: Path) -> bool:
    return subprocess.run(["mountpoint", "-q", point], timeout=20 * SLOWDOWN, check=False).returncode == 0


def result(program: subprocess.Popen[str]) -> tuple[int, str]:
    said = program.communicate(timeout=60 * SLOWDOWN)[0]
    return program.returncode, said.strip().rpartition(": ")[2]


def test_it_appears_at_once_and_its_callers_wait(down: Cluster) -> None:
    point = down.mount("whole", "--hard", "--wait", "10m")
    assert is_mounted(point)
    commands = ("ls $0", "cat $0open/note", "cp /etc/passwd $0new", "stat -f -c %l $0", "chmod g+w $0")
    programs = [start(command, point) for command in commands]
    killed = start("mkdir $0killed", point)
    killed.terminate()
    assert result(killed) == (-signal.SIGTERM, "")
    down.start(1)
    listed, *others = map(result, programs)
    assert {"open", "closed"} <= set(listed[1].split())
    assert others == [(0, "open"), (0, ""), (0, "255"), (0, "")]
    assert not (point / "killed").exists()
    assert point.stat().st_mode & 0o7777 == 0o775
    down.unmount(point)
    assert os.listdir(point) == []
    assert (down.mount("soft") / "new").read_bytes() == Path("/etc/passwd").read_bytes()


def test_users_get_the_rights_of_the_real_root(down: Cluster) -> None:
    points = [down.mount(share, "--hard", "--share", share) for share in ("open", "closed")]
    programs = [start("cat $0note", point, NOBODY) for point in points]
    assert all(map(is_mounted, points))  # gives the kernel newer attributes than those of the programs
    down.start(1)
    assert list(map(result, programs)) == [(0, "open"), (1, "Permission denied")]


def test_it_ends_without_the_cluster_and_a_soft_mount_still_fails(down: Cluster) -> None:
    point = down.folder.with_name("unused")
    point.mkdir()
    command = ("mount", point, "--cluster", down.addresses, "--log-file", down.folder / "unused.log")
    assert run(*command).returncode == 3
    assert find_kernel_mount(point) is None
    down.mounts.append(point)
    done = run(*command, "--hard")
    assert (done.returncode, done.stderr.count("\n")) == (0, 1)
    assert "programs wait" in done.stderr
    assert down.addresses in done.stderr
    assert run("du", point / "open").returncode == 3
    run_well("mount", "--flush", point)
    down.unmount(point)
    record = read_record(down.mount("stopped", "--hard"))
    record.terminate()
    assert record.wait_gone(20 * SLOWDOWN)
    assert read_record(Path(record.point)) is None  # it would stay with an error


def test_it_outlives_its_process_while_it_waits(down: Cluster) -> None:
    point = down.mount("crashed", "--hard")
    program = start("cat $0open/note", point)
    os.kill(first := mount_pid(point), signal.SIGKILL)
    wait_until(lambda: read_record(point).pid != first, "another process has taken over")
    down.start(1)
    assert result(program) == (0, "open")


def test_it_is_upgraded_while_it_waits(down: Cluster) -> None:
    point = down.mount("upgraded", "--hard")
    program, first = start("cat $0open/note", point), mount_pid(point)
    run_well("mount", "--upgrade", point)
    assert mount_pid(point) != first
    down.start(1)
    assert result(program) == (0, "open")


def test_a_refusal_reaches_the_callers(down: Cluster) -> None:
    point = down.mount("typo", "--hard", "--share", "typo")
    down.start(1)
    for _ in ("before an upgrade", "after it"):
        with pytest.raises(OSError, match=str(point)) as caught:
            (point / "new").touch()
        assert caught.value.errno == errno.ENOENT
        run_well("mount", "--upgrade", point)
    down.unmount(point)
    assert os.listdir(point) == []
    done = run("mount", point, "--hard", "--share", "typo", "--config", down.config)
    assert (done.returncode, find_kernel_mount(point)) == (1, None)


def test_it_learns_its_share_late_and_a_join_is_not_needed_again(down: Cluster, tmp_path: Path) -> None:
    down.start(1)
    token = run_well("token", "create", "--share", "open", "--read-only", "--config", down.config).split()[0]
    config = tmp_path / "client.yaml"
    config.write_text(f"identity: {tmp_path}/identity\n")
    options = ("--hard", "--config", str(config), "--join", token, "--wait", "10m", "--flag", "noexec")
    down.unmount(down.mount("viewer", *options))
    down.stop(1, kill=True)
    point = down.mount("viewer", *options)
    down.start(1)
    assert (point / "note").read_text() == "open"
    with pytest.raises(OSError, match="Read-only file system"):
        (point / "note").open("a")
    assert without_mount(f"{point}/note", in_share=True).share == "open"
    wait_until(lambda: os.statvfs(point).f_flag & os.ST_RDONLY, "the kernel knows that it is read-only")
    assert not os.access(point / "note", os.W_OK)
    assert os.statvfs(point).f_flag & os.ST_NOEXEC


def test_a_volume_is_not_staged_without_its_cluster(down: Cluster, tmp_path: Path, monkeypatch) -> None:
    """The kubelet repeats the call, and shows the error."""
    monkeypatch.setattr(mounter, "has_identity", lambda _: True)
    down.mounts.append(point := tmp_path / "staged")
    point.mkdir()
    request = csi_pb2.StageRequest(volume_id="open", staging_target_path=str(point))
    with pytest.raises(UnavailableError, match="No server can be reached"):
        mounter.Mounter(down.addresses.split(","), None, tmp_path, "one").node_stage_volume(request)
    assert find_kernel_mount(point) is None
