"""Paths on the command line: from the cluster's root, or below a mount point of this machine."""

import argparse
import dataclasses
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from wormfs.cli.connection import target_of
from wormfs.client.calls import Target, call_master, master_map, share_path
from wormfs.core.errors import ConfigError, InvalidError
from wormfs.core.features import Feature, check_enabled
from wormfs.rpc import methods
from wormfs.rpc.v1.shares_pb2 import FindShareRequest
from wormfs.settings.client import load_client_config
from wormfs.system.mounts import kernel_mounts, mount_state, read_record, with_share


@dataclasses.dataclass(frozen=True, slots=True)
class ClusterPath:
    """A path from the cluster's root. `cluster`: its addresses, if the given path was below a mount point."""

    path: str
    cluster: str = ""
    share: str = ""
    """If it is set, the path begins at this share. The share had this name when it was mounted."""
    point: Path | None = None
    """Of the mount, if the given path was below one."""


def without_mount(given: str, *, in_share: bool = False) -> ClusterPath:
    """Convert a given path to a path from the cluster's root. Looks up no file, because that may hang.

    Raises InvalidError for a path in a mount that shows a share only, unless `in_share`; UnavailableError.
    """
    mounts = {str(mount.point): mount for mount in kernel_mounts()}
    try:
        whole = Path(os.path.abspath(given))
    except OSError:  # the working directory is gone
        return ClusterPath(given)
    for point in (whole, *whole.parents):
        if str(point) in mounts:
            mount, record = with_share(mounts[str(point)]), read_record(point)
            if mount.share and not in_share:
                # Some commands would see the share as the root, others the cluster.
                raise InvalidError(
                    f"{given} is in a mount of the share {mount.share}: "
                    "give the path that `wormfs ls /` shows"
                )
            source = record.cluster if record is not None else mount.source
            return ClusterPath(str(Path(mount.root, whole.relative_to(point))), source, mount.share, point)
    return ClusterPath(given)


def places_of(arguments: argparse.Namespace, given: Sequence[str]) -> tuple[Target, list[str]]:
    """The cluster that a command works on, and the given paths from its root.

    A path below a mount point selects the mount's cluster; an option may not select another one. Raises
    ConfigError, InvalidError, UnavailableError.
    """
    found = [without_mount(path) for path in given]
    return _target_for(arguments, given, found), [each.path for each in found]


def share_places_of(arguments: argparse.Namespace, given: Sequence[str]) -> tuple[Target, str, list[str]]:
    """As `places_of`, with the share at which the paths begin: that of their mount, or of `--share`."""
    found = [without_mount(path, in_share=True) for path in given]
    target, mounted = _target_for(arguments, given, found), {each.point: each.share for each in found}
    shares = {_present_share(target, point, name) for point, name in mounted.items() if point}
    shares |= {arguments.share} - {""}
    if len(shares) > 1:
        raise InvalidError(f"{', '.join(given)}: these paths do not all begin at the same share")
    return target, next(iter(shares), ""), [each.path for each in found]


def _present_share(target: Target, point: Path, name: str) -> str:
    """What a mount's share is called now. Raises NotFoundError, UnavailableError.

    `name` is from the mount table, which never changes. Another share may have taken it since.
    """
    if not name or Feature.FORMER_NAMES not in master_map(target).features:
        return name
    request = FindShareRequest(root=mount_state(point).share_root, name=name)
    return call_master(target, methods.CLUSTER_FIND_SHARE, request).name


def add_snapshot_share(parser: argparse.ArgumentParser, text: str) -> None:
    """Add `--share` for `snapshot_target` and `snapshot_place`."""
    parser.add_argument("--share", default="", type=argument_text, metavar="NAME", help=text)


def argument_text(argument: str) -> str:
    """Protobuf refuses an argument that is no UTF-8; the master says why such a name is wrong."""
    return os.fsencode(argument).decode(errors="replace")


def snapshot_target(arguments: argparse.Namespace) -> Target:
    """The cluster of a command with `--share`. Raises NotSupportedError if its master may ignore that."""
    return _with_share_snapshots(target_of(arguments), arguments.share)


def snapshot_place(arguments: argparse.Namespace, given: str) -> tuple[Target, str, str]:
    """As `share_places_of` for one path, which may also lead to the share through a mount of all files."""
    found = without_mount(given, in_share=True)
    if not (arguments.share and found.cluster and not found.share):
        target, share, (path,) = share_places_of(arguments, [given])
        return _with_share_snapshots(target, share), share, path
    target = _with_share_snapshots(_target_for(arguments, [given], [found]), arguments.share)
    top, whole = Path(os.fsdecode(share_path(target, arguments.share))), Path(found.path)
    if not whole.is_relative_to(top):
        raise InvalidError(f"{given} is not in the share {arguments.share}, which is at {top}")
    return target, arguments.share, str("/" / whole.relative_to(top))


def _with_share_snapshots(target: Target, share: str) -> Target:
    if share:
        check_enabled(Feature.SHARE_SNAPSHOTS, master_map(target).features)
    return target


def _with_newer_servers(source: str) -> tuple[str, ...]:
    """The addresses with which a mount began. If client.yaml knows one of them, also its others."""
    mounted = source.split(",")
    with suppress(ConfigError):
        if not set(mounted).isdisjoint(configured := load_client_config().cluster):
            return tuple(dict.fromkeys((*mounted, *configured)))
    return tuple(mounted)


def _target_for(arguments: argparse.Namespace, given: Sequence[str], found: Sequence[ClusterPath]) -> Target:
    clusters = {each.cluster for each in found if each.cluster}
    if len(clusters) > 1:
        raise InvalidError(
            f"{', '.join(given)}: these are in mounts of several clusters; name them one by one"
        )
    named = arguments.cluster is not None or arguments.config is not None
    if clusters and not named:
        arguments.cluster = ",".join(_with_newer_servers(clusters.pop()))
    target = target_of(arguments)
    if clusters and named:
        mounted = Target(_with_newer_servers(clusters.pop()), target.deadline_s)
        if master_map(mounted).cluster_id != master_map(target).cluster_id:
            raise InvalidError(
                f"{', '.join(given)}: in a mount of another cluster than the one that the options name"
            )
    return target
