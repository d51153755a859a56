"""Adds a disk to this server, or detaches one: what root does beside the node. All functions block.

The configuration file changes first, and then the running node is told (own_disks.py). So after a crash
in between, both a restart of the node and a second run complete the change. A refusal restores the file.
Only the node's metadata leaves a disk before that: a restart would not find it any more.
"""

import fcntl
import os
import re
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import trio
import yaml

from wormfs.core.errors import (
    ConfigError,
    DiskError,
    InvalidError,
    NotFoundError,
    ProtocolError,
    RefusedError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.daemon.user import give_disk
from wormfs.metadata.log.disks import current_copies
from wormfs.node.chunks.disks import identity_at
from wormfs.node.chunks.home import Home
from wormfs.node.fast_disks import folders
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import own_disks_pb2 as pb
from wormfs.settings.editing import with_disk, without_disk
from wormfs.settings.membership import effective_config
from wormfs.settings.node import NodeConfig, load_node_config
from wormfs.store.disk import check_unused, read_identity
from wormfs.store.mounting import refuse_unmounted
from wormfs.system.durable import fsync_folder, new_name

DISKS_MAX = 256
CONNECT_S = 5.0
CALL_S = 600.0
"""The node may have to copy its metadata to another disk."""
_PAUSE_S = 0.2
_SPECIAL = re.compile(r"[,;{}\[\]*?$]|\s/|\s$")
"""In `disks` these would mean lists, ranges or patterns."""


class _NodeAbsentError(Exception):
    """No node runs here that could follow a change at once."""


def add_disk(file: Path, path: Path, wait_s: float) -> int:
    """Returns the disk's number; 0 if the node takes the disk only at its next start.

    Raises WormError, and has then restored the file. Only UnavailableError leaves the disk in it.
    """
    with _locked(file) as config:
        _check_new(config, path)
        is_listed = path in _paths(config)
        with _edited(file, path, None if is_listed else with_disk, kept=UnavailableError) as restore:
            give_disk(config, path)
            try:
                return _wait_served(config, path, wait_s)
            except _NodeAbsentError:
                return 0
            except WormError as error:
                if not is_listed and not isinstance(error, UnavailableError):
                    restore()
                    with suppress(WormError, _NodeAbsentError):
                        _call(config, m.OWNDISKS_DETACH_DISK, pb.DetachDiskRequest(path=str(path)))
                raise


def detach_disk(file: Path, path: Path) -> bool:
    """Returns False if no running node has followed. Raises WormError, and has then restored the file."""
    with _locked(file) as config:
        if _paths(config) == [path]:
            raise InvalidError(f"{path} is the node's last disk: add another one first, or remove the node")
        if is_listed := path in _paths(config):
            _vacate(config, path)
        with _edited(file, path, without_disk if is_listed else None):
            try:
                _call(config, m.OWNDISKS_DETACH_DISK, pb.DetachDiskRequest(path=str(path)))
            except (_NodeAbsentError, NotFoundError) as error:
                if not is_listed:
                    raise NotFoundError(
                        f"{path} is not in `disks` of {file}: correct the path, unless it is detached already"
                    ) from None
                Home(config.home).forget(path)
                return isinstance(error, NotFoundError)
            return True


def _vacate(config: NodeConfig, path: Path) -> None:
    """Have the node move its metadata off a disk. Without a node, refuse if no other copy would be left."""
    try:
        with suppress(NotFoundError):
            _call(config, m.OWNDISKS_DETACH_DISK, pb.DetachDiskRequest(path=str(path), only_metadata=True))
    except _NodeAbsentError:
        if not effective_config(config).is_master:  # other servers have the metadata
            return
        copies, _ = current_copies([*_paths(config), *folders.with_copies(config)])
        if set(copies.values()) == {path}:
            raise InvalidError(
                f"{path} holds the cluster's only metadata: start or restart the node, and run this again"
            ) from None


def _paths(config: NodeConfig) -> list[Path]:
    return [each.absolute() for each in config.disks]


def _check_new(config: NodeConfig, path: Path) -> None:
    """Refuse all that can be seen from here."""
    if _SPECIAL.search(str(path)) or not str(path).isprintable():
        raise InvalidError(
            f"{str(path)!r}: use a mount point without characters such as , ; * ? $ or brackets"
        )
    others = [each for each in _paths(config) if each != path]
    if len(others) >= DISKS_MAX:
        raise InvalidError(f"{path}: a node takes at most {DISKS_MAX} disks: detach one first")
    replace(config, disks=(*others, path))  # its checks
    known = Home(config.home).known([*others, path])
    try:
        if not stat.S_ISDIR(path.stat().st_mode):
            raise DiskError(f"{path} is no folder: mount the disk, and name its mount point")
        real = path.resolve()
        for other in others:
            if real.is_relative_to(other.resolve()) or other.resolve().is_relative_to(real):
                raise InvalidError(
                    f"{path} and the disk {other} lie within each other: choose another folder"
                )
        identity = read_identity(path)
        was_mounted = path in known and known[path].mounted
        refuse_unmounted(
            path, has_identity=bool(identity), was_mounted=was_mounted, only_mounted=config.mounted_disks
        )
        if identity is None:
            check_unused(path)
            return
    except OSError as error:
        raise DiskError(f"{path}: {error.strerror}: mount the disk, and name its mount point") from None
    for other in others:
        if (found := identity_at(other)) is None:
            continue
        if found["uuid"] == identity["uuid"]:
            raise DiskError(f"{path}: a copy of the disk at {other}: take one of them away")
        if found["cluster_id"] and identity["cluster_id"] not in ("", found["cluster_id"]):
            raise WrongClusterError(
                f"{path} is a disk of cluster {identity['cluster_id']}, not of {found['cluster_id']}: take "
                "it back to its cluster, or empty the folder, which loses its chunks, to use it here"
            )


def _wait_served(config: NodeConfig, path: Path, wait_s: float) -> int:
    request, until_s = pb.AddDiskRequest(path=str(path), device=path.stat().st_dev), time.monotonic() + wait_s
    while (reply := _call(config, m.OWNDISKS_ADD_DISK, request)).waiting or not reply.number:
        request.only_asks = True
        if time.monotonic() < until_s:  # its old server may not have missed it yet
            time.sleep(_PAUSE_S)
        elif reply.waiting:
            raise DiskError(reply.waiting)
        else:
            raise UnavailableError(
                f"{path} is added, and is used as soon as the node reaches the master: see `wormfs status`"
            )
    return reply.number


def _call(config: NodeConfig, method: m.Method[m.Request, m.Reply], request: m.Request) -> m.Reply:
    is_connected = False

    async def call() -> m.Reply:
        nonlocal is_connected
        async with open_connection(config.stream_addresses(), timeout_s=CONNECT_S) as connection:
            is_connected = True
            return (await connection.call(method, request, timeout_s=CALL_S)).message

    try:
        return trio.run(call)
    except ProtocolError, RefusedError:  # an older program, or a hosted node
        raise _NodeAbsentError from None
    except UnavailableError:
        if is_connected:
            raise
        raise _NodeAbsentError from None


@contextmanager
def _locked(file: Path) -> Iterator[NodeConfig]:
    """The configuration, while other commands wait. The lock is on the folder: the file gets replaced."""
    load_node_config(file)  # for its errors
    descriptor = os.open(file.resolve().parent, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield load_node_config(file)
    finally:
        os.close(descriptor)


@contextmanager
def _edited(
    file: Path,
    path: Path,
    edit: Callable[[str, Path], str] | None,
    kept: type[WormError] | tuple[()] = (),
) -> Iterator[Callable[[], None]]:
    """Change the file; yields what restores it. Every WormError of the block but `kept` restores it, too."""
    old = file.read_text(encoding="utf-8")

    def restore() -> None:
        if edit is not None:
            _replace(file, old)

    if edit is not None:
        try:
            new = edit(old, path)
            if yaml.safe_load(new) | {"disks": 0} != yaml.safe_load(old) | {"disks": 0}:
                raise ConfigError("other settings refer to `disks`: change it with an editor")  # noqa: TRY301
        except (ConfigError, yaml.YAMLError) as error:
            raise ConfigError(f"{file} cannot be changed: {' '.join(str(error).split())}") from None
        _replace(file, new)
    try:
        yield restore
    except kept:
        raise
    except WormError:
        restore()
        raise


def _replace(file: Path, text: str) -> None:
    """Atomically, with the same owner and mode. A symlink stays one."""
    real = file.resolve()
    temporary = real.with_name(new_name(real.name))
    try:
        before = real.stat()
        temporary.unlink(missing_ok=True)
        with open(
            temporary, "x", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)
        ) as out:
            out.write(text)
            out.flush()
            os.fchown(out.fileno(), before.st_uid, before.st_gid)
            os.fchmod(out.fileno(), stat.S_IMODE(before.st_mode))
            os.fsync(out.fileno())
        temporary.replace(real)
        fsync_folder(real.parent)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        raise ConfigError(
            f"{file} cannot be written ({error.strerror}): run the command as root, on a writable file"
        ) from None
