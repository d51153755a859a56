"""Keeps S3's records true when a mount or another front end changes their files."""

from wormfs.core import events as ev
from wormfs.core.errors import NotPermittedError
from wormfs.core.model.mirrors import is_following
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.objects.records import (
    BUCKET_XATTR,
    RECORD_XATTR,
    for_clone,
    pack_record,
    unpack_bucket,
    unpack_record,
)
from wormfs.core.retention.rules import is_sealed
from wormfs.core.shares.membership import is_share_directory, share_with
from wormfs.core.state import At, Decision, StateView


def with_true_records(view: StateView, at: At, decision: Decision) -> Decision:
    """Complete any command's decision: a write ends the file's version id. Raises NotPermittedError."""
    for event in decision.events:
        match event:
            case ev.FileWritten() | ev.HolePunched() | ev.RangeCopied() | ev.SlicesAppended():
                return _rewritten(view, at, decision, event.inode)
            case ev.FileTruncated():
                row = view.inodes.get(event.inode)
                if row is not None and row.size_bytes != event.size_bytes:
                    return _rewritten(view, at, decision, event.inode)
            case ev.XattrSet() | ev.XattrRemoved() if event.name == BUCKET_XATTR:
                if not _is_in_target(view, event.inode):
                    _check_keeps_lock(view, event.inode, getattr(event, "value", None))
            case ev.XattrSet() | ev.XattrRemoved() if event.name == RECORD_XATTR and decision.result is None:
                # A restore must not give its id to another file.
                if _has_sealed_null(view, event.inode) and not _is_in_target(view, event.inode):
                    kept = tuple([each for each in decision.events if each is not event])
                    return decision._replace(events=kept)
    return decision


def with_cloned_record(view: StateView, at: At, source: int, step: Decision) -> Decision:
    """Complete the first step of a clone: an ETag that is valid for the source stays valid for the copy.

    Not later steps: a mount may have written to the copy by then.
    """
    events = list(step.events)
    for index, event in enumerate(events):
        if not (isinstance(event, ev.XattrSet) and event.name == RECORD_XATTR):
            continue
        if (row := existing_inode(view, source)).is_file:
            record = for_clone(event.value, row.change, at.sequence)
            events[index] = ev.XattrSet(event.inode, RECORD_XATTR, record)
    return step._replace(events=tuple(events))


def _rewritten(view: StateView, at: At, decision: Decision, inode: int) -> Decision:
    record = unpack_record(view.inodes.xattr(inode, RECORD_XATTR))
    if record.is_rewritten or not (record.etag or record.is_marker):
        return decision
    record = record._replace(change=0, version="", is_marker=False, is_rewritten=True)
    row = decision.inode
    return decision._replace(
        events=(*decision.events, ev.XattrSet(inode, RECORD_XATTR, pack_record(record))),
        inode=row._replace(ctime_ns=at.time_ns) if row and row.inode == inode else row,
    )


def _is_in_target(view: StateView, inode: int) -> bool:
    """A target must get the records that its source has."""
    return is_following(view.mirrors, share_with(view, inode))


def _has_sealed_null(view: StateView, inode: int) -> bool:
    """Whether a directory is a key's history, and its record names a null version that is sealed."""
    name = unpack_record(view.inodes.xattr(inode, RECORD_XATTR)).version
    null = view.names.get(inode, name.encode()) if name else None
    return null is not None and is_sealed(existing_inode(view, null))


def _check_keeps_lock(view: StateView, inode: int, packed: bytes | None) -> None:
    old, new = unpack_bucket(view.inodes.xattr(inode, BUCKET_XATTR)), unpack_bucket(packed)
    is_kept = new.has_object_lock and new.versioning == old.versioning
    if old.has_object_lock and not is_kept and is_share_directory(view, existing_inode(view, inode)):
        raise NotPermittedError.about(
            inode, "is a bucket with object lock, which cannot be turned off", "directory"
        )
