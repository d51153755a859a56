"""The working tree of a target: what the master does to it beyond the rights of a client.

Flags of `chattr` are cleared where they are in the way, and set again at the end of the stream. A sealed file
is never destroyed by a stream: it is set aside with its lock, and removed later if the lock allows that.
"""

import posixpath
import stat
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial

import trio

from wormfs.client.filesystem import FileSystem
from wormfs.core import events as ev
from wormfs.core.errors import InvalidError, NotPermittedError, WormError
from wormfs.core.model.inode_flags import KEPT, SEALED
from wormfs.core.model.mirrors import UNKNOWN, is_whole
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import (
    directory,
    directory_removed,
    existing_child,
    existing_inode,
    mtime_kept,
)
from wormfs.core.namespace.own_names import SUPERSEDED_NAME, is_set_aside
from wormfs.core.namespace.space_settings import decide_set_settings
from wormfs.core.objects.records import CONFIGURATION_XATTRS, RECORD_XATTR, for_mirror
from wormfs.core.objects.versions import decide_supersede
from wormfs.core.retention.rules import decide_follow_lock, is_sealed, lock_of
from wormfs.core.state import Decision, Touch
from wormfs.master.mirror_gate import as_receiver
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots.changed_names import ChangedNames, changed_names
from wormfs.master.snapshots.comparing import PathPair, pairs
from wormfs.master.snapshots.tree_copy import TreeCopy
from wormfs.metadata.operations import names
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.retention_messages import lock_record
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1.retention_pb2 import Retained
from wormfs.workers.mirroring.kept_locks import (
    add_lock,
    is_stricter,
    keep_before_resend,
    lacking,
    log_own_lock,
)
from wormfs.workers.mirroring.sealed_copies import decide_put_back, earlier_copy, have_same_bytes, holder_name
from wormfs.workers.mirroring.settings import directory_at
from wormfs.workers.mirroring.site import Site

_OFFLINE_DISKS_S = 120
"""A transfer waits so long for the disks of a sealed file that it may not have to store again."""
_MOVED_MAX = 20_000
"""A transfer remembers the old paths of so many sealed files. Further ones are kept twice."""
_KEPT_ASIDE_AT_ONCE = 500
"""A round passes so many files that must stay aside. The next round goes on behind them."""
_PAGE = 50
_NO_NAME = b"/"


def _left_out_of(instant: str) -> bytes:
    """The entry of the top that an instant says nothing about."""
    return _NO_NAME if is_whole(instant) else SUPERSEDED_NAME


def _decide_s3_xattrs(state: SqliteState, *, row: Inode, source: Inode) -> Decision:
    """Give a directory the S3 attributes of `source`, and no others."""
    inodes, events = state.inodes, list[ev.Event]()
    for name in (RECORD_XATTR, *sorted(CONFIGURATION_XATTRS)):
        has, wanted = inodes.xattr(row.inode, name), inodes.xattr(source.inode, name)
        if wanted is None and has is not None:
            events.append(ev.XattrRemoved(row.inode, name))
        elif wanted is not None and wanted != has:
            events.append(ev.XattrSet(row.inode, name, wanted))
    return Decision(tuple(events), touched=(Touch(row.inode),))


def _decide_settings(state: SqliteState, *, row: Inode, source: Inode) -> Decision:
    """Give a directory that was made anew the settings of the removed one, which `is_orphan` keeps."""
    own = state.space_settings.of_directories.get(real_inode(source.inode))
    return decide_set_settings(state, row, own._asdict() if own else {})


def _decide_copied_record(state: SqliteState, *, row: Inode, source: Inode) -> Decision:
    """The S3 record that a restore has copied is for another inode."""
    if (record := state.inodes.xattr(source.inode, RECORD_XATTR)) is None:
        return Decision(())
    event = ev.XattrSet(row.inode, RECORD_XATTR, for_mirror(record, source.change))
    return Decision((event,), touched=(Touch(row.inode),))


