"""Set-id bits end up as on the local file system; and each mount flag that is offered works."""

import inspect
import itertools
import os
import stat
import subprocess
import sys

import pytest

from tests.support.files import system_calls
from tests.support.files.acls import CAPABILITY, NET_RAW
from wormfs.cli.mount import KERNEL_FLAGS

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(300)]
OWNER, STRANGER, OWN_GROUP, GROUP = 21001, 21002, 21001, 21500
USERS = {
    "root": (0, 0, []),
    "owner outside the group": (OWNER, OWN_GROUP, []),
    "owner in the group": (OWNER, OWN_GROUP, [GROUP]),
    "stranger": (STRANGER, STRANGER, []),
    "member": (STRANGER, STRANGER, [GROUP]),
}
MODES = (0o2666, 0o6666, 0o6776)
CHANGES = ("write", "truncate", "ftruncate", "o_trunc", "fallocate", "copy", "chgrp", "chown", "open")

# Each file's name begins with the change to make.
CHANGE = """
import os, sys
os.setgroups([int(each) for each in sys.argv[3:]]); os.setgid(int(sys.argv[2])); os.setuid(int(sys.argv[1]))
source = os.open("../source", os.O_RDONLY)
for name in os.listdir():
    change = name.partition("-")[0]
    file = os.open(name, os.O_WRONLY | (os.O_TRUNC if change == "o_trunc" else 0))
    try:
        if change == "write": os.write(file, b"x")
        if change == "truncate": os.truncate(name, 1)
        if change == "ftruncate": os.ftruncate(file, 1)
        if change == "fallocate": os.posix_fallocate(file, 0, 4096)
        if change == "copy": copy_file_range(source, file, 1, 0)
        if change == "chgrp": os.chown(name, -1, os.getgid())
        if change == "chown" and os.getuid() in (0, os.stat(name).st_uid): os.chown(name, -1, -1)
    except PermissionError:
        pass
    os.close(file)
"""


@pytest.fixture(scope="module")
def shared(module_cluster):
    return module_cluster(nodes=1, disks=3, policy="2+1")


@pytest.fixture(scope="module")
def point(shared):
    return shared.mount()


@pytest.fixture(scope="module")
def other(shared):
    return shared.mount("other")


def modes_after_changes(top):
    top.chmod(0o755)
    (top / "source").write_bytes(b"source")
    found = {}
    for user, (uid, gid, groups) in USERS.items():
        folder = top / user
        folder.mkdir()
        files = [folder / f"{change}-{mode:o}" for change, mode in itertools.product(CHANGES, MODES)]
        for file in files:
            file.write_bytes(b"content")
            os.chown(file, OWNER, GROUP)
            file.chmod(int(file.name.partition("-")[2], 8))
        command = [
            sys.executable,
            "-S",
            "-c",
            inspect.getsource(system_calls) + CHANGE,
            *map(str, (uid, gid, *groups)),
        ]
        subprocess.run(command, cwd=folder, check=True, timeout=200)
        found |= {(user, file.name): f"{stat.S_IMODE(file.stat().st_mode):o}" for file in files}
    return found


@pytest.mark.skipif(os.getuid() != 0, reason="only root can act as another user")
def test_changes_clear_set_id_bits_as_on_a_local_file_system(point, tmp_path):
    local = modes_after_changes(tmp_path)
    if local["stranger", "write-2666"] != "666":
        pytest.skip("before Linux 6.2 set-gid stays if the group may not execute the file")
    assert modes_after_changes(point) == local


@pytest.mark.skipif(os.getuid() != 0, reason="only root can act as another user")
@pytest.mark.parametrize("flags", [0, os.O_APPEND, os.O_DIRECT])
def test_a_writer_removes_bits_that_came_after_its_first_write_although_it_may_not_open_the_file(
    point, flags
):
    file = point / f"passed-{flags}"
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | flags)
    try:
        os.write(descriptor, b"root")
        file.chmod(0o6755)
        os.write(descriptor, b"root")
        assert stat.S_IMODE(file.stat().st_mode) == 0o6755
        subprocess.run(["echo", "stranger"], stdout=descriptor, user=STRANGER, group=STRANGER, check=True)
    finally:
        os.close(descriptor)
    assert (stat.S_IMODE(file.stat().st_mode), file.read_bytes()) == (0o755, b"rootrootstranger\n")


@pytest.mark.skipif(os.getuid() != 0, reason="only root can set file capabilities")
@pytest.mark.parametrize("change", [os.write, os.ftruncate])
@pytest.mark.parametrize("setter", ["the writer's mount", "another mount"])
def test_a_change_removes_capabilities_that_came_after_the_first_write(point, other, change, setter):
    name = f"capable-{change.__name__}-{len(setter)}"
    with (point / name).open("wb", buffering=0) as file:
        file.write(b"first")
        os.setxattr((other if setter == "another mount" else point) / name, CAPABILITY, NET_RAW)
        change(file.fileno(), b"second" if change is os.write else 1)
    for mount in (point, other):
        with pytest.raises(OSError, match="No data"):
            os.getxattr(mount / name, CAPABILITY)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can act as another user")
@pytest.mark.parametrize("change", ["truncate -s 1 file", ": > file", "echo more >> file"])
def test_a_stranger_s_change_through_an_overlay_removes_the_bits(point, tmp_path, change):
    """overlayfs passes the change on as root, so only the kernel knows that the bits must go."""
    top = point / f"overlay-{change[0]}"
    for folder in (top / "upper", top / "work", tmp_path / "lower", tmp_path / "merged"):
        folder.mkdir(parents=True)
    (top / "upper/file").write_bytes(b"content")
    (top / "upper/file").chmod(0o4777)
    script = f"""
        mount -t overlay overlay -o lowerdir=lower,upperdir={top}/upper,workdir={top}/work merged &&
        cd merged && setpriv --reuid={STRANGER} --regid={STRANGER} --clear-groups sh -c '{change}'
    """
    subprocess.run(["unshare", "--mount", "sh", "-c", script], cwd=tmp_path, check=True, timeout=60)
    assert stat.S_IMODE((top / "upper/file").stat().st_mode) == 0o777


def test_all_offered_flags_mount(shared):
    flags = [flag for flag in KERNEL_FLAGS if flag != "noatime"]
    point = shared.mount("flags", *(f"--flag={flag}" for flag in flags))
    wanted = os.ST_NOSUID | os.ST_NODEV | os.ST_NOEXEC | os.ST_SYNCHRONOUS
    assert os.statvfs(point).f_flag & wanted == wanted
    folder, file = point / "folder", point / "folder/file"
    folder.mkdir()
    file.write_bytes(b"content")
    for path in (folder, file):
        os.utime(path, (1, 2))
    assert (os.listdir(folder), file.read_bytes()) == (["file"], b"content")
    assert file.stat().st_atime > 1
    assert folder.stat().st_atime == 1
