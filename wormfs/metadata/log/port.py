"""The port of the metadata log: what an engine (embedded, etcd) offers the machine."""

from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from wormfs.rpc.deferred import Waiters

MAINTENANCE = -1
"""Stands for a session in `append`: the entry is maintenance, see core.leases.ordering."""


class LogRecord(NamedTuple):
    """One entry as the log keeps it: a serialized LogEntry under its sequence number."""

    sequence: int
    payload: bytes


class EventLog(Protocol):
    """A log of entries numbered without gaps, appended to by one master at a time."""

    @property
    def last_sequence(self) -> int:
        """The last entry's sequence number; 0 before the first."""

    @property
    def durable_sequence(self) -> int:
        """Entries up to this one survive a power loss."""

    @property
    def settled_sequence(self) -> int:
        """Entries up to this one are not taken back by a crash of this process."""

    @property
    def waiters(self) -> Waiters | None:
        """They are released when `wait_durable` and `confirm` would return. None: a task must call these."""

    def append(self, sequence: int, payload: bytes, session: int = 0) -> None:
        """Append the next entry. Replies that show it wait for `confirm`.

        `session`: the session whose numbered operation made the entry; MAINTENANCE for an entry that any
        session may keep; else 0. Raises NoSpaceError, TooLargeError or UnavailableError; then nothing is
        appended.
        """

    def read(self, after: int) -> Iterator[LogRecord]:
        """Entries behind `after`, in order. DataLossError when they are trimmed or damaged."""

    def watch(self, after: int) -> AsyncGenerator[LogRecord]:
        """Entries behind `after` for ever, as they come."""

    def trim(self, through: int) -> None:
        """Let the log drop entries up to `through`: the checkpoints of all copies have them."""

    async def wait_durable(self, sequence: int) -> None:
        """Return when entries up to `sequence` survive a power loss. UnavailableError: no copy is left."""

    async def admit(self) -> None:
        """Wait until commands may be decided."""

    def hurry(self) -> None:
        """Begin to settle the entries so far, although nobody waits for them."""

    async def confirm(self, *, hurry: bool = True) -> None:
        """Return when a crash of this process can take back no entry appended so far.

        `hurry`: do not wait for more entries that could be sent together with them.
        Raises NotMasterError when this log's node is no longer master.
        """

    def replies_speculatively(self, session: int, *, with_maintenance: bool = True) -> bool:
        """True if a reply may show the current state to this session, which keeps the `unsettled` entries.

        `with_maintenance=False`: all of these must be its own operations.
        """

    def answers_with_others(self, kept: int) -> bool:
        """As `replies_speculatively`, for a session that also keeps others' entries, up to `kept`."""

    def unsettled(self, after: int) -> Sequence[LogRecord]:
        """Entries behind `after` that a crash of this process may take back, in order."""

    def settled(self) -> AbstractAsyncContextManager[None]:
        """Wait until no appended entry can be taken back. `admit` waits until the body ends."""
