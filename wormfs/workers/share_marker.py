"""Marks the inodes of new shares, page by page, while the filesystem goes on (core/shares/membership.py)."""

import logging
from contextlib import suppress

import trio

from wormfs.core.errors import NotMasterError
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
        self._wanted = trio.Event()
        self.problem = ""
        """Why it cannot go on now; one line."""

    def begin(self) -> None:
        """There is a new share."""
        self._wanted.set()

    async def run(self) -> None:
        """Mark what is left, then wait for the next share, until cancelled."""
        worker = Worker("share-marker", "marks the files of new shares", log, level=logging.WARNING)
        await self._master.wait_kept_entries()
        with suppress(NotMasterError):
            while True:
                self._wanted = trio.Event()
                with worker.round():
                    await self._mark_all()
                if worker.failures_in_a_row:
                    self.problem = worker.last_error
                    await trio.sleep(RETRY_S)
                else:
                    await self._wanted.wait()

    async def _mark_all(self) -> None:
        while True:
            began_s = trio.current_time()
            if not self._machine.change(lambda state: decide_mark_page(state, PAGE)).events:
                return
            self.problem = ""
            await trio.sleep(trio.current_time() - began_s)  # users get half of the time
