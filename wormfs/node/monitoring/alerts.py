"""Built-in alerts: one node looks for problems, and has each receiver told once.

This is the node that has run longest among those that reach each other. It need not be the master. It sends
the ledger to the others in each round. A node that has not heard of a longer-running one for some rounds asks
all nodes, and does the work itself if none of them has run longer.
"""

import logging
import sqlite3
from contextlib import suppress

import trio

from wormfs.client.master.search import explain_no_master
from wormfs.core.alert_names import ALERT_NAMES
from wormfs.core.errors import InvalidError, RefusedError, WormError
from wormfs.node.monitoring import conditions
from wormfs.node.monitoring.forecast import sample_of
from wormfs.node.monitoring.ledger import (
    NS,
    RESOLVED_MAX,
    SILENCE_MAX_S,
    Judge,
    by_urgency,
    due,
    merged,
    note_told,
)
from wormfs.node.monitoring.neighbours import Neighbours
from wormfs.node.monitoring.receivers import SEND_S
from wormfs.node.monitoring.shared_ledger import SharedLedger
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1 import monitoring_pb2 as pb
from wormfs.settings.alerts import AlertsConfig
from wormfs.system.clocks import wall_time_ns
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

STATUS_S = 8.0
SILENT_ROUNDS = 3
RETRY_MAX_S = 300.0
SUBJECT_MAX = 255


