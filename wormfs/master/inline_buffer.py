"""Inline data as a write buffer: which files have some that can leave, and the bound on it.

The list is in the master's memory. The compactor empties it, and takes out the files whose inline
data cannot leave, so these hold nobody back. The inline data of earlier masters does not count either: the
compactor finds it by a scan.

A writer is held back after its change is made, by a late reply. So the bound refuses nothing, and changes no
order of requests.
"""

import threading
from collections.abc import Callable
from math import inf
from typing import Any, NamedTuple

import trio

from wormfs.core.features import Feature
from wormfs.core.leases.table import LeaseTable
from wormfs.core.limits import INLINE_BUFFER_DEFAULT_BYTES
from wormfs.core.model.records import Inode
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.state import StateView
from wormfs.metadata.operations import content, delegated
from wormfs.metadata.operations.record import Operation
from wormfs.rpc.registry import DataBuffer, RequestContext

FILE_WEIGHT_BYTES = 256
"""Each listed file counts as so much more. So files that are too short to leave do not pile up here."""
FILES_MAX = 250_000
"""While nothing can be drained, further files are left to a later scan."""
DRAIN_SHARE = 4
"""The drain begins at the bound divided by this, and ends at half of that."""
HELD_MIN_BYTES = 512
"""Shorter requests are never held back: the drain outruns them."""
HOLD_MAX_S = 1.0
"""The longest delay of one reply. It is well below the time for which the master waits for a mount's pack."""
STALLED_S = 10.0
"""A drain that has moved nothing for so long holds nobody back."""
_POLL_S = 0.01


class _Listed(NamedTuple):
    since_s: float
    length_bytes: int


class InlineBuffer:
    """The files whose inline data waits for the drain, the oldest first."""

    def __init__(self, leases: LeaseTable) -> None:
        self._leases = leases
        self._thread = threading.get_ident()
        self.bound_bytes = INLINE_BUFFER_DEFAULT_BYTES
        self.waiting_bytes = 0
        self.held_s = 0.0
        """The sum of all delays of replies."""
        self.has_overflowed = False
        self.on_pressure: Callable[[], None] = lambda: None
        self._files: dict[int, _Listed] = {}
        self._added_bytes = 0  # ever
        self._adding: set[int] = set()  # sessions whose delegated commands have filled the buffer
        self._drains_until_s = -inf

    @property
    def start_bytes(self) -> int:
        """With so much waiting, the drain does not wait until the bytes are old."""
        return self.bound_bytes // DRAIN_SHARE

    @property
    def is_pressed(self) -> bool:
        """Whether `start_bytes` is reached."""
        return self.waiting_bytes >= self.start_bytes

    @property
    def is_half_full(self) -> bool:
        """Whether the drain must take no rests."""
        return 2 * self.waiting_bytes >= self.bound_bytes

    @property
    def is_full(self) -> bool:
        """Whether the bound is reached."""
        return self.waiting_bytes >= self.bound_bytes

    def takes_saves(self, state: StateView, row: Inode, policy: int) -> bool:
        """Whether clients may save whole files here: this file, or the new ones in this directory.

        Only if the drain will take them, and it is neither behind nor turned off. Not with dedup, which
        shares no short file once it is in a pack.
        """
        return (
            not self.is_full
            and state.features.has(Feature.RELOCATION)
            and state.policies.all[policy].m > 0
            and settings_for(state, row).dedup == OFF
        )

    def note(self, inode: int, added_bytes: int) -> None:
        """A file has more inline data, or less. If all of it is replaced, the file counts as new."""
        if threading.get_ident() != self._thread:  # a helper applies entries again, which were counted
            return
        listed = self._files.get(inode)
        if added_bytes > 0:
            self._added_bytes += added_bytes
        if listed is None:
            if added_bytes > 0:
                self._add(inode, added_bytes)
        elif listed.length_bytes + added_bytes <= 0:
            self.forget(inode)
        else:
            self._files[inode] = _Listed(listed.since_s, listed.length_bytes + added_bytes)
            self._count(added_bytes)

    def _add(self, inode: int, length_bytes: int) -> None:
        if len(self._files) >= FILES_MAX:
            self.has_overflowed = True
        else:
            self._files[inode] = _Listed(trio.current_time(), length_bytes)
            self._count(length_bytes + FILE_WEIGHT_BYTES)

    def bytes_of(self, inode: int) -> int:
        """How much of a file's inline data counts."""
        return self._files[inode].length_bytes if inode in self._files else 0

    def _count(self, added_bytes: int) -> None:
        self.waiting_bytes += added_bytes
        if self.waiting_bytes - added_bytes < self.start_bytes <= self.waiting_bytes:
            self.on_pressure()

    def forget(self, inode: int) -> None:
        """A file does not count until it gets more inline data."""
        if (listed := self._files.pop(inode, None)) is not None:
            self.waiting_bytes -= listed.length_bytes + FILE_WEIGHT_BYTES

    def clear(self) -> None:
        """Forget all files."""
        self._files, self.waiting_bytes = {}, 0

    def due(self, cold_s: float) -> list[int]:
        """The files listed up to this time; under pressure also the oldest of the others."""
        excess_bytes = self.waiting_bytes - self.start_bytes // 2 if self.is_pressed else 0
        found = [inode for inode, listed in self._files.items() if listed.since_s <= cold_s]
        excess_bytes -= sum([self._files[inode].length_bytes + FILE_WEIGHT_BYTES for inode in found])
        for inode, listed in self._files.items():
            if excess_bytes <= 0:
                break
            if listed.since_s > cold_s:
                found.append(inode)
                excess_bytes -= listed.length_bytes + FILE_WEIGHT_BYTES
        return found

    # --- holding writers back -----------------------------------------------------------------

    def note_drain(self, *, works: bool) -> None:
        """The drain has begun or made progress; or it has failed, and waiting for it would not help."""
        self._drains_until_s = trio.current_time() + STALLED_S if works else -inf

    def bounded(self, operation: Operation[Any, Any], handler: Any) -> Any:
        """The handler, with late replies at the bound if the operation can bring inline data."""
        is_commit = operation is content.COMMIT_WRITE

        async def ordinary(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            added_bytes = self._added_bytes
            reply = await handler(context, request, data)
            has_filled = self.is_full and self._added_bytes > added_bytes
            if has_filled and request.ByteSize() >= HELD_MIN_BYTES and (not is_commit or request.extents):
                await self._hold(request.caller.session_id)
            return reply

        async def of_mount(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            """A mount with too many unconfirmed commands makes its programs wait."""
            session, added_bytes = request.session_id, self._added_bytes
            reply = await handler(context, request, data)
            if not self.is_full:
                self._adding.clear()
            elif self._added_bytes > added_bytes:
                self._adding.add(session)
            if session in self._adding and operation is delegated.CONFIRM_DELEGATED:
                self._adding.remove(session)
                await self._hold(session)
            return reply

        if operation.has_delegated_commands:
            return of_mount
        return ordinary if operation.grows or operation is content.COMMIT_SYNCS else handler

    async def _hold(self, session: int) -> None:
        began_s = now_s = trio.current_time()
        while self.is_full and now_s < min(began_s + HOLD_MAX_S, self._drains_until_s):
            leases = self._leases.sessions.get(session)
            if leases is not None and leases.recalls:  # others wait for this session's flush
                break
            await trio.sleep(_POLL_S)
            self.held_s += trio.current_time() - now_s
            now_s = trio.current_time()
