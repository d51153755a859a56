"""Describes the master's sessions to people."""

from collections import Counter

import trio

from wormfs.core.leases import hard_sessions
from wormfs.core.leases.table import SessionLeases
from wormfs.master.admission import Notes, SessionAdmission
from wormfs.master.locks import LockService
from wormfs.rpc.v1 import clients_pb2 as pb


def kind_of(label: str) -> str:
    """As ClientInfo.kind. Clients of every release give their label one of these forms."""
    _, pid, place = [*label.split(":", 2), "", ""][:3]
    return "server" if not pid.isdigit() else "library" if place == "python" else "mount"


class ClientList:
    """Reads the tables of one mastership, and changes nothing."""

    def __init__(self, admission: SessionAdmission, locks: LockService) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._locks = locks

    def share_names(self) -> dict[int, str]:
        """By number."""
        return self._machine.read(
            lambda state: {each.number: each.name for each in state.shares.all.values()}
        )

    def all(self) -> list[pb.ClientInfo]:
        """All sessions, by id. Those that the master's workers have in the log are no clients."""
        table, shares = self._locks.table, self.share_names()
        blocked = Counter(
            session for waiter in table.all_waiters() for session in table.blockers(waiter) - {waiter.session}
        )
        found = []
        for row in self._machine.sessions.all():
            if (held := self._leases.sessions.get(row.session_id)) is None:
                continue
            notes = self._admission.notes.get(row.session_id) or Notes()
            name = notes.label or hard_sessions.marked(row.label, "").removesuffix(hard_sessions.LOST_LOCKS)
            info = pb.ClientInfo(
                id=row.session_id,
                name=name,
                kind=kind_of(name),
                identity=row.identity,
                address=notes.host,
                share=shares.get(notes.share, ""),
                state=self._state(held),
                hard=bool(held.keep_s),
                open_files=len(held.opens),
                written_files=len(held.writes),
                blocked_locks=blocked[row.session_id],
                recall_wait_s=self._recall_wait_s(held),
            )
            found.append(info)
        return found

    def _state(self, held: SessionLeases) -> str:
        if held.is_evicted:
            return "evicting"
        return "active" if held.resumed and held.number not in self._leases.expired_sessions else "silent"

    def _recall_wait_s(self, held: SessionLeases) -> float:
        sent_s = [recall.limit_s - self._leases.recall_limit_s for recall in held.recalls.values()]
        return max(0.0, trio.current_time() - min(sent_s)) if sent_s else 0.0
