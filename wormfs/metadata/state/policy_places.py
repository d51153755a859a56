"""Where in the namespace each policy holds."""

from typing import NamedTuple

from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.placement.policies import outdated_policies, policy_source
from wormfs.core.types import Policy
from wormfs.metadata.state.sqlite_state import SqliteState


class PolicyPlace(NamedTuple):
    """A policy, and the directory that it is inherited from.

    `path` is empty for a file, which keeps its own.
    """

    path: bytes
    policy: Policy


def policy_at(state: SqliteState, inode: int) -> PolicyPlace:
    """The policy for what is made in a directory, or a file's own. Raises StaleError."""
    row = existing_inode(state, inode)
    if not row.is_dir:
        return PolicyPlace(b"", state.policies.all[row.policy])
    source = policy_source(state, row)
    number = source.policy or state.policies.root_number
    return PolicyPlace(path_of(state, source.inode), state.policies.all[number])


def policy_places(state: SqliteState) -> list[PolicyPlace]:
    """The root, and every directory with a policy of its own, by path."""
    places = [policy_at(state, inode) for inode in state.inodes.directories_with_policy()]
    return [policy_at(state, ROOT_INODE), *sorted(places, key=lambda place: place.path)]


def own_policies(state: SqliteState) -> dict[int, int]:
    """The policy numbers of the root and of every directory that has its own, by inode. Uses an index."""
    own = {inode: existing_inode(state, inode).policy for inode in state.inodes.directories_with_policy()}
    return {**own, ROOT_INODE: state.policies.root_number}


def outdated_now(state: SqliteState) -> dict[int, int]:
    """As `outdated_policies`, with the policies that the directories have now."""
    return outdated_policies(state, own_policies(state).values())


def path_of(state: SqliteState, directory: int) -> bytes:
    """A directory's path from the root."""
    names: list[bytes] = []
    while directory != ROOT_INODE:
        parent = existing_inode(state, directory).parent
        names.append(state.names.of_inode(parent, directory))
        directory = parent
    return b"/" + b"/".join(reversed(names))
