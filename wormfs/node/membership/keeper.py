"""The master's side of membership: it keeps etcd at 3 or 5 members, and tells every node where they are.

It also moves the metadata of a growing cluster to etcd. The members are prepared while the log is still on
this server, so that a closed port or a full disk on another server costs nothing but the move.
"""

import logging
import secrets
from collections.abc import Callable, Collection, Sequence
from dataclasses import asdict, replace
from math import inf
from typing import NamedTuple

import trio

from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.features import Feature
from wormfs.core.maintenance import in_maintenance
from wormfs.core.model.jobs import leaving_nodes
from wormfs.core.placement.members import LEAST, MemberCandidate, Seat, choose, next_step
from wormfs.core.placement.topology import Topology
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.member import changes
from wormfs.etcd.member.changes import MemberState
from wormfs.etcd.member.replacement import may_be_replacing
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.node.membership.identities import NodeIdentities
from wormfs.node.membership.service import CALL_S, ROUND_S
from wormfs.node.membership.state import MembershipState
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1 import servers_pb2 as pb
from wormfs.security.credentials import own
from wormfs.settings.membership import Member, MetadataAt
from wormfs.settings.node import host_of
from wormfs.system.worker import Worker

BUSY_S = 0.5
STALLED_S = 60.0
"""After this time a new member that does not work is given up, and so is a move that cannot go on."""
AGAIN_S = 600.0
"""Its server is not tried again for this long, unless it is restarted."""
_RESTART_S = 60.0
_CHECK_S = 4 * CALL_S
"""A reply waits so long for a round. `wormfs join` waits longer than that for the reply."""
_LOOKING = "the master looks at the servers"
_MOVING = "etcd's members take their new addresses"
log = logging.getLogger(__name__)


class _Failure(NamedTuple):
    """A node's member was given up."""

    at_s: float
    start: int  # of the node, as in its report
    why: str


