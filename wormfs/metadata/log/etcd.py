"""The etcd log engine, as the master appends to it.

An entry is committed when etcd has it. `append` only queues the entry; a transaction sends all queued
entries. Committed entries go to the node's own copy of the log (an EmbeddedLog); restarts, checkpoints and
reads of old entries use that copy.

Transactions are pipelined. Each one requires the head that the one before it puts. So etcd takes them in
order or not at all, and the success of one proves that of all earlier ones.

Speculative replies (docs/design/many-servers.md): while all pending entries are operations of sessions, the
master may answer a session before etcd has them. The client keeps all pending entries, and replays them to
the next master if this one dies. So each client's entries are the first pending ones, without a gap.
"""

import logging
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple, NoReturn, Protocol

import trio

from wormfs.core.errors import InvalidError, NotMasterError, TooLargeError, UnavailableError, WormError
from wormfs.core.leases.ordering import SPECULATIVE_MAX_ENTRIES
from wormfs.core.repeats import RepeatFilter
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import EtcdFullError, compare_absent, compare_value, get, put
from wormfs.metadata.log.election import Mastership
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.etcd_keys import EtcdKeys, pack_batch
from wormfs.metadata.log.port import MAINTENANCE, LogRecord
from wormfs.metadata.log.waiters import CommitWaiters
from wormfs.rpc.v1 import replication_pb2

ENTRY_MAX_BYTES = 1 << 20
BATCH_MAX_BYTES = 1 << 20
"""For one transaction: by default etcd takes requests of up to 1.5 MiB."""
PAGE_BATCHES = 8
"""Batches read at once: the reply, with the framing of their entries, must fit 16 MiB."""
TRANSACTIONS_AT_ONCE = 2
"""A second one lets a request begin its commit while another commit runs. More would shorten the batches."""
CROWD = 3
"""If so many requests waited at the last commit, one long batch serves them sooner than two short ones."""
GATHER_S = 0.005
"""Then a batch takes further requests for at most so long, while they follow each other without a pause."""
_GATHER_TURNS = 3
RETRY_S = 0.1
APPEND_TIMEOUT_S = 1.0
"""For one try. etcd never answers a request that a member passed on to a leader that died: send it again."""
PATIENT_AFTER_S = 6.0
"""After this time each try may take as long: otherwise no reply of a very slow etcd would come in time."""
STUCK_S = 20.0
"""A master that cannot commit for this long, for whatever reason, lets another node try."""
LINGER_S = 0.2
"""Entries that no request waits for are sent together after this: each transaction costs every server."""
SPECULATIVE_MAX_BYTES = ENTRY_MAX_BYTES - 4096  # a replayed entry is a little longer, and must fit
"""With more pending bytes, or more entries than SPECULATIVE_MAX_ENTRIES, replies wait for the commit:
little may depend on a client's survival. At half of either limit the next transaction begins at once, before
answers have to wait."""
OTHERS_MAX_ENTRIES = 64
"""One speculative reply brings at most so many of other sessions. Beyond that, waiting costs less."""
log = logging.getLogger(__name__)


def head_value(sequence: int, epoch: int) -> bytes:
    """What the head key holds after an append."""
    return replication_pb2.LogHead(sequence=sequence, epoch=epoch).SerializeToString()


class Quota(Protocol):
    """Keeps the log within etcd's quota."""

    batch_max_bytes: int
    """A small quota needs batches below BATCH_MAX_BYTES."""

    async def admit(self, size_bytes: int) -> None:
        """Return when a batch of this size may be sent."""

    def hurry(self) -> None:
        """etcd has refused a batch for lack of space."""


class _Batch(NamedTuple):
    """The entries of one transaction, and the values of the head key before and after it."""

    records: list[LogRecord]
    old_head: bytes
    head: bytes


