"""A restore leaves the configuration of buckets alone. This finds where an admin must be told of that."""

import os

from wormfs.core.model.records import Snapshot
from wormfs.core.model.snapshot_inodes import number_in
from wormfs.core.objects.records import DOCUMENT_XATTRS
from wormfs.core.wording import one_of
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState

_GIVE_RIGHTS = {"policy": "policy", "acl": "ACL", "publicAccessBlock": "public access block"}


def changed_bucket_rights(state: SqliteState, snapshot: Snapshot, path: bytes) -> list[str]:
    """One line for each bucket at or below a path whose rights differ from those in the snapshot."""
    lines = []
    for share in state.shares.all.values():
        if snapshot.share not in (0, share.number) or state.kept.row_in(snapshot, share.inode) is None:
            continue
        then, xattr = number_in(snapshot.number, share.inode), state.inodes.xattr
        changed = [
            shown
            for name, shown in _GIVE_RIGHTS.items()
            if xattr(share.inode, DOCUMENT_XATTRS[name]) != xattr(then, DOCUMENT_XATTRS[name])
        ]
        if changed and os.path.join(path_of(state, share.inode), b"").startswith(os.path.join(path, b"")):
            lines.append(
                f"the bucket {share.name} keeps its present {one_of(changed, 'and')}, and had other rights "
                "in the snapshot: check who may use it"
            )
    return lines
