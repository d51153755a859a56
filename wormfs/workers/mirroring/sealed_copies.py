"""Keeps a target from having sealed files twice.

A resend sets each sealed file aside, and so does a move of one. In compliance mode it must stay there until
its date. So if the new copy is equal to it, the old file takes its place before the copy is sealed.
"""

from functools import partial

from wormfs.client.filesystem import FileSystem
from wormfs.core import events as ev
from wormfs.core.errors import ChunksOfflineError, ChunksRefusedError, DataLossError
from wormfs.core.features import Feature
from wormfs.core.model.mirrors import SET_ASIDE_NAME
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.own_names import SUPERSEDED_NAME
from wormfs.core.objects.records import RECORD_XATTR, for_mirror
from wormfs.core.retention.rules import is_sealed
from wormfs.core.state import Decision, Touch
from wormfs.fs.reading import are_equal
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.comparing import has_same_content
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.workers.mirroring.settings import inode_at


def holder_name(state: SqliteState) -> bytes:
    """Of the directory in a share's top into which sealed files are set aside."""
    return SET_ASIDE_NAME if state.features.has(Feature.PRIVATE_TRANSFERS) else SUPERSEDED_NAME


def _attributes(state: SqliteState, row: Inode) -> object:
    xattrs = {name: state.inodes.xattr(row.inode, name) for name in state.inodes.xattr_names(row.inode)}
    if record := xattrs.get(RECORD_XATTR):
        xattrs[RECORD_XATTR] = for_mirror(record, row.change)
    return row.mode, row.nlink, row.uid, row.gid, row.size_bytes, row.mtime_ns, row.target, xattrs


def earlier_copy(state: SqliteState, top: int, shown_top: int, path: bytes, new: Inode) -> int:
    """The file that was set aside from this path, if its attributes equal those of `new`; else 0."""
    holder = state.names.get(top, holder_name(state))
    if holder is None or is_sealed(new) or new.nlink != 1:
        return 0
    shown = state.inodes.get(inode_at(state, shown_top, path))
    if shown is None or state.names.get(holder, b"%d" % real_inode(shown.inode)) != real_inode(shown.inode):
        return 0
    old = existing_inode(state, real_inode(shown.inode))
    is_alike = _attributes(state, old._replace(change=shown.change)) == _attributes(state, new)
    return old.inode if is_alike else 0


async def have_same_bytes(
    machine: Machine, filesystem: FileSystem, old: int, new: Inode, *, waits: bool
) -> bool:
    """Of two files of one length. A damaged file differs: the resend may be meant to replace it.

    `waits`: raise DataLossError if the disks may come back, so that the stream tries again.
    """
    if await has_same_content(machine, Pacer(machine), machine.read(partial(existing_inode, inode=old)), new):
        return True  # the copy of a moved file shares its stripes
    try:
        return await are_equal(filesystem, old, new.inode, new.size_bytes)
    except DataLossError as error:
        if waits and isinstance(error.__cause__, ChunksOfflineError | ChunksRefusedError):
            raise
        return False


def decide_put_back(
    state: SqliteState, *, top: int, old: int, parent: int, name: bytes, now_ns: int
) -> Decision:
    """Move the file `old` over its new copy. The directory keeps the time that the stream has given it."""
    holder, new = state.names.get(top, holder_name(state)), state.names.get(parent, name)
    if holder is None or new is None or state.names.get(holder, aside := b"%d" % old) != old:
        return Decision(())
    events: list[ev.Event] = [
        ev.EntryRenamed(holder, aside, parent, name, old, new, False),
        ev.AttributesSet(parent, None, None, None, None, existing_inode(state, parent).mtime_ns, now_ns),
    ]
    if record := state.inodes.xattr(new, RECORD_XATTR):  # one that was written here names a change number
        events.append(ev.XattrSet(old, RECORD_XATTR, record))
    touched = Touch(holder, (aside,)), Touch(parent, (name,)), Touch(old), Touch(new)
    return Decision(tuple(events), touched=touched)
