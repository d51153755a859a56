"""The rights of the directories above a share, which do not go along with its mirror."""

import stat

from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.wording import name_text
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState


def wider_at_peer(state: SqliteState, share: int) -> str:
    """A warning if the share's top is open to others, and a directory above it is not. Else empty."""
    found = state.shares.all[share]
    row = existing_inode(state, found.inode)
    is_open = row.mode & (stat.S_IRWXG | stat.S_IRWXO)
    while is_open and row.inode != ROOT_INODE:
        row = existing_inode(state, row.parent)
        if not row.mode & stat.S_IXOTH:
            path = name_text(path_of(state, row.inode))
            return (
                f"{path} keeps users out of the share {found.name}, but is not mirrored: "
                "close the share's own directory, or the one that holds it at the other site"
            )
    return ""
