"""Which paths the caller of an admin operation may ask about, and may be told.

A role shows the cluster, not its files. So a caller learns only the paths that it could find as a user of
files: in its shares, and through directories that its user may search and list.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from wormfs.core.auth import permissions as rules
from wormfs.core.auth.access import Principal, user_with
from wormfs.core.errors import AccessDeniedError, NotDirectoryError, NotFoundError, RefusedError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import Inode
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.paths import PathWalk, resolve_plain, split_path
from wormfs.core.shares.membership import share_named, share_of
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.names import resolve_child
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.hidden_paths import hide_in_jobs
from wormfs.rpc.v1 import job_pb2

_LIST = rules.READ | rules.SEARCH


def _child(state: SqliteState, directory: Inode, name: bytes) -> Inode | None:
    with suppress(NotFoundError):
        return resolve_child(state, directory.inode, name)
    return None


def row_at(state: SqliteState, path: bytes, root: int = ROOT_INODE) -> Inode | None:
    """The inode at a path, without following symlinks; None if there is none. Raises NotDirectoryError."""
    return resolve_plain(path, existing_inode(state, root), partial(_child, state))


def check_path(machine: Machine, principal: Principal, path: bytes, *, lists: bool = False) -> None:
    """Check that a caller may ask about a path, whether it exists or not. Raises AccessDeniedError.

    `lists`: the reply names the entries of the directory at the path.
    """
    if not _may_follow(machine, principal, path, above=rules.SEARCH, last=_LIST if lists else 0):
        raise AccessDeniedError(f"{path.decode(errors='replace')}: permission denied")


def path_filter(machine: Machine, principal: Principal) -> Callable[[bytes], bool]:
    """A function that says whether a reply to this caller may name a path."""
    return partial(_may_follow, machine, principal, above=_LIST, last=0)


def sees_share(principal: Principal, share: int) -> bool:
    """Whether a caller may ask about the share with a number."""
    return principal.grants is None or share in principal.grants or principal.sees_all_paths


def share_number(machine: Machine, principal: Principal, name: str) -> int:
    """The number of the share that a request names; 0 for no name. Raises NotFoundError, RefusedError."""
    share = machine.read(lambda state: share_named(state, name)).number if name else 0
    if share and not sees_share(principal, share):
        raise RefusedError(f"this identity may not use the share {name}")
    return share


def hide_job_paths(machine: Machine, principal: Principal, reports: Iterable[job_pb2.JobReport]) -> None:
    """Take out of the reports what this caller may not see."""
    if not principal.sees_all_paths:
        hide_in_jobs(reports, path_filter(machine, principal))


def _may_follow(machine: Machine, principal: Principal, path: bytes, *, above: int, last: int) -> bool:
    """`above`, `last`: the permissions for the directories on the way, and for a directory at the end."""
    names = split_path(path)
    if principal.sees_all_paths or not (names or last):
        return True
    if principal.grants is not None and b".." in names:  # it would show which directories outside exist
        return False

    def may_follow(state: SqliteState) -> bool:
        walk = PathWalk(path, existing_inode(state, ROOT_INODE))
        try:
            while (name := walk.next_name()) is not None:
                row = walk.current
                if _is_inside(state, principal, row) and not _may_enter(state, principal, row, above):
                    return False
                walk.found(_child(state, row, name))
        except NotFoundError, NotDirectoryError:
            return _is_inside(state, principal, walk.current)
        is_inside = _is_inside(state, principal, walk.current)
        return is_inside and (walk.is_missing or _may_enter(state, principal, walk.current, last))

    return machine.read(may_follow)


def _is_inside(state: SqliteState, principal: Principal, row: Inode) -> bool:
    return principal.grants is None or share_of(state, row) in principal.grants


def _may_enter(state: SqliteState, principal: Principal, row: Inode, wanted: int) -> bool:
    user = principal.user
    if principal.account and principal.grants is not None:
        user = user_with(user, principal.grants[share_of(state, row)])
    if user is None or not row.is_dir:
        return True
    with suppress(AccessDeniedError):
        rules.check_access(user, row, wanted)
        return True
    return False