class EtcdLog:
    """Implements wormfs.metadata.log.port.EventLog for one mastership. `run` must be running."""

    def __init__(
        self, local: EmbeddedLog, client: EtcdClient, keys: EtcdKeys, mastership: Mastership, head: bytes
    ) -> None:
        """`local` holds all that etcd has; `head` is the head key's value, empty before the first entry."""
        self._local = local
        self._client = client
        self._keys = keys
        self._head_key, self._get_head = keys.head, [get(keys.head)]
        self._same_epoch = compare_value(keys.epoch, str(mastership.epoch).encode())
        self._mastership = mastership
        self._head = head  # after the last batch that was sent
        self._sent: list[_Batch] = []  # not known to be in etcd
        self._pending: list[LogRecord] = []  # not known to be in etcd; the first ones are being sent
        self._sessions: list[int] = []  # of each pending entry
        self._pending_of: Counter[int] = Counter()  # how many of each session, see EventLog.append
        self._pending_bytes = 0
        self._unsent = 0  # pending entries that are in no transaction yet, and their bytes
        self._unsent_bytes = 0
        self._waiting = 0  # tasks that wait until etcd has their entries
        self.waiters = CommitWaiters(self._want_all, self._confirmed)
        self._is_crowded = False
        self._committed = local.last_sequence
        self._wanted_sequence = self._committed  # the entries behind this one linger
        self._lingering_until_s = 0.0
        self._idle_senders = trio.lowlevel.ParkingLot()
        self._is_packing = False  # a sender has the turn, and has not begun its transaction yet
        self._appended = trio.Event()
        self._moved = trio.Event()
        self._held_back = 0  # `settled` blocks that wait or run
        self._open = trio.Event()
        self.batch_count = 0
        self.quota: Quota | None = None
        self.listeners: list[Callable[[Sequence[LogRecord]], None]] = []
        """Called with every committed batch, in order; must not raise."""

    @property
    def last_sequence(self) -> int:
        """The last entry appended."""
        return self._pending[-1].sequence if self._pending else self._committed

    @property
    def durable_sequence(self) -> int:
        """Entries up to this one are in etcd."""
        return self._committed

    @property
    def settled_sequence(self) -> int:
        """Entries up to this one cannot be taken back."""
        return self._committed

    def append(self, sequence: int, payload: bytes, session: int = 0) -> None:
        """Queue the next entry. Raises NotMasterError or TooLargeError; then nothing is appended."""
        if self._mastership.ended:
            raise self._not_master()
        if sequence != self.last_sequence + 1:
            raise InvalidError(f"entry {sequence} cannot follow {self.last_sequence}")
        if len(payload) > ENTRY_MAX_BYTES:
            raise TooLargeError(
                f"a metadata change of {len(payload)} bytes; the log in etcd takes {ENTRY_MAX_BYTES}"
            )
        if sequence == self._wanted_sequence + 1:
            self._lingering_until_s = trio.current_time() + LINGER_S
            self._appended.set()
        self._pending.append(LogRecord(sequence, payload))
        self._sessions.append(session)
        self._pending_of[session] += 1
        self._pending_bytes += len(payload)
        self._unsent += 1
        self._unsent_bytes += len(payload)
        if self._unsent * 2 > SPECULATIVE_MAX_ENTRIES or self._unsent_bytes * 2 > SPECULATIVE_MAX_BYTES:
            self._want(sequence)

    def give_up(self, reason: str) -> None:
        """End the mastership: this node cannot lead any more."""
        self._mastership.end(reason)

    def _not_master(self) -> NotMasterError:
        return NotMasterError(f"this node is no longer the metadata master: {self._mastership.ended}")

    def read(self, after: int) -> Iterator[LogRecord]:
        """Entries behind `after`, also those that etcd does not have yet."""
        yield from self._local.read(after)
        yield from [record for record in self._pending if record.sequence > after]

    async def watch(self, after: int) -> AsyncGenerator[LogRecord]:
        """Committed entries behind `after`, for ever."""
        async for record in self._local.watch(after):
            yield record

    def trim(self, through: int) -> None:
        """Trim the node's own copy; LogTrimmer trims the log in etcd."""
        self._local.trim(through)

    async def wait_durable(self, sequence: int) -> None:
        """Return when etcd has entries up to `sequence`. After NotMasterError, etcd may have them or not."""
        self._want(sequence)
        self._waiting += 1
        try:
            await self._reach(sequence)
        finally:
            self._waiting -= 1

    def _want(self, sequence: int) -> None:
        if sequence > self._wanted_sequence:
            self._wanted_sequence = min(sequence, self.last_sequence)
            self._wake_sender()

    def _want_all(self) -> int:
        self._want(sequence := self.last_sequence)
        return sequence

    def _confirmed(self) -> int:
        if self._mastership.is_sure():
            return self._committed
        if self._mastership.ended:
            raise self._not_master()
        return -1

    async def _reach(self, sequence: int) -> None:
        while self._committed < sequence:
            if self._mastership.ended:
                raise self._not_master()
            await self._moved.wait()

    # --- answering ----------------------------------------------------------------------------

    async def admit(self) -> None:
        """Wait while appends are held back, before a command is decided."""
        while self._held_back:
            await self._open.wait()

    def hurry(self) -> None:
        """Send the pending entries without lingering."""
        self._want_all()

    async def confirm(self, *, hurry: bool = True) -> None:
        """Return when a reply may show the current state: etcd has all entries, this node is still master.

        Raises NotMasterError.
        """
        await (self.wait_durable if hurry else self._reach)(self.last_sequence)
        while not self._mastership.is_sure():
            if self._mastership.ended:
                raise self._not_master()
            await self._mastership.moved()

    def replies_speculatively(self, session: int, *, with_maintenance: bool = True) -> bool:
        """As EventLog."""
        own_count = (
            self._pending_of[session] + with_maintenance * self._pending_of[MAINTENANCE] if session > 0 else 0
        )
        return own_count == len(self._pending) and self._may_answer()

    def answers_with_others(self, kept: int) -> bool:
        """As `replies_speculatively`, for a session that also keeps others' entries, up to `kept`."""
        are_few = self.last_sequence - max(kept, self._committed) <= OTHERS_MAX_ENTRIES
        return are_few and not self._pending_of[0] and self._may_answer()

    def _may_answer(self) -> bool:
        is_little = (
            len(self._pending) <= SPECULATIVE_MAX_ENTRIES and self._pending_bytes <= SPECULATIVE_MAX_BYTES
        )
        return is_little and self._mastership.is_sure()

    def unsettled(self, after: int) -> Sequence[LogRecord]:
        """Entries behind `after` that etcd may not have, in order."""
        return self._pending[max(0, after - self._committed) :]

    @asynccontextmanager
    async def settled(self) -> AsyncIterator[None]:
        """Hold commands back until nothing is pending, and during the body. Workers may still append."""
        if self._unsent < len(self._pending) and not self._mastership.ended:
            await self._moved.wait()  # let the running transaction end before appends are held back
        self._held_back += 1
        try:
            while self._pending:
                await self.wait_durable(self.last_sequence)
            yield
        finally:
            self._held_back -= 1
            if not self._held_back:
                self._open.set()
                self._open = trio.Event()

    # --- the writer ---------------------------------------------------------------------------

    async def run(self) -> None:
        """Send entries to etcd until the mastership ends."""
        async with trio.open_nursery() as timers:
            timers.start_soon(self._end_lingering)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch_mastership)
                for _ in range(TRANSACTIONS_AT_ONCE):
                    nursery.start_soon(self._send_batches)
            timers.cancel_scope.cancel()

    async def _watch_mastership(self) -> None:
        try:
            while not self._mastership.ended:
                await self._mastership.moved()
                self.waiters.look()
        finally:  # also if the role is cancelled first
            self._idle_senders.unpark_all()
            self._notify()

    async def _end_lingering(self) -> NoReturn:
        while True:
            if self._wanted_sequence >= self.last_sequence:
                self._appended = trio.Event()
                await self._appended.wait()
            await trio.sleep_until(self._lingering_until_s)
            if trio.current_time() >= self._lingering_until_s:
                self.hurry()

    @property
    def _waiter_count(self) -> int:
        return self._waiting + len(self.waiters)

    def _is_due(self) -> bool:
        """Whether a transaction is to begin now."""
        is_wanted = self._wanted_sequence > self.last_sequence - self._unsent
        return is_wanted and not self._is_packing and not (self._sent and self._is_crowded)

    def _wake_sender(self) -> None:
        """A sender that is busy looks by itself when its transaction ends."""
        if self._is_due():
            self._idle_senders.unpark()

    async def _send_batches(self) -> None:
        while not self._mastership.ended:
            if not self._is_due():
                await self._idle_senders.park()
                continue
            self._is_packing = True
            if self._is_crowded:
                await self._gather()
            batch = self._next_batch()
            value = pack_batch(batch.records)
            if self.quota is not None:
                await self.quota.admit(len(value))
            self._is_packing = False
            self._wake_sender()
            await self._commit(batch, value)

    async def _gather(self) -> None:
        """Let requests that have arrived already join the batch. A connection starts only a few a turn."""
        waiting, until_s = -1, trio.current_time() + GATHER_S
        while self._waiter_count > waiting and trio.current_time() < until_s:
            waiting = self._waiter_count
            for _ in range(_GATHER_TURNS):
                await trio.lowlevel.checkpoint()

    def _next_batch(self) -> _Batch:
        size_bytes = 0
        records: list[LogRecord] = []
        most_bytes = BATCH_MAX_BYTES if self.quota is None else self.quota.batch_max_bytes
        for record in self._pending[-self._unsent :]:
            if size_bytes + len(record.payload) > most_bytes and records:
                break
            size_bytes += len(record.payload)
            records.append(record)
        self._unsent -= len(records)
        self._unsent_bytes -= size_bytes
        batch = _Batch(records, self._head, head_value(records[-1].sequence, self._mastership.epoch))
        self._head = batch.head
        self._wanted_sequence = max(self._wanted_sequence, records[-1].sequence)
        self._sent.append(batch)
        return batch

    async def _commit(self, batch: _Batch, value: bytes) -> None:
        key, last = self._head_key, batch.records[-1].sequence
        same_head = compare_value(key, batch.old_head) if batch.old_head else compare_absent(key)
        compares = [self._same_epoch, same_head]
        changes = [put(self._keys.batch(last), value), put(key, batch.head)]
        refused, began_s = RepeatFilter(), trio.current_time()
        while self._committed < last and not self._mastership.ended:
            is_first = batch is self._sent[0]
            waited_s = trio.current_time() - began_s
            timeout_s = APPEND_TIMEOUT_S if waited_s < PATIENT_AFTER_S else PATIENT_AFTER_S
            try:
                answer = await self._client.quick_txn(compares, changes, self._get_head, timeout_s=timeout_s)
                if answer.succeeded:
                    self._reached([batch.head])
                    return
                self._reached([kv.value for each in answer.ranges for kv in each.kvs])
                if is_first and self._committed < last:
                    # A member with a damaged database may refuse what the others have done.
                    self._reached([kv.value for kv in await self._client.agreed(key)])
            except (UnavailableError, EtcdFullError) as error:
                # etcd may have done the transaction. The next try shows it: the head is ours by then.
                if refused.is_news(error.message):
                    log.warning("etcd does not take the log's entries: %s", error.message)
                if isinstance(error, EtcdFullError):
                    began_s = trio.current_time()
                    if self.quota is not None:
                        self.quota.hurry()
                elif is_first and self._committed < last and waited_s >= STUCK_S:
                    self._mastership.end(f"etcd has taken no entry for {STUCK_S:g} s: {error.message}")
                await trio.sleep(RETRY_S)
            except WormError as error:
                self._mastership.end(f"etcd refuses the log's entries: {error.message}")
            else:
                if is_first and self._committed < last:
                    self._mastership.end("another node has become master")
            # It may have overtaken the batch before it: try again when etcd has that one.
            while self._committed < batch.records[0].sequence - 1 and not self._mastership.ended:
                await self._moved.wait()

    def _reached(self, heads: list[bytes]) -> None:
        """etcd has had this head, if any: all batches up to it are committed."""
        while any(batch.head in heads for batch in self._sent):
            self._done(self._sent.pop(0).records)

    def _done(self, batch: list[LogRecord]) -> None:
        self.batch_count += 1
        self._is_crowded = self._waiter_count >= CROWD
        try:
            self._local.append_all(batch)
        except WormError as error:
            # etcd has the entries, and this node will read them from there; it cannot lead without its own
            # copy.
            self._mastership.end(f"its own copy of the log fails: {error.message}")
            self._sent.clear()
        self._committed = self._local.last_sequence
        for record, session in zip(batch, self._sessions, strict=False):
            self._pending_bytes -= len(record.payload)
            self._pending_of[session] -= 1
        del self._pending[: len(batch)], self._sessions[: len(batch)]
        if not self._pending:  # at least once a second, see `settled`
            self._pending_of.clear()
        self._notify()
        for listener in self.listeners:
            listener(batch)

    def _notify(self) -> None:
        self.waiters.look()
        self._moved.set()
        self._moved = trio.Event()
