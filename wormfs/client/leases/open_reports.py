"""Reports to the master which files are open here, in the background and in batches.

Under a read lease, a program can open a file for reading before the master knows of it (an *unreported*
open), and under an exclusive lease also for writing. The open is reported only if it lasts, so that its read
lease does not expire, or if the program writes. Closes are reported a moment later. Before the master frees a
removed file, it asks the mounts whether they use the file, so no unreported open loses its file.

Until a close is reported, the master counts the file as open, and its leases are valid. The state of a file
that was appended to, or of a long one that was read again, *lingers* for that long: the next open withdraws
the close, and needs no request.
"""

import logging
from collections.abc import Callable

import trio

from wormfs.client.content.inode_state import InodeState
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import UnavailableError, WormError
from wormfs.rpc import methods
from wormfs.rpc.v1 import metadata_pb2

log = logging.getLogger(__name__)

CLOSE_LINGER_S = 0.05
"""Closes are collected for this time and reported together. Until then the master recalls their leases if
other sessions need the files."""
OPEN_LINGER_S = 0.3
"""An open that lasts this long is reported: its read lease expires a few seconds after the grant."""


class OpenReports:
    """The opens and closes that the master does not know yet.

    Reports are numbered and go out one after the other.
    """

    def __init__(self, session: ClientSession, let_go: Callable[[InodeState], None]) -> None:
        """`let_go` is called for a state that lingers no longer."""
        self._session = session
        self._let_go = let_go
        self._lingering: dict[int, InodeState] = {}  # each is in `_closed`
        self._unreported: dict[int, tuple[InodeState, float]] = {}  # by inode: state, time to report it
        self._closed: list[int] = []
        self._sent = metadata_pb2.CloseFilesRequest()  # the report without a reply yet
        self._number = 0
        self._opening = trio.Event()  # there are unreported opens
        self._due = trio.Event()  # there is something to report
        self._reporting = trio.Event()  # a report is under way
        self._reported = trio.Event()
        self._hurry = trio.Event()

    def continue_from(self, number: int) -> None:
        """Earlier processes of the session have used the numbers up to this one."""
        self._number = number

    def opened(self, state: InodeState) -> None:
        """Note a file that was opened without a request to the master."""
        if self._lingering.pop(state.inode, None) is state:
            self._closed.remove(state.inode)
        else:
            self._note_unreported(state)

    def _note_unreported(self, state: InodeState) -> None:
        state.leases.open_unreported()
        if state.inode not in self._unreported:
            self._unreported[state.inode] = (state, trio.current_time() + OPEN_LINGER_S)
            self._opening.set()

    def closed(self, state: InodeState, *, may_linger: bool) -> None:
        """Note that one open of a file ended. Its state lingers if it may, or else is let go."""
        if state.leases.closed():
            self._closed.append(state.inode)
            self._due.set()
            if may_linger and not state.leases.open_count:
                self._lingering[state.inode] = state
                return
        elif not state.leases.unreported_opens:
            del self._unreported[state.inode]
        self._let_go(state)

    def _end_lingering(self) -> None:
        while self._lingering:
            self._let_go(self._lingering.popitem()[1])

    async def hurry(self) -> None:
        """Report what is due ahead of the caller's next request. A report under way is not awaited."""
        if self._due.is_set():
            self._hurry.set()
            await self._reporting.wait()

    async def before_write(self, state: InodeState) -> None:
        """Wait until the master knows that a file is open: only a close that it learns of ends the lease."""
        leases = state.leases
        while 0 < leases.open_count == leases.unreported_opens or state.inode in self._sent.opened:
            if leases.unreported_opens:
                self._unreported[state.inode] = state, trio.current_time()
                self._due.set()
            await self._session.wait_for_master(self._wait_report)

    def resuming(self) -> None:
        """Drop all reports: the session resumes, and sends a list of all open files."""
        self._end_lingering()
        self._closed.clear()
        del self._sent.inodes[:]
        del self._sent.opened[:]
        for state, _ in self._unreported.values():
            state.leases.opens_listed()
        self._unreported.clear()

    @property
    def idle(self) -> bool:
        """Whether the master knows exactly what is open."""
        return not (self._unreported or self._closed or self._sent.inodes or self._sent.opened)

    async def wait_closes_told(self) -> None:
        """Wait until the master knows of all closes so far."""
        for _ in range(2):  # a report may be under way that lacks some
            if self._closed or self._sent.inodes:
                await self._wait_report()

    async def _wait_report(self) -> None:
        self._hurry.set()
        await self._reported.wait()

    async def run(self) -> None:
        """Report until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_opens)
            while True:
                await self._due.wait()
                with trio.move_on_after(CLOSE_LINGER_S):
                    await self._hurry.wait()
                self._due, self._hurry = trio.Event(), trio.Event()
                self._reporting.set()
                await self._report()
                self._reported.set()
                self._reporting, self._reported = trio.Event(), trio.Event()

    async def _watch_opens(self) -> None:
        while True:
            await self._opening.wait()
            await trio.sleep(OPEN_LINGER_S)
            if not self._unreported:
                self._opening = trio.Event()
            elif min(due_s for _, due_s in self._unreported.values()) <= trio.current_time():
                self._due.set()

    async def _report(self) -> None:
        self._end_lingering()
        now_s = trio.current_time()
        request = self._sent = metadata_pb2.CloseFilesRequest(
            session_id=self._session.session_id, inodes=self._closed, number=self._number + 1
        )
        closed, self._closed = set(self._closed), []
        states = {
            inode: state
            for inode, (state, due_s) in self._unreported.items()
            if due_s <= now_s or inode in closed
        }
        for inode, state in states.items():
            request.opened.extend([inode] * state.leases.opens_listed())
            del self._unreported[inode]
        if not (request.inodes or request.opened):
            return
        self._number += 1
        while request.session_id == self._session.session_id:
            try:
                await self._session.query(methods.METADATA_CLOSE_FILES, request)
                break
            except UnavailableError as error:  # no reply; its number makes it safe to send it again
                log.debug("%d closed files are not reported yet: %s", len(request.inodes), error.message)
            except WormError as error:
                log.warning("%d closed files were not reported: %s", len(request.inodes), error.message)
                break
        self._sent = metadata_pb2.CloseFilesRequest()
        if request.session_id != self._session.session_id:  # the new session's list is older than this
            for inode in request.opened:
                self._note_unreported(states[inode])
            self._closed[:0] = request.inodes
            self._due.set()
        else:
            for state in states.values():
                state.leases.opens_reported(trio.current_time())
