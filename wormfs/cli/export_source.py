"""Finds the mount of this machine from which `wormfs export` serves a share, and keeps it fit for that."""

import argparse
import errno
import os
import sys
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from wormfs.cli.paths import places_of, share_places_of
from wormfs.client.calls import call_master
from wormfs.core.auth.identities import check_name
from wormfs.core.errors import InvalidError, NotFoundError, WormError
from wormfs.core.model.inline_xattrs import DEFAULT_ACL
from wormfs.exports.folder import exports_of
from wormfs.exports.model import Export, Protocol
from wormfs.rpc import methods
from wormfs.rpc.v1 import shares_pb2 as pb
from wormfs.system.mounts import KernelMount, absolute_point, kernel_mounts, with_share


class ExportSource(NamedTuple):
    """A share's directory in a mount."""

    mount: KernelMount
    path: Path
    read_only: bool


def find_source(arguments: argparse.Namespace) -> ExportSource:
    """Where the share is. A mount of only this share is preferred. Raises WormError."""
    check_name(arguments.share, "share")
    needs_noacl = arguments.protocol is Protocol.NFS and not arguments.ignore_acls
    mount = _choose_mount(arguments, needs_noacl=needs_noacl)
    path = mount.point if mount.share else mount.point / _path_in_cluster(arguments, mount)
    try:
        path.stat()
        return ExportSource(mount, path, bool(os.statvfs(path).f_flag & os.ST_RDONLY))
    except OSError as error:
        raise InvalidError(
            f"cannot export {str(path)!r}: {error.strerror}; mount it again, as root"
        ) from None


def _share_of(arguments: argparse.Namespace, mount: KernelMount) -> str:
    """The present name of a mount's share. If its cluster does not tell, the one in the mount table."""
    options = argparse.Namespace(cluster=arguments.cluster, config=arguments.config, share="")
    try:
        return share_places_of(options, [str(mount.point)])[1] if mount.share else ""
    except WormError:
        return mount.share


def _choose_mount(arguments: argparse.Namespace, *, needs_noacl: bool) -> KernelMount:
    share, given = arguments.share, arguments.mount
    topmost = {mount.point: mount for mount in kernel_mounts()}
    usable = [mount for mount in topmost.values() if mount.root == "/"]
    if given is not None:
        usable = [mount for mount in usable if mount.point == absolute_point(given)]
    usable = [mount for mount in map(with_share, usable) if _share_of(arguments, mount) in ("", share)]
    if needs_noacl and (usable or given is None):
        usable = [mount for mount in usable if has_noacl(mount.point)]
        if not usable:
            raise InvalidError(
                "Ganesha ignores ACLs, and would admit users whom they deny: first run "
                f"`wormfs mount MOUNTPOINT --share {share} --flag noacl --hard`, or give --ignore-acls"
            )
    best = [mount for mount in usable if mount.share] or usable
    if len(best) > 1:
        best = [mount for mount in best if not has_noacl(mount.point)] or best
    if not best:
        raise NotFoundError(
            f"the share {share} is not mounted {'on this machine' if given is None else f'at {given!r}'}: "
            f"run `wormfs mount MOUNTPOINT --share {share} --hard` first"
        )
    if len(best) > 1:
        raise InvalidError(f"both {best[0].point} and {best[1].point} may have {share}: choose with --mount")
    return best[0]


def has_noacl(point: Path) -> bool:
    """Whether a mount shows narrowed modes instead of ACLs. The mount table does not tell."""
    try:
        os.getxattr(point, DEFAULT_ACL)
    except OSError as error:
        return error.errno == errno.EOPNOTSUPP
    return False


def warn_of_acls(export: Export) -> None:
    """For an export that `needs_noacl`, but whose mount has ACLs. Release 0.5.0 made such exports."""
    print(
        f"wormfs: the NFS export {export.share} ignores the ACLs of {export.mount}: "
        "export it again, from a mount with --flag noacl",
        file=sys.stderr,
    )


def flags_for_exports(point: Path, given: Collection[str]) -> list[str]:
    """The flags to add to a new mount: a line in fstab that lacks `noacl` must not open an NFS export."""
    exports = exports_of(point)
    needing = [each for each in exports if each.needs_noacl]
    if not needing or "noacl" in given:
        return []
    if any(each.protocol is Protocol.SMB for each in exports):  # its users would lose what ACLs give them
        warn_of_acls(needing[0])
        return []
    print(f"wormfs: {point} gets --flag noacl, for the NFS export {needing[0].share}", file=sys.stderr)
    return ["noacl"]


def _path_in_cluster(arguments: argparse.Namespace, mount: KernelMount) -> str:
    target, _ = places_of(arguments, [str(mount.point)])
    for share in call_master(target, methods.CLUSTER_LIST_SHARES, pb.ListSharesRequest()).shares:
        if share.name == arguments.share:
            return os.fsdecode(share.path).lstrip("/")
    raise NotFoundError(f"there is no share {arguments.share}: `wormfs share list` shows all")
