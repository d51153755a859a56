"""A node gives up root if its `home` belongs to the user wormfs. The packages make this user and this folder.

The program changes its user itself, instead of systemd. So root cannot leave files that the node may not
read, neither by starting the node by hand, nor with commands such as `wormfs metadata restore`.
"""

import ctypes
import os
import pwd
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from wormfs.core.errors import ConfigError
from wormfs.settings.node import NodeConfig
from wormfs.store.layout import IDENTITY_NAME

USER_NAME = "wormfs"
_CAP_DAC_OVERRIDE, _CAP_NET_BIND_SERVICE = 1, 10  # linux/capability.h
_CAPABILITY_VERSION_3 = 0x20080522
_PR_SET_DUMPABLE, _PR_SET_KEEPCAPS, _PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE = 4, 8, 47, 2  # linux/prctl.h


def become_node_user(config: NodeConfig, *, take_folders: bool) -> None:
    """Go on as the node's user, if it has one. Call this before any thread starts. Raises ConfigError.

    `take_folders`: first give new and moved disks to the user. The process may still use ports below 1024:
    the first servers of a cluster prove with such a port that root started them.
    """
    if user := _node_user(config):
        if take_folders:
            _give_folders(config, user)
        _change_user(user, _CAP_NET_BIND_SERVICE)
        libc = ctypes.CDLL(None)
        # Child processes get the capability, too: the web page may be on port 443.
        libc.prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, _CAP_NET_BIND_SERVICE, 0, 0)
        libc.prctl(_PR_SET_DUMPABLE, 1, 0, 0, 0)  # else /proc/self belongs to root


def write_as_node_user(config: NodeConfig) -> None:
    """Let files and processes that this command makes belong to the node's user. Raises ConfigError.

    The command can still read root's files, such as a backup. Call this before any thread starts.
    """
    if user := _node_user(config):
        _give_folders(config, user)
        _change_user(user, _CAP_DAC_OVERRIDE)


@contextmanager
def as_node_user(config: NodeConfig) -> Iterator[None]:
    """Within the block a command of root has only the rights of the node's user, in all its threads.

    So what it makes belongs to this user, and links that the user has planted lead nowhere.
    """
    if (user := _node_user(config)) is None:
        yield
        return
    groups, gid = os.getgroups(), os.getegid()
    os.initgroups(user.pw_name, user.pw_gid)
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(gid)
        os.setgroups(groups)


def give_disk(config: NodeConfig, folder: Path) -> None:
    """Give an empty folder, or a disk from another server, to the node's user. Raises ConfigError."""
    try:
        if (user := _node_user(config)) and _is_out_of_reach(folder, user):
            _give_disk(folder, user)
    except OSError as error:
        raise ConfigError(
            f"{folder} cannot be given to the user {USER_NAME} ({error.strerror}): mount it read-write"
        ) from None


def _node_user(config: NodeConfig) -> pwd.struct_passwd | None:
    if os.geteuid() != 0 or config.home is None:
        return None
    try:
        user = pwd.getpwnam(USER_NAME)
        return user if config.home.stat().st_uid == user.pw_uid else None
    except KeyError, OSError:
        return None


def _give_folders(config: NodeConfig, user: pwd.struct_passwd) -> None:
    own = [
        folder for folder in (config.metadata.folder, config.security.folder, config.audit.folder) if folder
    ]
    for folder in [*config.disks, *config.metadata.fast_folders, *own]:
        with suppress(OSError):  # the node reports a folder that it cannot use, and serves its other disks
            if _is_out_of_reach(folder, user):
                if folder in own:
                    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                (_give_disk if folder in config.disks else _give_if_empty)(folder, user)


def _is_out_of_reach(folder: Path, user: pwd.struct_passwd) -> bool:
    """Whether the user cannot replace `folder` by a link to some other folder of root."""
    if os.path.ismount(folder):
        return True
    return all(above.stat().st_uid != user.pw_uid for above in folder.absolute().parents if above.exists())


def _give_disk(folder: Path, user: pwd.struct_passwd) -> None:
    """The user has another uid on each server. The folder itself comes last, so a crash skips nothing."""
    top = folder.stat()
    if top.st_uid == user.pw_uid:  # first: this reads nothing from a mounted disk, which may hang
        return
    if not (folder / IDENTITY_NAME).is_file():
        _give_if_empty(folder, user)
        return
    print(f"wormfs: giving the files of {folder} to the user {USER_NAME}", file=sys.stderr)
    for at, (_, folders, files, descriptor) in enumerate(os.fwalk(folder.resolve())):
        if not at:
            folders[:] = set(folders) - {"lost+found"}
        for name in [*folders, *files]:
            found = os.stat(name, dir_fd=descriptor, follow_symlinks=False)
            # A second name, or another file system, may be something of root's.
            if found.st_dev == top.st_dev and (found.st_nlink == 1 or stat.S_ISDIR(found.st_mode)):
                os.chown(name, user.pw_uid, user.pw_gid, dir_fd=descriptor, follow_symlinks=False)
            elif name in folders:
                folders.remove(name)
    os.chown(folder, user.pw_uid, user.pw_gid)


def _give_if_empty(folder: Path, user: pwd.struct_passwd) -> None:
    """A folder with content keeps its owner: the configuration may name a wrong folder."""
    if folder.stat().st_uid == user.pw_uid:
        return
    if set(os.listdir(folder)) <= {"lost+found"}:
        os.chown(folder, user.pw_uid, user.pw_gid)
    else:
        print(
            f"wormfs: {folder} is not empty, and does not belong to the node's user: if it is the right "
            f"folder, run `chown -R {USER_NAME}: {folder}`",
            file=sys.stderr,
        )


def _change_user(user: pwd.struct_passwd, capability: int) -> None:
    """Keep one capability, if the process has it."""
    libc = ctypes.CDLL(None, use_errno=True)
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    sets = (ctypes.c_uint32 * 6)()  # effective, permitted, inheritable; twice, for 64 bits
    try:
        _check(libc.capget(header, sets))
        kept = sets[1] & 1 << capability
        _check(libc.prctl(_PR_SET_KEEPCAPS, 1, 0, 0, 0))
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
        _check(libc.capset(header, (ctypes.c_uint32 * 6)(kept, kept, kept & 1 << _CAP_NET_BIND_SERVICE)))
    except OSError as error:
        raise ConfigError(
            f"cannot change to the user {USER_NAME}: {error.strerror}; start the program as this user, or "
            "with the capabilities SETUID and SETGID"
        ) from None
    os.environ.update(HOME=user.pw_dir, USER=user.pw_name, LOGNAME=user.pw_name)


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
