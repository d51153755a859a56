"""Finds the mount of this machine from which `wormfs export` serves a share."""

import argparse
import os
from pathlib import Path
from typing import NamedTuple

from wormfs.cli.paths import places_of
from wormfs.client.calls import call_master
from wormfs.core.auth.identities import check_name
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.rpc import methods
from wormfs.rpc.v1 import shares_pb2 as pb
from wormfs.system.mounts import KernelMount, absolute_point, kernel_mounts


class Source(NamedTuple):
    """A share's directory in a mount."""

    mount: KernelMount
    path: Path
    read_only: bool


def find_source(arguments: argparse.Namespace) -> Source:
    """Where the share is. A mount of only this share is preferred. Raises WormError."""
    check_name(arguments.share, "share")
    mount = _choose_mount(arguments.share, arguments.mount)
    path = mount.point if mount.share else mount.point / _path_in_cluster(arguments, mount)
    try:
        path.stat()
        return Source(mount, path, bool(os.statvfs(path).f_flag & os.ST_RDONLY))
    except OSError as error:
        raise InvalidError(
            f"cannot export {str(path)!r}: {error.strerror}; mount it again, as root"
        ) from None


def _choose_mount(share: str, given: str | None) -> KernelMount:
    topmost = {mount.point: mount for mount in kernel_mounts()}
    usable = [mount for mount in topmost.values() if mount.root == "/" and mount.share in ("", share)]
    if given is not None:
        usable = [mount for mount in usable if mount.point == absolute_point(given)]
    best = [mount for mount in usable if mount.share] or usable
    if not best:
        raise NotFoundError(
            f"the share {share} is not mounted {'on this machine' if given is None else f'at {given!r}'}: "
            f"run `wormfs mount MOUNTPOINT --share {share}` first"
        )
    if len(best) > 1:
        raise InvalidError(f"both {best[0].point} and {best[1].point} may have {share}: choose with --mount")
    return best[0]


def _path_in_cluster(arguments: argparse.Namespace, mount: KernelMount) -> str:
    target, _ = places_of(arguments, [str(mount.point)])
    for share in call_master(target, methods.CLUSTER_LIST_SHARES, pb.ListSharesRequest()).shares:
        if share.name == arguments.share:
            return os.fsdecode(share.path).lstrip("/")
    raise NotFoundError(f"there is no share {arguments.share}: `wormfs share list` shows all")
