"""Sends the commands that this mount has answered by itself, and keeps them until the master confirms them.

Invariant: the master performs these commands in order, and before every request that is sent later. One
connection keeps that order by itself. On a new connection all other requests wait (`must_resend`).

A longer file's commands leave without its bytes, which go to a holder (holders.py). The journal has them
with their bytes, and so they are sent again: neither a new connection nor a new process relies on a holder.
"""

import logging
import os
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import islice, takewhile
from typing import NamedTuple, NoReturn, Protocol

import trio

from wormfs.client.journal.commands import KeptDelegated
from wormfs.client.journal.records import Journal
from wormfs.client.master.command_ranges import SplitRange, serialized_with
from wormfs.client.master.holders import Hold, HolderTable, all_safe
from wormfs.client.master.operations import Operations
from wormfs.client.master.owner import SessionOwner
from wormfs.client.master.pack_files import Burst, LongFile, PackFile, pack_messages
from wormfs.client.master.share_root import ShareRoot
from wormfs.core.errors import NoSpaceError, UnavailableError, WormError
from wormfs.core.limits import BOUND_MESSAGE_MAX_BYTES, DELEGATED_PART_MAX_BYTES, UNCONFIRMED_MAX
from wormfs.core.wording import counted
from wormfs.rpc.methods import METADATA_CONFIRM_OWN, METADATA_TELL_OWN, Method, Reply, Request
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import metadata_pb2, types_pb2

log = logging.getLogger(__name__)

UNCONFIRMED_MAX_BYTES = 2 << 20
UNCONFIRMED_PACKED_MAX_BYTES = 12 << 20
UNCONFIRMED_MAX_S = 0.5
"""The credit, with UNCONFIRMED_MAX: beyond it programs wait. So a mount that is cut off soon stops."""
IN_SHARE_MAX_BYTES = BOUND_MESSAGE_MAX_BYTES - (256 << 10)
"""For all commands of a share's mount, the next one included: they fit into one message."""
LINGER_S = 0.05
"""Commands are confirmed together after this time."""
SENT_S = 0.1
JUST_SENT = 16
RETRY_S = 0.1

Place = tuple[int, bytes]
"""A directory, and a name in it."""


class _Link(Protocol):
    """What this part needs of its SessionLink."""

    owner: SessionOwner

    @property
    def session_id(self) -> int: ...

    async def ask_now(
        self, method: Method[Request, Reply], make: Callable[[], Request | None]
    ) -> Reply | None: ...


class PackWriter(Protocol):
    """Writes the packs of closed files."""

    def add(self, file: PackFile, on_tried: Callable[[Sequence[PackFile]], None]) -> None:
        """Put a file into a pack. The result is noted in the file."""

    def neighbours(self, file: PackFile) -> Sequence[PackFile]:
        """The files of the pack that this one would join now."""

    async def flush(self, files: Iterable[PackFile]) -> None:
        """Have the packs of these files written now."""

    def release(self, file: PackFile) -> None:
        """No command needs this file's place in its pack any more."""


class StripeFlusher(Protocol):
    """Makes the stripes of closed files durable."""

    @property
    def are_allowed(self) -> bool:
        """Whether delegated commands may commit stripes."""

    def outlives_server(self, stripe: types_pb2.Stripe) -> bool:
        """Whether they may commit this one."""

    async def flush(self, files: Sequence[LongFile]) -> None:
        """Try to flush the stripes, and note the result in the files."""

    async def check(self, file: LongFile, stripe_ids: Collection[int]) -> None:
        """The master has committed these failed stripes. Takes them out of `failed`."""


class _Sent(NamedTuple):
    operation: int
    payload: bytes  # a TellOwnRequest with one command
    inodes: list[int]
    sent_s: float
    place: Place | None
    file: PackFile | None
    grant: metadata_pb2.NumberGrant | None
    long_file: LongFile | None