class MemberKeeper:
    """Of one mastership. `lost_after_s`: a member whose server is offline for so long gets a successor.

    `replicas`: the nodes that are known to have one, whether they are online or not.
    """

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        links: NodeLinks,
        state: MembershipState,
        *,
        lost_after_s: Callable[[], float],
        replicas: Callable[[], Collection[str]],
    ) -> None:
        self._machine, self._nodes, self._links, self._state = machine, nodes, links, state
        self._lost_after_s, self._replicas = lost_after_s, replicas
        self._members = list(state.now.members)
        self._generation = state.now.generation
        self._in_etcd = state.config.metadata.engine == "etcd"
        self._reports: dict[str, pb.ServerReport] = {}  # of the nodes that answered in this round
        self._heard: set[int] = set()  # the nodes that have answered this master at all
        self._since_s: dict[tuple[str, str], float] = {}  # since when something holds, by what and of whom
        self._failed: dict[str, _Failure] = {}  # by node
        self._turn = ("", -inf)  # the node that may restart as a replica, and until when
        self._worker = Worker("members", "keeps etcd at 3 or 5 members", log, progress=lambda: self.activity)
        self._doing = ""  # as of the last round
        # The nodes that may not have finished their move to a new address.
        self._moving = {each.server for each in self._members if state.now.former_endpoints}
        self._seen_version = 0
        self._waiters: set[trio.Event] = set()  # for a whole round that succeeds
        nodes.listen(self._worker.wake, by_host=lambda: None)

    def reply(self) -> pb.LayoutReply:
        """The layout, and what is changing."""
        is_stale = self._seen_version != self._stamp() and own() is not None
        if is_stale:
            self._worker.wake()
        activity = self.activity or (_LOOKING if is_stale else "")
        return pb.LayoutReply(layout=self._layout(), activity=activity, problem=self.problem)

    async def fresh_reply(self) -> pb.LayoutReply:
        """As `reply`, but a new round checks a problem first: the map does not show a quick restart."""
        if not self.problem or self.activity:
            return self.reply()
        self._waiters.add(checked := trio.Event())
        self._worker.wake()
        try:
            with trio.move_on_after(_CHECK_S):
                await checked.wait()
        finally:
            self._waiters.remove(checked)
        reply = self.reply()
        if not checked.is_set():
            reply.activity = reply.activity or _LOOKING
        return reply

    @property
    def activity(self) -> str:
        """What is being changed or waited for; empty if nothing is. A move cannot end without all members."""
        if self._doing or not self._moving:
            return self._doing
        servers = {each.server for each in self._members if each.server}
        online = {each.name for each in self._nodes.trusted() if each.online}
        return _MOVING if servers <= online and servers & self._moving else ""

    @property
    def problem(self) -> str:
        """Why a server got no member, although it should have one; empty if none is lacking."""
        failures = (f"{name} got no etcd member: {each.why}" for name, each in self._failed.items())
        return next(failures, "") if sum(each.votes for each in self._members) < LEAST else ""

    def is_held_back(self) -> bool:
        """Whether the metadata would move to etcd if this server's configuration allowed it."""
        others = sum(each.is_automatic for each in self._reports.values())
        return not self._in_etcd and not self._state.given.metadata.automatic and others >= LEAST - 1

    def has_member(self, name: str) -> bool:
        """Whether a node runs a member, or may: the last round may have been before a change."""
        return self._seen_version != self._stamp() or any(each.server == name for each in self._members)

    def keeps_only_chunks(self, name: str) -> bool:
        """Whether a node says that it has no replica, and it runs no member that would give it one."""
        if (report := self._reports.get(name)) is None or not report.is_automatic or report.has_replica:
            return False
        return all(each.server != name for each in self._members)

    def node_at(self, endpoint: str) -> str:
        """The name of the node that runs the member with this address; empty if it is not known."""
        return next((each.server for each in self._members if each.endpoint == endpoint), "")

    async def dismiss(self, node: cluster_pb2.NodeInfo) -> None:
        """Tell a node that it was removed. Raises WormError."""
        report = self._report()
        report.leave = True
        await self._machine.log.confirm()
        await self._links.of_node(node.number).call(m.SERVERS_EXCHANGE, report, timeout_s=CALL_S)

    async def run(self) -> None:
        """Work until cancelled, or until this node is no longer master."""
        self._state.is_master = True
        try:
            await self._worker.run(
                self._round, lambda: BUSY_S if self.activity else ROUND_S, BUSY_S, rest_s=BUSY_S, at_once=True
            )
        finally:
            self._state.is_master = False

    def _stamp(self) -> int:
        nodes = self._nodes.trusted()
        leaving, access = leaving_nodes(self._machine.jobs()), self._machine.cluster.access
        return hash((*((node.name, node.online) for node in nodes), leaving, access.version))

    def _layout(self) -> pb.Layout:
        members = [pb.LayoutMember(**asdict(each)) for each in self._members]
        return pb.Layout(in_etcd=self._in_etcd, members=members, generation=self._generation)

    def _report(self) -> pb.ServerReport:
        report = self._state.report()
        report.is_master = True
        report.layout.CopyFrom(self._layout())
        report.addresses[1:] = [each.addresses[-1] for each in self._nodes.trusted() if not each.master]
        return report

    # --- a round ------------------------------------------------------------------------------

    async def _round(self) -> None:
        if own() is None:  # an open cluster has no `wormfs join`
            self._seen_version = self._stamp()
            return
        stamp, waiters = self._stamp(), list(self._waiters)
        # Members before reports: one that has started had its data before, so a later report shows a loss.
        try:
            states = await self._member_states()
        except UnavailableError:
            states = None
        await self._tell_all(states)
        if self._machine.cluster.has(Feature.MEMBERSHIP):
            before = list(self._members)
            self._doing = await self._step(states) or self._awaited_report()
            if self._members != before:
                await self._tell_all(None)
        self._seen_version = stamp
        for each in waiters:
            each.set()

    async def _member_states(self) -> list[MemberState]:
        """Empty if there are no members, or only external ones."""
        etcd = self._state.etcd
        is_managed = etcd is not None and (etcd.managed or any(self._members))
        if etcd is None or not (is_managed or any(each.has_member_data for each in self._reports.values())):
            return []
        return await changes.member_states(etcd)

    async def _tell_all(self, states: Sequence[MemberState] | None) -> None:
        if states:
            self._members = [self._member_of(state) for state in states]
        await self._machine.log.confirm()
        report, turn, reports = self._report(), self._next_replica(states or ()), {}

        async def tell(node: cluster_pb2.NodeInfo) -> None:
            own_copy = pb.ServerReport(begin_replica=node.name == turn)
            own_copy.MergeFrom(report)
            try:
                peer = self._links.of_node(node.number)
                reports[node.name] = (await peer.call(m.SERVERS_EXCHANGE, own_copy, timeout_s=CALL_S)).message
            except UnavailableError:
                if node.name in self._failed:  # it may be restarting, and then it gets another try
                    self._heard.discard(node.number)
                return
            except WormError as error:
                log.debug("%s has an older program: %s", node.name, error.message)
            self._heard.add(node.number)

        async with trio.open_nursery() as nursery:
            for node in self._nodes.trusted():
                if node.online:
                    nursery.start_soon(tell, node)
        self._reports = reports
        self._moving -= reports.keys()
        self._moving |= {name for name, each in reports.items() if each.is_moving and each.has_member_data}
        if states:
            self._members = [self._member_of(state) for state in states]

    def _member_of(self, state: MemberState) -> Member:
        """Its node is the one that claims it, else the one that did, else the one at its address."""
        endpoint, has_started = state.endpoint, bool(state.member.name)
        claims = [each for each in self._reports.values() if each.endpoint == endpoint]
        moved = [
            each for each in self._reports.values() if each.is_moving and endpoint in each.former_endpoints
        ]
        for claim in sorted([*claims, *moved], key=lambda each: not each.has_member_data):
            if claim in claims or claim.has_member_data:
                return Member(claim.name, claim.endpoint, has_started, state.votes, claim.is_automatic)
        for before in self._members:
            if before.endpoint == endpoint and before.server:
                return replace(before, has_started=has_started, votes=state.votes)
        beside = [
            each.name for each in self._nodes.trusted() if host_of(each.addresses[-1]) == host_of(endpoint)
        ]
        return Member(beside[0] if len(beside) == 1 else "", endpoint, has_started, state.votes, False)

    def _healthy_voters(self, states: Sequence[MemberState]) -> list[Member]:
        return [self._member_of(each) for each in states if each.votes and not each.problem]

    def _without_replica(self, states: Sequence[MemberState]) -> list[str]:
        """The nodes whose member has a vote, and that have no replica yet."""
        ready = self._healthy_voters(states)
        reports = [self._reports[each.server] for each in ready if each.server in self._reports]
        return [each.name for each in reports if each.is_automatic and not each.has_replica]

    def _next_replica(self, states: Sequence[MemberState]) -> str:
        """One node at a time, because it restarts for that."""
        name, until_s = self._turn
        is_back = name in self._reports and self._reports[name].has_replica
        if self._in_etcd and (is_back or trio.current_time() > until_s):
            name = next(iter(self._without_replica(states)), "")
            self._turn = name, trio.current_time() + _RESTART_S if name else -inf
        return name

    def _held_s(self, what: str, name: str, *, holds: bool) -> float:
        """For how long something has been so, as far as this master has seen."""
        if not holds:
            self._since_s.pop((what, name), None)
            return 0.0
        return trio.current_time() - self._since_s.setdefault((what, name), trio.current_time())

    # --- the next step ------------------------------------------------------------------------

    async def _step(self, states: list[MemberState] | None) -> str:
        """Change one thing. Returns what is under way."""
        leaving = leaving_nodes(self._machine.jobs())
        spare, topology = self._spare({*leaving, *self._in_maintenance()}), Topology.of(self._nodes.map())
        if not self._in_etcd and (doing := await self._prepare(states, spare, topology)) is not None:
            return doing
        if states is None:
            raise UnavailableError("no etcd member answers")
        if not states:
            return ""
        seats = [self._seat(*pair, leaving) for pair in zip(states, self._members, strict=True)]
        are_moving = [state.endpoint for state in states] != [each.endpoint for each in self._members]
        if are_moving and not any(seat.is_leaving for seat in seats):
            return _MOVING
        is_foreign = any(map(changes.is_plain, states)) or any(
            each.uses_own_ca for each in self._reports.values()
        )
        step = next_step(seats, () if is_foreign else spare, topology)
        if step is not None and not await self._is_replacing():
            if isinstance(step, MemberCandidate):
                return await self._add(topology.node(step.node).name)
            return await self._remove(states[seats.index(step)], self._members[seats.index(step)], step)
        for state, member in zip(states, self._members, strict=True):
            if member.is_automatic and not member.votes:
                return await self._promote(state, member.server)
        if self._in_etcd and (name := self._awaited_replica(states)):
            return f"{name} begins its replica of the metadata"
        return "" if step is None and self._in_etcd else "etcd's members are being prepared"

    def _awaited_replica(self, states: Sequence[MemberState]) -> str:
        """A node that should have a replica, and has none yet. It may be unknown to a new master."""
        voters, counted = self._healthy_voters(states), self._replicas()
        uncounted = [each.server for each in voters if each.is_automatic and each.server not in counted]
        return next(filter(None, (self._turn[0], *self._without_replica(states), *uncounted)), "")

    def _awaited_report(self) -> str:
        """A new node that is slow to answer may yet get a member, so the members are not settled."""
        servers = {each.server for each in self._members}
        for node in self._nodes.trusted():
            is_new = node.online and node.number not in self._heard and node.name not in servers
            if self._held_s("unheard", str(node.number), holds=is_new) < STALLED_S and is_new:
                return f"the master waits for an answer from {node.name}"
        return ""

    def _spare(self, shunned: Collection[int]) -> list[MemberCandidate]:
        online = {node.name: node.number for node in self._nodes.trusted() if node.online}
        for name, failure in list(self._failed.items()):
            is_restarted = name in self._reports and self._reports[name].start != failure.start
            if name not in online or is_restarted or trio.current_time() > failure.at_s + AGAIN_S:
                del self._failed[name]
                self._doing = _LOOKING  # until this round has its next step
        taken = {each.server for each in self._members} | set(self._failed)
        return [
            MemberCandidate(number)
            for name, number in online.items()
            if (report := self._reports.get(name)) and report.is_automatic and not report.problem
            if name not in taken and number not in shunned
        ]

    def _in_maintenance(self) -> Collection[int]:
        return in_maintenance(self._machine.cluster.maintenance, self._machine.now_ns())

    def _is_shut_out(self, name: str) -> bool:
        """As a server is whose successor has taken all its disks: it leaves the map without a job."""
        rights = self._machine.cluster.access.rights
        identities = NodeIdentities(self._machine, self._nodes).of_node(name) if name else ()
        return any(each in rights and rights[each].revoked_s for each in identities)

    def _seat(self, state: MemberState, member: Member, leaving: Collection[int]) -> Seat:
        node = next((each for each in self._nodes.trusted() if each.name == member.server), None)
        report, is_online = self._reports.get(member.server), node is not None and node.online
        is_empty = member.has_started and report is not None and not report.has_member_data
        is_stalled = self._held_s("learning", f"{state.member.id}", holds=not state.votes) > STALLED_S
        # A learner that answers may need long for a large database, but it gets there.
        is_stalled = is_stalled and bool(state.status.problem or not state.status.leader)
        is_away = bool(state.problem) and not is_online
        away_s = self._held_s("away", member.server, holds=is_away)
        return Seat(
            node.number if node else 0,
            state.votes,
            is_healthy=not state.problem,
            is_fixed=not member.is_automatic,
            is_void=member.is_automatic and (is_empty or is_stalled or (node is None and is_away)),
            is_lost=away_s > self._lost_after_s() and not (node and node.number in self._in_maintenance()),
            may_stop=node is not None and node.number in self._in_maintenance(),
            is_leaving=node.number in leaving if node else is_away and self._is_shut_out(member.server),
        )

    async def _is_replacing(self) -> bool:
        assert self._state.etcd is not None
        async with EtcdClient(changes.options_of(self._state.etcd)) as client:
            return await may_be_replacing(client, self._state.given.cluster.name)

    async def _add(self, name: str) -> str:
        assert self._state.etcd is not None
        endpoint, self._doing = self._reports[name].endpoint, f"{name} gets an etcd member"
        await changes.add_learner(self._state.etcd, endpoint)
        self._members.append(Member(name, endpoint, votes=False))
        log.info("%s gets an etcd member, at %s", name, endpoint)
        return self._doing

    async def _promote(self, state: MemberState, name: str) -> str:
        assert self._state.etcd is not None
        if not state.problem:
            async with EtcdClient(changes.options_of(self._state.etcd)) as client:
                if await changes.try_promoting(client, state.member.id):
                    log.info("the etcd member of %s has a vote now", name)
        return f"the etcd member of {name} catches up"

    async def _remove(self, state: MemberState, member: Member, seat: Seat) -> str:
        assert self._state.etcd is not None
        self._doing = f"the etcd member of {member.server or member.endpoint} is removed"
        await changes.remove_member(self._state.etcd, f"{state.member.id:x}")
        self._members.remove(member)
        if seat.is_void and not seat.votes and (report := self._reports.get(member.server)):
            ports = f"{member.endpoint} and the next port must be open between the servers"
            self._failed[member.server] = _Failure(trio.current_time(), report.start, report.problem or ports)
        log.warning("%s", self._doing)
        return self._doing

    # --- the move to etcd ---------------------------------------------------------------------

    async def _prepare(
        self, states: list[MemberState] | None, spare: list[MemberCandidate], topology: Topology
    ) -> str | None:
        """Begin, give up or finish the move. None: the members need their next step."""
        name = self._state.given.name
        numbers = {each.name: each.number for each in self._nodes.trusted() if each.name in self._reports}
        seats = [Seat(numbers[each.server]) for each in self._members if each.server in numbers]
        first = [each for each in spare if each.node == self._nodes.own_node]
        is_possible = len(choose(seats, [*first, *spare], topology)) >= LEAST
        if not self._members:
            if not is_possible or not first:
                return ""
            log.info("the cluster has %d servers: preparing etcd's members for the metadata", len(numbers))
            self._members = [Member(name, self._reports[name].endpoint)]
            self._generation = secrets.token_hex(4)
            return f"{name} starts etcd"
        healthy, voters = changes.healthy_voters(states or ())
        is_stuck = not is_possible or healthy < voters or not voters
        if self._held_s("stuck", "", holds=is_stuck) > STALLED_S:
            log.warning("etcd's members are given up: the metadata stays on this server for now")
            if not voters and (report := self._reports.get(name)):
                why = report.problem or "its log says why"
                self._failed[name] = _Failure(trio.current_time(), report.start, why)
            self._members, self._generation = [], ""
            self._held_s("stuck", "", holds=False)
            return ""
        if not states:
            return f"{name} starts etcd"
        if not is_possible and self.problem:
            return ""  # the admin has been told
        if healthy < LEAST or len(states) != healthy:
            return None
        log.info("etcd has %d members: the metadata moves there", healthy)
        await self._state.change(
            lambda now: replace(now, metadata_at=MetadataAt.ETCD, has_replica=True, is_seeding=True)
        )
        return "the metadata moves to etcd"