class WorkingTree:
    """Of one share. Implements wormfs.fs.replication.writer.Overrides. Its methods raise WormError."""

    def __init__(self, site: Site, share: int) -> None:
        self._site = site
        self._machine = site.machine
        self._share = share
        self._top = site.share(share).inode
        self._pacer = Pacer(site.machine)
        self._old_paths = site.progress[share].old_paths

    async def _change(self, decide: Callable[[SqliteState], Decision]) -> None:
        """Change the state behind the back of the receiver, which then holds no exclusive lease."""
        master = self._site.master
        if self._machine.read(decide).events:
            await master.end_exclusive(self._share)
            await master.recall(self._machine.change(decide).touched)
        await self._pacer.rest_if_due()

    def _entry(self, parent: int, name: bytes) -> Inode | None:
        return self._machine.read(lambda state: state.inodes.get(state.names.get(parent, name) or 0))

    def _at(self, path: bytes) -> tuple[int, bytes, Inode | None]:
        """The directory, the name and the inode of a path. The top has no name, and is its own directory."""
        above, name = posixpath.split(path)
        parent = self._machine.read(partial(directory_at, top=self._top, path=above))
        return (
            parent,
            name,
            self._entry(parent, name) if path else self._machine.read(partial(existing_inode, inode=parent)),
        )

    async def _set_flags(self, inode: int, flags: int) -> None:
        def decide(state: SqliteState) -> Decision:
            old = existing_inode(state, inode).flags
            new = old & SEALED | flags & KEPT
            return Decision((ev.FlagsSet(inode, new),) if new != old else (), touched=(Touch(inode),))

        await self._change(decide)

    async def _set_lock(self, inode: int, lock: Lock) -> None:
        await self._change(
            lambda state: decide_follow_lock(state, self._machine.next_place(), inode=inode, lock=lock)
        )

    # --- for the stream -----------------------------------------------------------------------

    async def free(self, parent: int, name: bytes, *, replaces: bool) -> None:
        """See the protocol."""
        await self._site.master.end_exclusive(self._share)
        await self._set_flags(parent, 0)
        if (row := self._entry(parent, name) if name else None) is None:
            return
        await self._set_flags(row.inode, 0)
        if is_sealed(row) and replaces:
            await self._set_aside(parent, name)
        elif is_sealed(row):
            await self._set_lock(row.inode, NO_LOCK)

    async def move(self, parent: int, name: bytes, new_parent: int, new_name: bytes) -> None:
        """See the protocol."""

        def decide(state: SqliteState) -> Decision:
            row, above = directory(state, existing_child(state, parent, name).inode), new_parent
            while above not in (self._top, row.inode):
                above = directory(state, above).parent
            if above == row.inode or state.names.get(new_parent, new_name) is not None:
                raise InvalidError("the stream moves a directory to a place that cannot take it")
            touched = Touch(parent, (name,)), Touch(new_parent, (new_name,)), Touch(row.inode)
            return Decision(
                (ev.EntryRenamed(parent, name, new_parent, new_name, row.inode, 0, False),), touched=touched
            )

        await self._site.master.end_exclusive(self._share)
        await self._change(decide)

    async def note_copy(self, path: bytes, base: bytes) -> None:
        """See the protocol."""
        if len(self._old_paths) < _MOVED_MAX:
            self._old_paths[path] = base

    async def protect(self, filesystem: FileSystem, retained: Sequence[Retained]) -> None:
        """Give paths the flags and the locks that they have at the source. `filesystem`: the receiver's."""
        for each in retained:
            await self._prefer_earlier_copy(filesystem, each.path, lock_record(each.lock))
            if (row := self._at(each.path)[2]) is not None:
                await self._set_flags(row.inode, each.flags)
                if row.is_file:
                    await self._set_lock(row.inode, lock_record(each.lock))

    async def _prefer_earlier_copy(self, filesystem: FileSystem, path: bytes, lock: Lock) -> None:
        (parent, name, new), shown = self._at(path), self._site.shown(self._share)
        if new is None or not new.is_file or shown is None:
            return
        shown_top, old_path = self._site.top_in(shown).inode, self._old_paths.get(path, path)
        old = self._machine.read(lambda state: earlier_copy(state, self._top, shown_top, old_path, new))
        waits = trio.current_time() - self._site.progress[self._share].failing_s < _OFFLINE_DISKS_S
        if old and await have_same_bytes(self._machine, filesystem, old, new, waits=waits):
            own = self._machine.read(lambda state: state.retention.lock(old).lock)
            if is_stricter(own, lock) and not self._site.mirror(self._share).since:
                log_own_lock(self._site.share(self._share).name, path, own)
                if (lost := lacking(own, lock)) != NO_LOCK:  # the new lock replaces it
                    add_lock(self._site, await keep_before_resend(self._site, shown), lost)
            now_ns = self._machine.now_ns()
            await self._change(
                partial(decide_put_back, top=self._top, old=old, parent=parent, name=name, now_ns=now_ns)
            )

    async def _remove(self, parent: int, name: bytes, row: Inode) -> None:
        with as_receiver(beyond_quotas=True):
            if row.is_dir:
                await self._site.master.perform(
                    names.REMOVE_DIR, fs.RemoveDirRequest(parent=parent, name=name)
                )
            else:
                await self._site.master.perform(names.UNLINK, fs.UnlinkRequest(parent=parent, name=name))

    # --- files that are set aside -------------------------------------------------------------

    async def _set_aside(self, parent: int, name: bytes) -> None:
        place = {"top": self._top, "parent": parent}
        await self._change(
            lambda state: decide_supersede(
                state, self._machine.next_place(), **place, name=name, holder_name=holder_name(state)
            )
        )

    def _page(self, holder: Inode, after: bytes) -> list[tuple[bytes, Inode]]:
        return self._machine.read(lambda state: state.names.listing(holder.inode, after, _PAGE))

    async def remove_superseded(self) -> None:
        """After a transfer: remove what was set aside, unless it has a date in compliance mode."""
        progress, kept_count = self._site.progress[self._share], 0
        holder = self._entry(self._top, self._machine.read(holder_name))
        while holder is not None and kept_count < _KEPT_ASIDE_AT_ONCE:
            page = self._page(holder, progress.superseded_after)
            progress.superseded_after = page[-1][0] if page else b""
            for name, row in page:
                is_ours = row.is_file and is_set_aside(name, row.inode)
                if not (is_ours and await self._discard(holder.inode, name, row)):
                    kept_count += 1
            if not page:
                return

    async def _discard(self, parent: int, name: bytes, row: Inode) -> bool:
        try:
            await self._set_lock(row.inode, NO_LOCK)
            await self._remove(parent, name, row)
        except NotPermittedError:
            return False
        return True

    async def remove_empty_superseded(self) -> None:
        """Before users see the working tree."""
        await self._remove_holder(self._machine.read(holder_name))

    async def _remove_holder(self, name: bytes) -> None:
        def decide(state: SqliteState) -> Decision:
            top, row = existing_inode(state, self._top), self._entry(self._top, name)
            if (
                row is None
                or (row.mode, row.uid) != (stat.S_IFDIR | 0o700, 0)
                or state.names.has_any(row.inode)
            ):
                return Decision(())
            events = directory_removed(self._top, name, row), mtime_kept(top, self._machine.next_place())
            return Decision(events, touched=(Touch(self._top, (name,)), Touch(row.inode)))

        await self._change(decide)

    async def make_room_for_all_names(self) -> bool:
        """Move what release 0.6.0 has set aside. Returns whether the next stream may have SUPERSEDED_NAME.

        It may not while users' files of this site have that name: a stream would mix them with others.
        """
        if self._machine.read(holder_name) == SUPERSEDED_NAME:
            return False
        if is_whole(self._shown_instant()) or is_whole(self._site.mirror(self._share).receiving):
            return True
        holder, after = self._entry(self._top, SUPERSEDED_NAME), b""
        while holder is not None and (page := self._page(holder, after)):
            after = page[-1][0]
            for name, row in page:
                if row.is_file and is_set_aside(name, row.inode):
                    await self._set_aside(holder.inode, name)
            await self._pacer.rest_if_due()
        await self._remove_holder(SUPERSEDED_NAME)
        return self._entry(self._top, SUPERSEDED_NAME) is None

    def _shown_instant(self) -> str:
        return shown.note if (shown := self._site.shown(self._share)) else ""

    # --- without a stream ---------------------------------------------------------------------

    async def _walk(
        self, old: Snapshot, new: Snapshot | None, changed: ChangedNames | None, left_alone: bytes
    ) -> AsyncIterator[PathPair]:
        for pair in pairs(self._machine, self._site.top_in(old), new and self._site.top_in(new), changed):
            if pair.path.partition(b"/")[0] != left_alone:
                yield pair
            await self._pacer.rest_if_due()

    async def _free(self, pair: PathPair) -> None:
        if pair.old is not None and pair.old.flags and not pair.leaves and (pair.differs or pair.is_dir):
            parent, name, _ = self._at(pair.old_path or pair.path)
            await self.free(parent, name, replaces=True)

    async def _remove_all(self, is_removed: Callable[[bytes], bool]) -> None:
        """Remove some entries of the top, with all that is below them."""
        async with self._site.snapshots.temporary(self._share, of_working_tree=True) as now:
            async for pair in self._walk(now, None, None, _NO_NAME):
                if pair.path and not is_removed(pair.path.partition(b"/")[0]):
                    continue
                await self._free(pair)
                if pair.path and (pair.leaves or not pair.is_dir):
                    parent, name, row = self._at(pair.path)
                    if row is not None:
                        await self._remove(parent, name, row)

    async def _end_stream(self) -> None:
        """From now on the last stream cannot be resumed."""
        await self._site.master.end_exclusive(self._share)
        # Without `receiving`, nothing would tell an entry that this stream has brought from the site's own.
        receiving, shown = self._site.mirror(self._share).receiving, self._shown_instant()
        if is_whole(receiving) and not is_whole(shown) and self._entry(self._top, SUPERSEDED_NAME):
            await self._remove_all(lambda name: name == SUPERSEDED_NAME)
        self._site.update(self._share, receiving=UNKNOWN)

    async def clear(self, instant: str) -> None:
        """Remove everything, for a stream to this instant that builds on nothing."""
        await self._end_stream()
        await self._remove_all(lambda name: name != _left_out_of(instant))

    async def roll_back(self, wanted: Snapshot) -> None:
        """Make it equal to one of its snapshots. That writes no file data, so it works on full disks.

        Directories that have moved go back, and so keep what hangs on their inodes.
        """
        await self._end_stream()
        left_alone = _left_out_of(wanted.note)
        async with self._compared_with(wanted) as (now, changed):
            async for pair in self._walk(now, wanted, changed, left_alone):
                await self._free(pair)
        async with self._compared_with(wanted) as (now, changed):
            await self._restore(now, wanted, changed)
            async for pair in self._walk(now, wanted, changed, left_alone):
                if pair.new is not None and not pair.leaves and (row := self._at(pair.path)[2]) is not None:
                    await self._complete(row, pair.new, is_copy=pair.differs)
        self._site.update(self._share, receiving="", since="")

    @asynccontextmanager
    async def _compared_with(self, wanted: Snapshot) -> AsyncIterator[tuple[Snapshot, ChangedNames | None]]:
        site = self._site
        async with (
            site.snapshots.temporary(self._share, of_working_tree=True) as now,
            changed_names(self._machine, now, wanted) as changed,
        ):
            if changed is not None:
                await changed.follow_moves(site.top_in(now), site.top_in(wanted), _left_out_of(wanted.note))
            yield now, changed

    async def _restore(self, now: Snapshot, wanted: Snapshot, changed: ChangedNames | None) -> None:
        machine, site = self._machine, self._site
        path, parent = machine.read(
            lambda state: (path_of(state, self._top), existing_inode(state, self._top).parent)
        )

        def waiting_name(inode: int) -> bytes:
            return b".wormfs-moving-%d-%d" % (now.taken_ns, inode)

        for inode, old_path in changed.moved() if changed else ():
            await self.move(*self._at(old_path)[:2], self._top, waiting_name(inode))
        copy = TreeCopy(machine, site.master, parent, path, is_restore=True)
        copy.left_alone = _left_out_of(wanted.note)
        copy.bring_back = lambda inode, *place: self.move(self._top, waiting_name(inode), *place)
        with as_receiver(beyond_quotas=True):  # a promotion only brings back what users see
            async with aclosing(copy.run(site.top_in(now), site.top_in(wanted), changed)) as reports:
                async for report in reports:
                    if report.problems:
                        raise WormError(f"an unfinished transfer cannot be taken back: {report.problems[0]}")

    async def _complete(self, row: Inode, source: Inode, *, is_copy: bool) -> None:
        """A restore leaves locks, settings and a bucket's configuration as they are."""
        if row.is_dir:
            await self._change(partial(_decide_s3_xattrs, row=row, source=source))
            await self._change(partial(_decide_settings, row=row, source=source))
        elif is_copy and row.is_file:
            await self._change(partial(_decide_copied_record, row=row, source=source))
        await self._set_flags(row.inode, source.flags)
        if row.is_file and (is_sealed(row) or is_sealed(source)):
            await self._set_lock(row.inode, self._machine.read(partial(lock_of, row=source)))
