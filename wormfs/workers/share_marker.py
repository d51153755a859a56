"""Marks the inodes of new shares, page by page, while the filesystem goes on (core/shares/membership.py)."""

import logging

from wormfs.core.shares.membership import decide_mark_page
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.system.worker import Worker

PAGE = 200
"""Entries marked at once. Other requests wait for 3 ms then, and sometimes for 30."""
RETRY_S = 5.0
log = logging.getLogger(__name__)


class ShareMarker:
    """Marks one share after the other. A change of master does not matter: the state knows what is left."""

    def __init__(self, machine: Machine, master: MasterService) -> None:
        self._machine = machine
        self._master = master
        self._worker = Worker("share-marker", "marks the files of new shares", log, level=logging.WARNING)

    @property
    def problem(self) -> str:
        """Why it cannot go on now; one line."""
        return self._worker.problem

    def begin(self) -> None:
        """There is a new share."""
        self._worker.wake()

    async def run(self) -> None:
        """Mark what is left, then wait for the next share, until cancelled."""
        await self._master.wait_kept_entries()
        await self._worker.run(self._mark_page, retry_s=RETRY_S, share=0.5, at_once=True)

    def _mark_page(self) -> None:
        if self._machine.change(lambda state: decide_mark_page(state, PAGE)).events:
            self._worker.wake()
