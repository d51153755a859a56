"""Decides changes of held inodes, sends them to the master, and answers without waiting for it.

The synchronous methods return None if they changed nothing: then the master must decide. That includes all
errors, which are rare because the kernel looks names up first. After a change, the caller must not answer
its program before `is_sent`.
"""

import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar, cast

import trio

from wormfs.client.caches.caches import Caches
from wormfs.client.caches.held_state import ALL_NAMES, HeldDirectory, NotHeldError
from wormfs.client.content.commits import encrypted_ranges
from wormfs.client.content.entries import Entry, Handle, held_entry, locked_for_writing
from wormfs.client.content.flush_plan import Reason, SmallForm, plan_new_file, plan_tail
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import Piece, pieces_of
from wormfs.client.content.shared_packs import PackBatcher
from wormfs.client.delegated.closed_files import ClosedStripes
from wormfs.client.delegated.grants import Grants
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.master.command_ranges import SplitRange, split_off_data
from wormfs.client.master.delegated_commands import Place
from wormfs.client.master.holders import HolderTable
from wormfs.client.master.pack_files import LongFile, PackFile, PackKind
from wormfs.client.options import ClientOptions
from wormfs.core.apply import apply
from wormfs.core.auth.acls import under_umask
from wormfs.core.content.packs import file_max_bytes
from wormfs.core.errors import WormError
from wormfs.core.limits import (
    DELEGATED_PART_MAX_BYTES,
    DELEGATED_STRIPES_MAX,
    FILE_SIZE_MAX_BYTES,
    INLINE_MAX_BYTES,
)
from wormfs.core.model.records import Inode
from wormfs.core.namespace import changes
from wormfs.core.namespace.renaming import RENAME_WHITEOUT, decide_rename
from wormfs.core.state import At, Decision, State, Touch
from wormfs.metadata.state.convert import attributes_message
from wormfs.rpc.inline_ranges import inline_checksum
from wormfs.rpc.v1 import metadata_pb2, types_pb2

T = TypeVar("T")
_RANGES = "ranges"
"""Among the fields of a command for a pack: its inline ranges, which stay outside of the message."""


