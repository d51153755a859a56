"""What audits need of log entries: who changed which names and files, and when. Pure functions.

The contents of files, values of extended attributes, and what the master does by itself are left out. So are
all events that are not listed here: some hold secrets, such as wrapped keys.
"""

from collections.abc import Iterable, MutableMapping

from wormfs.metadata.log.port import LogRecord
from wormfs.rpc.v1 import audit_pb2, event_pb2

LEFT_OUT: dict[str, tuple[str, ...]] = {
    "session_opened": (),
    "session_closed": (),
    "inode_made": ("inline_xattrs",),
    "unnamed_made": ("inline_xattrs",),
    "entry_linked": (),
    "entry_removed": (),
    "entry_renamed": (),
    "object_changed": (),
    "attributes_set": (),
    "flags_set": (),
    "xattr_set": ("value",),
    "xattr_removed": (),
    "file_written": ("stripes", "extents", "patches"),
    "file_truncated": (),
    "hole_punched": (),
    "range_copied": (),
    "slices_appended": ("stripes", "patches", "gaps", "inodes", "indexes", "lengths_bytes"),
    "retention_rule_set": (),
    "file_sealed": (),
    "file_unsealed": (),
    "governance_bypassed": (),
    "trash_restore_begun": (),
    "trash_restored": (),
    "master_elected": (),
}
"""The events that are kept, and which of their fields are not."""

Sessions = MutableMapping[int, event_pb2.SessionOpened]


def condense(records: Iterable[LogRecord], sessions: Sessions) -> audit_pb2.PastEntries:
    """The part of the log that these records are. `sessions`: those open before and after it."""
    past = audit_pb2.PastEntries()
    seen = dict(sessions)
    for record in records:
        past.first_sequence = past.first_sequence or record.sequence
        past.last_sequence = record.sequence
        entry = event_pb2.LogEntry.FromString(record.payload)
        kinds = [event.WhichOneof("kind") for event in entry.events]
        if not any(kind in LEFT_OUT for kind in kinds):
            continue
        kept = past.entries.add(sequence=entry.sequence, epoch=entry.epoch, time_ns=entry.time_ns)
        if entry.operation.session_id:
            kept.operation.session_id = entry.operation.session_id
        for event, kind in zip(entry.events, kinds, strict=True):
            if kind not in LEFT_OUT:
                continue
            body = getattr(event, kind)
            for name in LEFT_OUT[kind]:
                body.ClearField(name)
            kept.events.add().CopyFrom(event)
            if kind == "session_opened":
                sessions[body.session_id] = seen[body.session_id] = body
            elif kind == "session_closed":
                sessions.pop(body.session_id, None)
    past.sessions.extend(seen.values())
    return past