class DelegatedCommands:
    """The queue of delegated commands that are not confirmed yet. `run` must be running."""

    def __init__(self, link: _Link, operations: Operations, root: ShareRoot) -> None:
        self._link = link
        self._root = root
        self._operations = operations
        self._connection: StreamConnection | None = None  # None: the master takes no delegated commands
        self._sent: deque[_Sent] = deque()
        self._sent_bytes = 0
        self._files: deque[PackFile] = deque()  # of the commands in `_sent`
        self._file_bytes = 0
        self.contents: dict[int, bytes] = {}
        """The bytes of these files, by inode. Whoever may change a file removes its entry first."""
        self._holds: deque[Hold] = (
            deque()
        )  # of the `_files`, from the first that its holder has not confirmed
        self._tails: set[int] = set()  # the inodes of the other `_files`
        self._long_files: deque[LongFile] = deque()  # of the commands in `_sent`
        self.burst = Burst()
        self.stripes: StripeFlusher
        self.holders: HolderTable
        self.packs: PackWriter
        """Set it before a command has a file."""
        self._acknowledged = 0
        self._due, self._wake, self._round_ended = trio.Event(), trio.Event(), trio.lowlevel.ParkingLot()
        self._has_pack = False  # one was written since the last round
        self._is_hurried = self._lacks_credit = False  # then packs that are not full are written, too
        self.count = 0
        """Of all commands so far."""
        self.seen_sequence = 0
        """The commands were decided with all changes of their inodes up to this log entry."""
        self.must_resend = False
        self.grant: metadata_pb2.NumberGrant | None = None
        """The last grant of inode numbers, if the identity is bound to shares."""
        self._kept: KeptDelegated | None = None

    def keep_in(self, journal: Journal) -> list[int]:
        """Use the journal from now on. Takes the commands of earlier processes, and returns their numbers."""
        kept = self._kept = KeptDelegated(journal)
        self.seen_sequence = kept.seen.left.key if kept.seen.left else 0
        for each in kept.left:
            (command,) = metadata_pb2.TellOwnRequest.FromString(each.data).commands
            inodes = [*command.touched, command.made] if command.made else command.touched[:]
            commit, now_s = command.commit_write, trio.current_time()
            long_file = LongFile(commit.inode, commit.stripes, (), now_s) if commit.stripes else None
            self._add(_Sent(each.key, each.data, inodes, now_s, None, None, None, long_file))
            self.seen_sequence = max(self.seen_sequence, each.value)
        self.count = len(self._sent)
        kept.left.clear()
        return [each.operation for each in self._sent]

    @property
    def next_operation(self) -> int:
        """The number of the next command, delegated or not."""
        return self._operations.following

    @property
    def is_offered(self) -> bool:
        """Whether the master gives exclusive leases to this session."""
        return self._connection is not None

    @property
    def is_sent(self) -> bool:
        """Whether all commands and held files have left this process. Only then may a program be answered."""
        while self._holds and self._holds[0].is_held:
            self._holds.popleft()
        if self._holds and not all(each.is_safe for each in self._holds):
            return False
        connection = self._connection
        if connection is None or not self._sent:
            return True
        # The kernel drops what it has not sent if the process is killed. Only files fill a sound network.
        return not (connection.has_unsent or (self.has_files and connection.kernel_has_unsent))

    @property
    def has_files(self) -> bool:
        """Whether unconfirmed commands wait for packs or flushes."""
        return bool(self._files or self._long_files)

    def waits_for_pack(self, inode: int) -> bool:
        """Whether bytes of this file are to go into a pack."""
        return inode in self.contents or inode in self._tails

    def has_just_changed(self, inode: int) -> bool:
        """Whether one of the last few commands changes this inode, and is not confirmed yet."""
        return any(inode in each.inodes for each in islice(reversed(self._sent), JUST_SENT))

    def waits_for_flush(self, inode: int) -> bool:
        """Whether an unconfirmed command commits stripes of this file."""
        return any(file.inode == inode for file in self._long_files)

    @property
    def unconfirmed_count(self) -> int:
        """How many of the last commands are not confirmed yet."""
        return len(self._sent)

    def has_credit(self, now_s: float, file_bytes: int = 0) -> bool:
        """Whether one more change may be sent now. `file_bytes`: of the file that it commits."""
        sent = self._sent
        return not sent or (
            len(sent) < UNCONFIRMED_MAX
            and self._sent_bytes < UNCONFIRMED_MAX_BYTES
            and self._file_bytes + file_bytes < UNCONFIRMED_PACKED_MAX_BYTES
            and (
                self._root.mounted is None
                or self._sent_bytes + self._file_bytes + max(file_bytes, DELEGATED_PART_MAX_BYTES)
                < IN_SHARE_MAX_BYTES
            )
            and now_s - sent[0].sent_s < UNCONFIRMED_MAX_S
        )

    def send(
        self,
        requests: Sequence[tuple[metadata_pb2.TellOwnRequest, Sequence[SplitRange]]],
        inodes: list[int],
        now_s: float,
        place: Place | None,
        file: PackFile | None = None,
        long_file: LongFile | None = None,
    ) -> bool:
        """Number and send the commands of one change of `inodes`. False: none will ever be performed.

        Each request has one command; only a long file needs several. A command for a pack has its ranges
        beside it, and `file` has all their bytes. `place`: the name for the log, if a lost command has none.
        `long_file`: the stripes in the first command.
        """
        if self._connection is None:
            return False
        if not self._sent:
            self._acknowledged = self._operations.acknowledged
        payloads, notices = {}, []
        hold = None if file is None else self._hold_for(file)
        for request, ranges in requests:
            request.session_id, request.acknowledged = self._link.session_id, self._acknowledged
            command = request.commands[0]
            operation = command.operation = self._operations.begin()
            self._root.outward_delegated(command)
            payload = payloads[operation] = serialized_with(request, ranges)
            if self._kept is not None:
                self._kept.add(command, payload, self.seen_sequence, self.grant)
            if hold is not None and command.for_pack:
                hold.take_bytes(command, ranges)
                payload = request.SerializeToString()
            notices.append(payload)
        try:
            self._connection.notify(METADATA_TELL_OWN, b"".join(notices))
        except UnavailableError:
            for operation in payloads:
                self._operations.end(operation)
                if self._kept is not None:
                    self._kept.end(operation, was_sent=False)
            return False
        if not self._sent:
            self._due.set()
        for operation, payload in payloads.items():
            part = None if long_file else file
            self._add(_Sent(operation, payload, inodes, now_s, place, part, self.grant, long_file))
            long_file = None
        if file is not None:
            file.hold = hold
            self.packs.add(file, self._pack_tried)
        if hold is not None:
            self._holds.append(hold)
            hold.send(self._hurry)
        self.count += len(payloads)
        return True

    def _hold_for(self, file: PackFile) -> Hold | None:
        before = (each.hold for each in reversed(self.packs.neighbours(file)))
        return self.holders.hold_for(file.data, filter(None, before))

    def _add(self, sent: _Sent) -> None:
        self._sent.append(sent)
        if sent.long_file is not None:
            self._long_files.append(sent.long_file)
        if (file := sent.file) is None:
            self._sent_bytes += len(sent.payload)
            return
        self._files.append(file)
        self._file_bytes += len(sent.payload)
        if file.is_tail:
            self._tails.add(file.inode)
        else:
            self.contents[file.inode] = bytes(file.data)

    # --- waiting --------------------------------------------------------------------------------

    async def wait_round(self) -> None:
        """Wait until the next attempt to confirm commands has ended. There must be unconfirmed ones."""
        self._hurry()
        await self._round_ended.park()

    def _hurry(self) -> None:
        self._is_hurried = True
        self._wake.set()

    async def wait_credit(self, file_bytes: int) -> None:
        """Wait until `has_credit`. Packs are cut short only if no round is under way that may give credit."""
        while not self.has_credit(trio.current_time(), file_bytes):
            self._lacks_credit = True
            self._wake.set()
            await self._round_ended.park()

    async def wait_sent(self) -> None:
        """Wait until all commands so far have left this process, are confirmed, or are lost."""
        connection = self._connection
        if self.has_files and connection is not None:  # a confirmation would cut their pack short
            with trio.move_on_after(SENT_S):
                if await all_safe(list(self._holds)) and await connection.wait_sent():
                    return
        await self.wait_confirmed()

    async def wait_confirmed(self) -> None:
        """Wait until all commands so far are confirmed, or lost. The caller sets a deadline."""
        count = self.count
        while self.count - len(self._sent) < count:
            await self.wait_round()

    # --- the session's connection ---------------------------------------------------------------

    def inodes(self) -> frozenset[int]:
        """The inodes that unconfirmed commands change."""
        return frozenset(inode for each in self._sent for inode in each.inodes)

    def grants(self) -> list[metadata_pb2.NumberGrant]:
        """The grants of inode numbers that the next master must see."""
        used = [*[each.grant for each in self._sent], self.grant]
        if self._kept is not None and self._sent and self._sent[0].grant is None:
            used += self._kept.left_grants
        return list({each.first_number: each for each in used if each is not None}.values())

    def disconnected(self) -> None:
        """The connection is given up. The resume lists the inodes of all commands, so none may follow."""
        self._connection = None

    def connected(self, connection: StreamConnection, reply: metadata_pb2.OpenSessionReply) -> None:
        """The session was opened or resumed."""
        self._connection = connection if reply.grants_exclusive else None
        if not reply.resumed:
            while self._sent and (sequence := reply.performed.get(self._sent[0].operation)):
                self._link.owner.on_confirmed(self._take_first().inodes, sequence)
            self._lose("the mount was cut off for too long")
        elif reply.entries_lost:
            self._lose("earlier changes are lost")
        self.must_resend = bool(self._sent)
        if self.must_resend:
            self._wake.set()
        else:
            self.seen_sequence = 0

    async def run(self) -> NoReturn:
        """Have commands confirmed until cancelled."""
        while True:
            if not self._sent:
                self._is_hurried, self._wake, self._due = False, trio.Event(), trio.Event()
                await self._due.wait()
            with trio.move_on_after(LINGER_S):
                await self._wake.wait()
            hurried, lacks_credit = self._is_hurried or self.must_resend, self._lacks_credit
            self._is_hurried, self._wake = False, trio.Event()
            await self._make_durable(hurried=hurried, lacks_credit=lacks_credit)
            try:
                await self._confirm()
            except (UnavailableError, NoSpaceError) as error:
                log.debug("%d delegated commands are not confirmed yet: %s", len(self._sent), error.message)
                await trio.sleep(RETRY_S)
            except WormError as error:
                self._lose(error.message)
            self._lacks_credit = False
            self._round_ended.unpark_all()

    def _pack_tried(self, _files: Sequence[PackFile]) -> None:
        self._has_pack = True
        self._wake.set()

    async def _make_durable(self, *, hurried: bool, lacks_credit: bool) -> None:
        """Write the packs that somebody waits for. The stripes of long files are flushed behind a pack."""
        unflushed = [file for file in self._long_files if not file.is_tried]
        if self._files and (hurried or lacks_credit):  # the first pack alone gives credit
            await self.packs.flush(self._files if hurried else [self._files[0]])
        has_pack, self._has_pack = self._has_pack, False
        if unflushed and (has_pack or hurried or lacks_credit or unflushed[0].is_due(trio.current_time())):
            await self.stripes.flush(unflushed)

    async def _confirm(self) -> None:
        reply = await self._link.ask_now(METADATA_CONFIRM_OWN, self._question)
        if reply is None:
            return
        if reply.failed_in_use:  # an fsync must wait for the checks, so the next round asks again
            for file in list(self._long_files):
                await self.stripes.check(file, reply.failed_in_use)
            return
        owner = self._link.owner
        if self._kept is not None:
            self._kept.seen.replace(max([self.seen_sequence, *reply.sequences]))
        for sequence in reply.sequences:
            owner.on_confirmed(self._take_first().inodes, sequence)
        self.seen_sequence = max([self.seen_sequence, *reply.sequences])
        self._acknowledged = self._operations.acknowledged
        self.must_resend = False
        if reply.failure:
            self._lose(reply.failure)
        if not reply.has_credit:
            owner.on_credit_ended()

    def _question(self) -> metadata_pb2.ConfirmOwnRequest | None:
        ready = list(takewhile(_is_ready, self._sent))
        if not ready or (self.must_resend and len(ready) < len(self._sent)):
            return None
        files = [(each.operation, each.file) for each in ready if each.file is not None]
        request = metadata_pb2.ConfirmOwnRequest(seen_sequence=self.seen_sequence, packs=pack_messages(files))
        for file in filter(None, [each.long_file for each in ready]):
            for stripe_id, replacement in file.failed.items():
                request.failed.add(stripe_id=stripe_id, replacement=replacement)
        if self.must_resend:
            request.again.MergeFromString(b"".join([each.payload for each in ready]))
        else:
            request.operations.extend([each.operation for each in ready])
        return request

    def _take_first(self) -> _Sent:
        first = self._sent.popleft()
        self._operations.end(first.operation)
        if self._kept is not None:
            self._kept.end(first.operation)
        if first.long_file is not None:
            for deferral in self._long_files.popleft().deferrals:
                deferral.confirmed.set()
        if first.file is None:
            self._sent_bytes -= len(first.payload)
            return first
        self._file_bytes -= len(first.payload)
        self.contents.pop(first.file.inode, None)
        self._tails.discard(first.file.inode)
        self._files.popleft()
        if not self._files or self._files[0] is not first.file:  # a long one has several commands
            self.packs.release(first.file)
            if (hold := first.file.hold) is not None:
                hold.release()
                if self._holds and self._holds[0] is hold:
                    self._holds.popleft()
        return first

    def _lose(self, why: str) -> None:
        """Give up all unconfirmed commands: a later one may rely on an earlier one."""
        if not self._sent:
            return
        inodes = self.inodes()
        self.log_unconfirmed(why)
        self._link.owner.on_lost(inodes, in_log=False)
        while self._sent:
            self._take_first()
        self.must_resend = False

    def log_unconfirmed(self, why: str) -> None:
        """Name each unconfirmed command in the log: it will not be sent again."""
        if self._sent:
            log.error("%s that this mount answered may be lost: %s", counted(len(self._sent), "change"), why)
        for each in self._sent:
            log.error("not confirmed: %s", _described(each))


def _is_ready(sent: _Sent) -> bool:
    file = sent.file or sent.long_file
    return file is None or file.is_tried


def _described(sent: _Sent) -> str:
    """A command for the log, with its names."""
    (command,) = metadata_pb2.TellOwnRequest.FromString(sent.payload).commands
    kind = command.WhichOneof("change") or ""
    change = getattr(command, kind)
    places = [
        (getattr(change, parent), getattr(change, name))
        for parent, name in (("parent", "name"), ("new_parent", "new_name"))
        if hasattr(change, parent)
    ]
    if not places and sent.place is not None:
        places = [sent.place]
    names = " to ".join(f"{os.fsdecode(name)!r} in directory {parent}" for parent, name in places)
    inode = command.made or command.touched[-1]
    return " ".join(filter(None, (kind.replace("_", " "), names, f"(inode {inode})")))
