"""Reservations: how far this mount may make its open files grow without asking the master.

A recall ends all reservations at once, and begins a new *round*. The mount then reports the sizes that it has
accepted; the master keeps space for these. A reservation counts only if the master gave it in the current
round, because a grant and a report may cross in flight.
"""

import logging

import trio

from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.inode_state import InodeState
from wormfs.client.leases.open_inodes import OpenInodes
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import BadHandleError, WormError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, NEW_FILE_RESERVATION_BYTES
from wormfs.rpc import methods
from wormfs.rpc.v1 import metadata_pb2

log = logging.getLogger(__name__)

CLOSES_WAIT_S = 1.0


class Reservations:
    """The quota space that this client has reserved for its open files."""

    def __init__(
        self, session: ClientSession, inodes: OpenInodes, writer: FileWriter, nursery: trio.Nursery
    ) -> None:
        self._session = session
        self._inodes = inodes
        self._writer = writer
        self._nursery = nursery
        self.are_needed = False
        """Whether the cluster may have quotas."""
        self._round = 0
        self._reporting = 0  # reports under way: the master forgets the reservations that they do not list

    def cover(self, state: InodeState, end_bytes: int) -> bool:
        """Whether bytes up to this offset may be taken now. The write lease is held."""
        return not self.are_needed or end_bytes <= state.reserved_bytes or end_bytes <= state.size_bytes

    async def ask(self, state: InodeState, end_bytes: int) -> None:
        """Ask for a reservation. It may be recalled at once, so check `cover` again. Raises QuotaError."""
        if not state.leases.open_count:
            raise BadHandleError.about(state.inode, "was closed during a write")
        request = metadata_pb2.TakeCreditRequest(inode=state.inode, size_bytes=end_bytes)
        request.caller.SetInParent()
        self.adopt(state, (await self._session.query(methods.METADATA_TAKE_CREDIT, request)).message)

    def adopt(self, state: InodeState, reservation: metadata_pb2.Credit) -> None:
        """Take the reservation in a reply, if there is one."""
        if reservation.round == self._round and state.leases.open_count:
            state.reserved_bytes = max(state.reserved_bytes, reservation.size_bytes)
            self._inodes.with_reservation.add(state)
            self.are_needed = reservation.has_quotas

    def made_here(self, state: InodeState, *, has_quota: bool) -> None:
        """A delegated operation has made a file. Its reservation came with the exclusive lease."""
        if not self._reporting:
            state.reserved_bytes = NEW_FILE_RESERVATION_BYTES if has_quota else FILE_SIZE_MAX_BYTES
            self._inodes.with_reservation.add(state)

    # --- reports ------------------------------------------------------------------------------

    def give_up(self) -> metadata_pb2.Unsaved:
        """End all reservations. Returns the report that must reach the master."""
        self._round += 1
        while self._inodes.with_reservation:
            self._inodes.with_reservation.pop().reserved_bytes = 0
        return self._report(self._round)

    def _report(self, new_round: int = 0) -> metadata_pb2.Unsaved:
        report = metadata_pb2.Unsaved(round=new_round)
        for state in self._writer.held():
            size_bytes = max(state.size_bytes, state.taking_bytes)  # a write may have taken only a part
            report.files.add(inode=state.inode, size_bytes=size_bytes, mtime_ns=state.mtime_ns)
        return report

    def connected(self, *, has_quotas: bool) -> None:
        """The session was opened or resumed."""
        if has_quotas and not self.are_needed and self._inodes.states:  # programs wrote on after the report
            self.asked(metadata_pb2.AskUnsaved(recalls=True))
        self.are_needed = has_quotas

    def asked(self, question: metadata_pb2.AskUnsaved) -> None:
        """Answer the master, in the background."""
        self._nursery.start_soon(self._answer, question)

    async def _answer(self, question: metadata_pb2.AskUnsaved) -> None:
        def answer() -> metadata_pb2.TellUnsavedRequest:
            self.are_needed |= question.recalls
            dirty_data = self.give_up() if question.recalls else self._report()
            return metadata_pb2.TellUnsavedRequest(question=question.question, unsaved=dirty_data)

        if question.wants_closes:
            with trio.move_on_after(CLOSES_WAIT_S):
                await self._inodes.reports.wait_closes_told()
        self._reporting += question.recalls
        try:
            await self._session.link.ask_now(methods.METADATA_TELL_UNSAVED, answer)
        except WormError as error:
            self._session.link.give_up_connection()  # the session resumes, with a new report
            log.info("the master does not know which bytes are dirty: %s", error.message)
        finally:
            self._reporting -= question.recalls
