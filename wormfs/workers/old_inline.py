"""Gives checksums to the inline data of earlier releases, once the copies of the metadata agree.

The master logs the checksums of its own rows. A replica with other bytes notices that when it applies the
entry, and is rebuilt. So the master goes on only if most replicas have the same state as it has.
"""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from wormfs.core.errors import UnavailableError
from wormfs.core.events import InlineChecksumsAdded
from wormfs.core.state import Decision
from wormfs.master.pacer import Pacer
from wormfs.master.service import MasterService
from wormfs.metadata.inline_checks import TABLES, StateDamageError
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.old_inline import START, Place
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.state_copy import inline_data_matches_log
from wormfs.system.worker import Worker

LOOK_S = 5.0
RETRY_S = 60.0
PAGE = 64
log = logging.getLogger(__name__)


class OldInline:
    """The worker. A new master begins anew, and logs only what is still missing."""

    def __init__(
        self, machine: Machine, master: MasterService, digests: Callable[[], Awaitable[Sequence[str]]]
    ) -> None:
        """`digests`: of all replicas at one log entry, the master's first; empty for one that is away."""
        self._machine = machine
        self._master = master
        self._digests = digests

    async def run(self) -> None:
        """Work until cancelled or no longer master."""
        purpose = "adds checksums to the inline data of earlier releases"
        worker = Worker("inline-checksums", purpose, log, level=logging.WARNING)
        await worker.run(self.look, LOOK_S, RETRY_S, share=0.1)

    async def look(self) -> None:
        """Add all missing checksums. Raises UnavailableError while the copies do not agree."""
        machine = self._machine
        if not machine.keeper.identity.old_inline.are_left:
            return
        await self._master.admit()
        agreed, pacer = machine.keeper.state, Pacer(machine)
        if not await self._is_own_state_right():
            machine.keeper.rebuild_state(StateDamageError("it differs from the other copies of the metadata"))
            return
        for table in TABLES:  # in this order, because rows move from the first to the second
            after: Place | None = START
            while after is not None:
                after = machine.read(partial(self._add_page, agreed=agreed, table=table, after=after))
                await machine.log.confirm()
                await pacer.rest_if_due()
        machine.change(lambda _: Decision((InlineChecksumsAdded((), is_last=True),)))
        log.info("all inline data has checksums now")

    def _add_page(self, state: SqliteState, agreed: SqliteState, table: str, after: Place) -> Place | None:
        if state is not agreed:
            raise UnavailableError("the state was rebuilt, and must be compared again")
        checksums, last = state.old_inline.page(table, after, PAGE)
        if checksums:
            self._machine.change(lambda _: Decision((InlineChecksumsAdded(tuple(checksums), is_last=False),)))
        return last

    async def _is_own_state_right(self) -> bool:
        digests = await self._digests()
        if len(digests) == 1:
            return await inline_data_matches_log(self._machine.keeper)
        ((common, count),) = Counter(digests).most_common(1)
        if not (common and digests[0]) or 2 * count <= len(digests):
            raise UnavailableError("no majority of the replicas agrees: see `wormfs metadata verify`")
        return common == digests[0]