class DelegatedOperations:
    """The changes that a client decides by itself, under exclusive leases."""

    def __init__(
        self,
        files: OpenFiles,
        caches: Caches,
        packs: PackBatcher,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self._session = session = files.session
        self._commands = session.delegated
        self._now_ns = session.clock.now_ns
        self._packs = self._commands.packs = packs
        self._wants_packs = options.packs and options.overlays
        self._commands.stripes = ClosedStripes(session.peers, files.losses, options)
        self._commands.holders = HolderTable(session.peers, nursery, options)
        self.grants = Grants(session, caches.holdings, caches.misses, self._packs, nursery)
        self._caches = caches
        self._holdings = caches.holdings
        self._held = caches.holdings.state
        self._view = cast("State", self._held)
        self._states = files.inodes.states
        self._writer = files.writer
        self._keys = files.maps.keys
        self._losses = files.losses
        self._reservations = files.reservations
        self._watchers: dict[object, dict[int, Inode]] = {}
        files.writer.delegated_kind = self._stripe_kind

    async def attempt(
        self,
        change: Callable[[], T | None],
        *places: Place,
        inode: int = 0,
        makes: bool = False,
        file_bytes: int = 0,
        undo: Callable[[T], object] = bool,
    ) -> T | None:
        """Call one of the methods below; get leases or wait for credit if that helps.

        `places`: the names that it changes. `inode`: the one whose attributes it changes. `file_bytes`: of
        the file that it commits.
        Raises CallerGoneError, and DeadlineError if it is not known whether the master gets the change.
        Then `undo` gets the result instead of the caller.
        """
        if not self._commands.is_offered:
            return None
        self._session.owner.check_heard()
        result = change()
        if result is None and inode and inode not in self._held.rows:
            place = self._caches.place(inode)
            if place is None:
                return None
            places = (place,)
        if result is None and await self.grants.prepare(places, makes=makes, file_bytes=file_bytes):
            self._session.owner.check_heard()
            result = change()
        if result is not None and not self._commands.is_sent:
            try:
                await self._session.send_delegated()
            except BaseException:
                undo(result)
                raise
        return result

    def cache_s(self, *inodes: int) -> float:
        """How long the kernel may keep an answer about these inodes: not at all if one was recalled since."""
        return self._session.lease_left_s() if all(each in self._held.rows for each in inodes) else 0.0

    def entry(self, row: Inode, cache_s: float) -> Entry:
        """The entry to answer with, after a change of this inode."""
        state = self._states.get(row.inode)
        return held_entry(row, cache_s) if state is None else Entry(state.local_attributes(), cache_s)

    @contextmanager
    def watching(self) -> Iterator[dict[int, Inode]]:
        """Collect the rows that delegated operations change during a request: its reply shows older ones."""
        key = object()
        try:
            yield self._watchers.setdefault(key, {})
        finally:
            del self._watchers[key]

    # --- changes --------------------------------------------------------------------------------

    def make_node(self, *, opens: bool = False, umask: int = 0, **fields: Any) -> Inode | None:
        """Make an inode. `fields`: as for `decide_make_node`."""
        directory, number = self._held.directories.get(fields["parent"]), self.grants.next_number()
        if directory is None or not number or not self._session.root.allows_new(fields):
            return None
        if fields["uid"] in self._held.limited_uids:
            return None
        fields.update(under_umask(fields["mode"], umask))
        at = At(0, self._now_ns())
        granted = changes.Granted(number, directory.policy)
        try:
            decision = changes.decide_make_node(self._view, at, granted=granted, **fields)
        except WormError, NotHeldError:
            return None
        fields["exclusive"], fields["open"] = True, opens
        row = self._perform(decision, at, make_node=fields, made=granted.inode, policy=granted.policy)
        if row is not None:
            del self._held.numbers[number]
            self._held.without_xattrs.add(number)
            self._losses.made(number)
            if row.is_dir:
                self._held.directories[row.inode] = replace(directory, names={}, bounds=ALL_NAMES)
        return row

    def create(
        self, parent: int, name: bytes, mode: int, uid: int, gid: int, flags: int, umask: int = 0
    ) -> Handle | None:
        """Make a regular file, and open it with its write lease."""
        mode = stat.S_IFREG | stat.S_IMODE(mode)
        row = self.make_node(parent=parent, name=name, mode=mode, uid=uid, gid=gid, opens=True, umask=umask)
        return None if row is None else self._open_empty(row, self._held.directories[parent], flags)

    def open_truncated(self, inode: int, flags: int) -> Handle | None:
        """Truncate a closed file, and open it with its write lease. Its next bytes can go into a pack."""
        row, directory = self._held.rows.get(inode), self._held.directory_of(inode)
        if row is None or directory is None or directory.packs is None:
            return None
        # Reservation and pack come from the directory, so no other quota or policy may apply to the file.
        if row.nlink != 1 or directory.quota or row.uid in self._held.limited_uids:
            return None
        if not row.is_file or row.flags or row.policy != directory.policy:
            return None
        # Truncating a file that still waits for its pack could free that pack before its other files join it.
        if inode in self._states or self._commands.waits_for_pack(inode):
            return None
        now_ns = self._now_ns()
        if not self._send([inode], now_ns, [{"set_attr": {"inode": inode, "size_bytes": 0}, "opens": True}]):
            return None
        row = self._held.rows[inode] = row.written(0, 0, now_ns, 0)._replace(ctime_ns=now_ns)
        self._changed(Touch(inode))
        self._count_hit(inode)
        return self._open_empty(row, directory, flags)

    def _open_empty(self, row: Inode, directory: HeldDirectory, flags: int) -> Handle:
        state = self._states[row.inode] = InodeState(attributes_message(row))
        state.pages[0] = None
        state.pack_kind, state.buffers_saves = directory.packs, directory.buffers_saves
        state.leases.opened()
        state.leases.write_granted()
        if self._reservations.are_needed:
            self._reservations.made_here(state, has_quota=bool(directory.quota))
        return Handle(state, flags, keep_cache=False)

    def link(self, inode: int, parent: int, name: bytes) -> Inode | None:
        """Give an inode another name. Below a quota the name needs space, so the master decides."""
        if self._quota_of(parent):
            return None
        return self._change("link", changes.decide_link, inode=inode, parent=parent, name=name)

    def unlink(self, parent: int, name: bytes) -> Inode | None:
        """Remove a name of anything but a directory."""
        return self._change("unlink", changes.decide_unlink, parent=parent, name=name)

    def rmdir(self, parent: int, name: bytes) -> Inode | None:
        """Remove an empty directory."""
        self._caches.misses.removes_directory(parent, trio.current_time())
        return self._change("remove_dir", changes.decide_remove_dir, parent=parent, name=name)

    def rename(self, parent: int, name: bytes, new_parent: int, new_name: bytes, flags: int) -> Inode | None:
        """Move a name. A directory stays in its parent: the rule would need all ancestors up to the root."""
        if flags & RENAME_WHITEOUT or self._quota_of(parent) != self._quota_of(new_parent):
            return None
        old, new = {"parent": parent, "name": name}, {"new_parent": new_parent, "new_name": new_name}
        return self._change("rename", decide_rename, **old, **new, flags=flags)

    def setattr(self, inode: int, **fields: Any) -> Inode | None:
        """Set mode, ACLs, owner or times. `fields`: as for `decide_set_attr`."""
        row = self._held.rows.get(inode)
        if row is not None and not self._session.root.allows_attributes(fields, row.mode):
            return None
        if fields.get("uid") in self._held.limited_uids or fields.get("capability"):
            return None
        state = self._states.get(inode)
        if state is not None and (state.gate.lock.locked() or (state.has_dirty and not self.commit(state))):
            return None  # earlier writes come first: their mtime must not replace the new one
        self._caches.access_times.forget(inode)
        return self._change("set_attr", changes.decide_set_attr, inode=inode, **fields)

    def can_commit(self, state: InodeState) -> bool:
        """Whether the dirty bytes are the first ones of a held file that is small, or fits into a pack."""
        row = self._held.rows.get(state.inode)
        if row is None or row.allocated_bytes or not plan_new_file(state, Reason.COMMIT, self._kind(state)):
            return False
        if state.stripes or state.unanswered or state.gate.lock.locked():
            return False
        return state.leases.can_write and state.leases.read and self._keys.can_write(row.share)

    def _kind(self, state: InodeState) -> PackKind | None:
        """The kind of packs that a file may join now."""
        return state.pack_kind if self._wants_packs and not self._packs.is_paused else None

    def commit(self, state: InodeState, *, synced: bool = False) -> Inode | None:
        """Commit a file's dirty data, if `can_commit`. `synced`: a program waits until they are durable."""
        now_s = trio.current_time()
        if not self.can_commit(state) or not self._commands.has_credit(now_s, state.size_bytes):
            return None
        row, dirty, mtime_ns = self._held.rows[state.inode], state.dirty[0], state.local_mtime_ns
        row = row.written(state.size_bytes, dirty.dirty_bytes, mtime_ns, row.change)
        kind, file = self._kind(state), None
        form = plan_new_file(
            state,
            Reason.SYNC if synced else Reason.COMMIT,
            kind,
            are_disks_slow=synced and self._writer.are_disks_slow,
            is_crowded=self._commands.burst.takes(state.size_bytes, now_s),
        )
        if kind is not None and form is SmallForm.PACK:
            file = PackFile.closed(kind, row.inode, dirty.joined(), now_s)
        pieces = dirty.inline_pieces() if file is None else pieces_of(bytes(file.data))
        commands = self._inline_commands(state, 0, pieces, for_pack=file is not None)
        if not self._send([row.inode], self._now_ns(), commands, file):
            return None
        self._held.rows[row.inode] = row
        self._writer.committed_inline(state, 0, pieces)
        self._changed(Touch(row.inode))
        return row

    def _inline_commands(
        self, state: InodeState, index: int, pieces: list[Piece], *, for_pack: bool
    ) -> list[dict[str, Any]]:
        """The commands that commit a file's last range. Several only if a pack may take their bytes."""
        fields = {"inode": state.inode, "size_bytes": state.size_bytes, "mtime_ns": state.local_mtime_ns}
        if not for_pack:
            return [{"commit_write": fields | {"extents": self._inline_ranges(state, index, pieces)}}]
        count = DELEGATED_PART_MAX_BYTES // INLINE_MAX_BYTES
        parts = [
            self._split_ranges(state, index, pieces[at : at + count]) for at in range(0, len(pieces), count)
        ]
        return [{"commit_write": fields, "for_pack": True, _RANGES: part} for part in parts]

    def _inline_ranges(self, state: InodeState, index: int, pieces: list[Piece]) -> list[Any]:
        share, base_bytes = state.attributes.share, index * state.stripe_size_bytes
        if self._keys.is_plain(share):
            return [
                {
                    "offset_bytes": base_bytes + piece.start_bytes,
                    "data": piece.data,
                    "checksum": inline_checksum(base_bytes + piece.start_bytes, piece.data),
                }
                for piece in pieces
            ]
        return list(encrypted_ranges(self._keys.newest(share), state, [(index, piece) for piece in pieces]))

    def _split_ranges(self, state: InodeState, index: int, pieces: list[Piece]) -> list[SplitRange]:
        ranges = self._inline_ranges(state, index, pieces)
        if not self._keys.is_plain(state.attributes.share):
            return list(map(split_off_data, ranges))
        return [SplitRange(data=fields.pop("data"), extent=types_pb2.Extent(**fields)) for fields in ranges]

    # --- long files -----------------------------------------------------------------------------

    def _stripe_kind(self, state: InodeState, index: int) -> PackKind | None:
        """Not None: a delegated command may commit this stripe of a new file, if the file is closed soon."""
        row = self._held.rows.get(state.inode)
        # No pack takes the tail of a file that got its size before its bytes.
        if row is None or row.size_bytes or index >= DELEGATED_STRIPES_MAX:
            return None
        if self._reservations.are_needed and state.reserved_bytes < FILE_SIZE_MAX_BYTES:
            return None  # it counts against a quota
        return state.pack_kind if self._commands.stripes.are_allowed else None

    def _long_kind(self, state: InodeState) -> PackKind | None:
        """Not None: the file is new and has no holes, and all its stripes wait for its close."""
        kind, count = self._stripe_kind(state, 0), len(state.storing)
        if kind is None or state.size_bytes <= file_max_bytes(kind.stripe_size_bytes):
            return None
        for index in range(count):
            storing = state.storing.get(index)
            if storing is None or storing.deferral is None or storing.deferral.kind is None:
                return None
        tail_bytes = state.size_bytes - sum([each.dirty.dirty_bytes for each in state.storing.values()])
        tail = state.dirty.get(count)
        if len(state.dirty) != (tail_bytes > 0) or (tail_bytes and not (tail and tail.covers(0, tail_bytes))):
            return None
        is_allowed = state.leases.can_write and state.leases.read and not state.unanswered
        return kind if is_allowed and self._keys.can_write(state.attributes.share) else None

    async def commit_long(self, state: InodeState) -> None:
        """Commit a new file that is too long for a pack, once nodes have its stripes, and before their flush.

        Does nothing unless such files come in numbers. Raises as `attempt`.
        """
        now_s = trio.current_time()
        if not self._long_kind(state) or not self._commands.burst.takes(state.size_bytes, now_s):
            return
        async with locked_for_writing(state):
            if self._long_kind(state) is None:
                return
            for index, tail in list(state.dirty.items()):
                if plan_tail(tail.dirty_bytes, self._kind(state)) is None:
                    await self._writer.store_deferred(state, index)
            for storing in list(state.storing.values()):
                if storing.deferral is not None:
                    await storing.deferral.written.wait()
        tail_bytes = sum([tail.dirty_bytes for tail in state.dirty.values()])
        await self.attempt(partial(self._commit_written, state), file_bytes=tail_bytes)

    def _commit_written(self, state: InodeState) -> Inode | None:
        kind, now_s, count = self._long_kind(state), trio.current_time(), len(state.storing)
        if kind is None or state.gate.lock.locked():
            return None
        deferrals = [deferral for at in range(count) if (deferral := state.storing[at].deferral)]
        stripes = [each.stripe for each in deferrals if each.stripe is not None]
        tail_bytes = state.dirty[count].dirty_bytes if state.dirty else 0
        if len(stripes) < count or not all(map(self._commands.stripes.outlives_server, stripes)):
            return None
        form = plan_tail(tail_bytes, kind)
        if form is None or not self._commands.has_credit(now_s, tail_bytes):
            return None
        mtime_ns, file = state.local_mtime_ns, None
        head = {"inode": state.inode, "size_bytes": state.size_bytes - tail_bytes, "mtime_ns": mtime_ns}
        commands = [{"commit_write": head | {"stripes": stripes}}]
        if tail_bytes:
            data = state.dirty[count].joined()
            if form is SmallForm.PACK:
                file = PackFile.closed(kind, state.inode, data, now_s, is_tail=True)
            commands += self._inline_commands(state, count, pieces_of(data), for_pack=file is not None)
        long_file = LongFile(state.inode, stripes, deferrals, now_s)
        if not self._send([state.inode], self._now_ns(), commands, file, long_file):
            return None
        row = self._held.rows[state.inode]
        row = self._held.rows[row.inode] = row.written(
            state.size_bytes, state.size_bytes, mtime_ns, row.change
        )
        self._writer.committed_stripes(state)
        self._changed(Touch(row.inode))
        return row

    # --- the steps of every change --------------------------------------------------------------

    def _quota_of(self, directory: int) -> int:
        held = self._held.directories.get(directory)
        return held.quota if held is not None else 0

    def _change(self, kind: str, rule: Callable[..., Decision], **fields: Any) -> Inode | None:
        if not self._held.rows:
            return None
        at = At(0, self._now_ns())
        try:
            decision = rule(self._view, at, **fields)
        except WormError, NotHeldError:
            return None
        return self._perform(decision, at, **{kind: fields})

    def _perform(self, decision: Decision, at: At, **command: Any) -> Inode | None:
        touched = [touch.inode for touch in decision.touched]
        if len(decision.events) != 1 or not self._send(touched, at.time_ns, [command]):
            return None
        apply(self._view, decision.events[0], at)
        for touch in decision.touched:
            self._changed(touch)
        first = decision.touched[0]
        if first.names:
            self._caches.misses.hit(first.inode)
        else:
            self._count_hit(first.inode)
        if orphans := self._held.inodes.orphans:
            self._holdings.drop(orphans)
            orphans.clear()
        return decision.inode

    def _count_hit(self, inode: int) -> None:
        if place := self._held.place(inode):
            self._caches.misses.hit(place[0])

    def _send(
        self,
        touched: list[int],
        time_ns: int,
        commands: list[dict[str, Any]],
        file: PackFile | None = None,
        long_file: LongFile | None = None,
    ) -> bool:
        now_s = trio.current_time()
        if now_s >= self._session.lease.valid_until_s or not self._commands.has_credit(now_s):
            return False
        if self._holdings.is_busy(touched):
            return False
        for inode in touched:
            if inode in self._states and self._states[inode].leases.in_doubt:
                return False
        requests = []
        for command in commands:
            request = metadata_pb2.TellOwnRequest()
            requests.append((request, command.pop(_RANGES, ())))
            request.commands.add(time_ns=time_ns, touched=touched, **command)
            if "made" in command:
                touched.append(command["made"])
        return self._commands.send(requests, touched, now_s, self._held.place(touched[-1]), file, long_file)

    def _changed(self, touch: Touch) -> None:
        """Update the other caches, and the state of an open file."""
        self._caches.changed(touch)
        for changed in self._watchers.values():
            changed[touch.inode] = self._held.rows[touch.inode]
        state = self._states.get(touch.inode)
        if state is not None:
            attributes = attributes_message(self._held.rows[touch.inode])
            attributes.change = state.attributes.change  # the confirmation brings the new number
            state.adopt_attributes(attributes)