class Alerts:
    """Evaluates the built-in alerts, and notifies their receivers."""

    def __init__(self, config: AlertsConfig, neighbours: Neighbours, shared: SharedLedger) -> None:
        self._config = config
        self._neighbours = neighbours
        self._shared = shared
        self._judge = Judge(config.after_s)
        self._busy: set[str] = set()  # receivers with a message under way, or in the pause after a failure
        self._failures: dict[str, int] = {}  # in a row, by receiver
        self._worker = NodeWorker(
            "alerts",
            "checks and sends alerts",
            log,
            level=logging.WARNING,
            errors=(WormError, sqlite3.Error),
            failing="alerts are not checked",
        )

    async def run(self) -> None:
        """Do a round in each interval, until cancelled."""
        await self._worker.run(
            self._take_turn, lambda: self._config.interval_s, backoff_max_s=self._config.interval_s
        )

    def configure(self, config: AlertsConfig) -> None:
        """Use other settings from now on."""
        before, self._config = self._config, config
        if config.after_s != before.after_s:
            self._judge = Judge(config.after_s)
        if config.interval_s < before.interval_s:
            self._worker.wake()

    async def _take_turn(self) -> None:
        if trio.current_time() - self._shared.senior_heard_s > SILENT_ROUNDS * self._config.interval_s:
            await self._round()
        else:
            self._judge = Judge(self._config.after_s)

    async def _round(self) -> None:
        shared, config = self._shared, self._config
        status = await self._status()
        # After the wait for the status: another node may have done the work while this one was stopped.
        nodes = await shared.exchange()
        if any(map(shared.is_senior, nodes)):
            return
        now_ns, ledger = wall_time_ns(), shared.ledger
        seen = [*conditions.of_nodes(nodes, now_ns / NS)]
        if isinstance(status, str):
            seen.append(conditions.no_master(status))
        else:
            seen += conditions.of_status(status, config, now_ns / NS)
            ledger.space.extend(sample_of(status, now_ns // NS))
        is_whole = not isinstance(status, str)
        changed = self._judge.judge(
            ledger, seen, is_whole=is_whole, clock_s=trio.current_time(), now_ns=now_ns
        )
        for alert in changed:
            log.info("alert %s %s: %s", alert.name, "has ended" if alert.ended_ns else "fires", alert.text)
        is_new = ledger.checked_by != self._neighbours.own
        ledger.checked_by, ledger.checked_ns = self._neighbours.own, now_ns
        ledger = shared.ledger = merged(pb.Ledger(), ledger, now_ns)  # drops what is old
        for receiver in ledger.receivers:
            alerts = due(ledger, receiver.id, repeat_s=config.repeat_s, muted=config.mute, now_ns=now_ns)
            if alerts and receiver.id not in self._busy:
                self._busy.add(receiver.id)
                self._neighbours.nursery.start_soon(self._tell, receiver, self._message(receiver, alerts))
        if changed or is_new:
            await shared.exchange()

    async def _status(self) -> cluster_pb2.StatusReply | str:
        """The master's status, or why there is none. Raises RefusedError on a node that was revoked."""
        call, own = self._neighbours.call, self._neighbours.own
        try:
            return await call(own, m.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest(), STATUS_S)
        except WormError as error:
            if isinstance(error, RefusedError) and error.is_revoked:
                raise  # the cluster may be well, and its alerts are no longer this node's job
            why = error.message
        members = cluster_pb2.LogMembersReply()
        with suppress(WormError):  # only nodes with etcd know its members
            members = await call(own, m.CLUSTER_GET_LOG_MEMBERS, cluster_pb2.GetLogMembersRequest(), STATUS_S)
        if sum(member.answers for member in members.members) < members.needed:
            why = explain_no_master(None, members, {}).message
        return f"{own} reaches no metadata master, so files cannot be used: {why.removeprefix('No master: ')}"

    def _message(self, receiver: pb.Receiver, alerts: list[pb.Alert]) -> pb.DeliverRequest:
        name = self._shared.ledger.cluster_name or f"of {self._neighbours.own}"
        return pb.DeliverRequest(receiver=receiver.id, cluster_name=name, alerts=alerts)

    async def _tell(self, receiver: pb.Receiver, message: pb.DeliverRequest) -> None:
        """Try once. After a failure a later round tries again, through the next node with this receiver."""
        try:
            problem = await self._send(receiver, message)
            if not problem:
                note_told(self._shared.ledger, receiver.id, message.alerts, wall_time_ns())
            await self._shared.exchange()
            if problem:
                log.warning("an alert did not reach %s %s: %s", receiver.kind, receiver.target, problem)
                turns = min(self._failures[receiver.id] // len(receiver.nodes), 12)  # of all its nodes
                await trio.sleep(min(RETRY_MAX_S, self._config.interval_s * (2**turns - 1)))
        except Exception:  # files are served on
            log.exception("an alert was not sent: a bug in WormFS")
        finally:
            self._busy.discard(receiver.id)

    async def _send(self, receiver: pb.Receiver, message: pb.DeliverRequest) -> str:
        """Have one node send a message, and note the result. Returns why it failed; empty if it did not."""
        failures = self._failures.get(receiver.id, 0)
        nodes = sorted(receiver.nodes, key=lambda node: node != self._neighbours.own)
        node, problem = nodes[failures % len(nodes)], ""
        try:
            await self._neighbours.call(node, m.MONITORING_DELIVER, message, SEND_S + 2)
        except WormError as error:
            problem = f"from {node}: {error.message}"
        self._failures[receiver.id] = failures + 1 if problem else 0
        for each in (receiver, *self._shared.ledger.receivers):
            if each.id == receiver.id:
                each.tried_ns, each.problem = wall_time_ns(), problem
        return problem

    async def test(self, who: str) -> pb.TestAlertReply:
        """Send a test to every receiver. `who` asked for it."""
        await self._shared.exchange()
        text = f"{who} asked for this test; nothing is wrong"
        alert = pb.Alert(name="Test", severity="info", text=text, since_ns=wall_time_ns())
        reply = pb.TestAlertReply(receivers=self._shared.ledger.receivers)
        async with trio.open_nursery() as nursery:
            for receiver in reply.receivers:
                nursery.start_soon(self._send, receiver, self._message(receiver, [alert]))
        await self._shared.exchange()
        return reply

    async def silence(self, request: pb.SilenceAlertRequest, who: str) -> pb.Silence:
        """Send no messages about an alert for some time. Raises InvalidError."""
        if request.name not in ALERT_NAMES:
            raise InvalidError(
                f"there is no alert {request.name[:40]!r}: `wormfs alerts` shows those that fire"
            )
        if request.for_s > SILENCE_MAX_S or len(request.subject) > SUBJECT_MAX:
            raise InvalidError(
                f"a silence lasts 30 days at most, and its subject has {SUBJECT_MAX} characters at most"
            )
        await self._shared.exchange()
        ledger, now_ns = self._shared.ledger, wall_time_ns()
        made = pb.Silence(name=request.name, subject=request.subject, by=who)
        # It must replace an earlier one, also if that came from a node whose clock is ahead.
        made.set_ns = max([now_ns, *(each.set_ns + 1 for each in ledger.silences)])
        made.until_ns = now_ns + request.for_s * NS if request.for_s else 0
        self._shared.ledger = merged(pb.Ledger(silences=[made]), ledger, now_ns)
        await self._shared.flush()
        return made

    async def listed(self) -> pb.AlertsReply:
        """The alerts and the receivers, from this node's copy of the ledger."""
        if not self._shared.is_exchanged:
            await self._shared.exchange()
        ledger = self._shared.ledger
        alerts = [entry.alert for entry in ledger.entries]
        return pb.AlertsReply(
            firing=by_urgency(alert for alert in alerts if not alert.ended_ns),
            resolved=[alert for alert in alerts if alert.ended_ns][:RESOLVED_MAX],
            receivers=ledger.receivers,
            checked_by=ledger.checked_by,
            checked_ns=ledger.checked_ns,
            silences=[each for each in ledger.silences if wall_time_ns() < each.until_ns],
        )
