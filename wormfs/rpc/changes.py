"""A rule of the change feed that the master and the clients share."""

from wormfs.rpc.v1.filesystem_pb2 import Change


def drop_hidden_side(change: Change, *, new: bool, old: bool) -> None:
    """Turn a rename of which a watcher may see one path only into a creation or a removal."""
    if change.kind == "renamed" and not (new and old):
        if old:
            change.at.CopyFrom(change.old)
        change.kind = "removed" if old else "created"
        change.ClearField("old")
