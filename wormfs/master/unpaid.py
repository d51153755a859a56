"""Keeps the shares read-only whose payers have run out of storage credits (docs/hosting/credits.md).

A share becomes read-only in two steps, so that no byte is lost that a mount has taken from a program:

1. The master refuses all that begins a change, and recalls the write leases and exclusive leases.
2. When the mounts have flushed their bytes, it refuses commits, too.

Deleting stays allowed, and so do the changes of modes and flags that must come before it. So do maintenance,
and an administrator's restores and clones.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from wormfs.core.errors import ReadOnlyError
from wormfs.core.shares.membership import share_with
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations import attributes, content, internal, names, objects
from wormfs.metadata.operations.record import Operation
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

RETRY_S = 1.0
_ALLOWED = frozenset(
    {
        names.UNLINK,
        names.UNLINK_IF,
        names.REMOVE_DIR,
        names.REMOVE_DIR_IF,
        attributes.REMOVE_XATTR,
        internal.CLONE_STEP,
        objects.DELETE_OBJECTS,
    }
)
_FLUSHES = frozenset({content.COMMIT_WRITE, content.ALLOCATE_STRIPES})


class UnpaidShares:
    """The shares that are read-only for lack of storage credits.

    Without hosting there are none, and `run` is not needed.
    """

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.reasons: Mapping[int, str] = {}
        """Why each read-only share is so, by its number."""
        self._flushed: set[int] = set()  # those after step 2
        self._worker = NodeWorker("unpaid-shares", "recalls the leases of shares that became read-only", log)

    def set(self, reasons: Mapping[int, str]) -> None:
        """Make these shares read-only, and no others."""
        if reasons != self.reasons:
            self.reasons = reasons
            self._flushed &= reasons.keys()
            self._worker.wake()

    async def run(self, recall_all: Callable[[], Awaitable[None]]) -> None:
        """Take new read-only shares to step 2, until cancelled. `recall_all`: ends the leases of step 1."""

        async def flush() -> None:
            if self.reasons.keys() - self._flushed:
                await recall_all()
                if not self._worker.is_woken:
                    self._flushed = {*self.reasons}

        await self._worker.run(flush, retry_s=RETRY_S)

    def check(self, operation: Operation[Any, Any], request: Any, *, is_answered: bool = False) -> None:
        """Raise ReadOnlyError if a client's request would change a read-only share.

        `is_answered`: it is for a change that a mount has accepted already. Only step 2 refuses it.
        """
        if not self.reasons or not operation.changes(request) or operation in _ALLOWED:
            return
        if operation is attributes.SET_ATTR and not request.HasField("size_bytes"):
            return
        refused = self._flushed if is_answered or operation in _FLUSHES else self.reasons
        inodes = [getattr(request, field) for field in operation.inodes if field not in operation.only_reads]
        for share in self._machine.read(lambda state: [share_with(state, inode) for inode in inodes]):
            # A command from before keeps its reply when the client repeats it.
            if share in refused and not self._machine.remembered(request):
                raise ReadOnlyError(self.reasons[share])
