"""Finds the master: asks all nodes for the cluster map, each a moment after the one before.

A node counts as master only if its own map says so. Maps of other nodes may be older; they show which node to
ask next. The search never waits for a slow or dead node. If the master does not answer, a node that names it
is asked to relay. If there is no master, the error says in a line or two why,
and which servers to start.
"""

import logging
from collections.abc import Collection, Mapping, Sequence

import trio

from wormfs.core.errors import (
    DeadlineError,
    NoQuorumError,
    NotPermittedError,
    OtherClusterError,
    UnavailableError,
    WormError,
)
from wormfs.core.wording import counted, one_of
from wormfs.rpc.cluster_map import addresses_of_master
from wormfs.rpc.dialing import connect
from wormfs.rpc.methods import CLUSTER_GET_CLUSTER_MAP, CLUSTER_GET_LOG_MEMBERS, RELAYS_REACH
from wormfs.rpc.relayed import dial_master
from wormfs.rpc.sockets import peer_of
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import cluster_pb2, relay_pb2
from wormfs.security.credentials import own

log = logging.getLogger(__name__)


SEARCH_S = 5.0
"""The time that a command looks for a master while any node answers. An election usually takes less."""
ELECTION_S = 5.0
"""Is added if an election can be under way. When etcd's leader has died too, two elections add up."""
STAGGER_S = 0.25
"""If a node does not answer within this time, the next one is asked, too."""
AGAIN_S = 0.2
"""A node that names a master which does not answer is asked again: an election may be under way."""
RELAY_AFTER_S = 0.4
"""The direct way to the master has this head start."""
RELAYS_AT_ONCE = 2
"""Each costs the master a TLS handshake, and it may be silent because it is overloaded."""
_FAR_FACTOR = 2
"""A node has so many times longer to answer as its connection took: a far one may need a packet again."""


_SHOWN_MAX = 6
"""Servers named in one line."""


def election_within(left_s: float, search_s: float) -> float:
    """The time that a search of `search_s` may add for an election, if its call has `left_s`."""
    return max(0.0, min(SEARCH_S + ELECTION_S, left_s) - search_s)


class MasterSearch:
    """One search. `map` is the newest map it has met, `connection` leads to the master once it is found."""

    def __init__(
        self,
        nursery: trio.Nursery,
        *,
        limit_s: float,
        cluster_id: str = "",
        relays: bool = True,
        generation: int = 0,
        election_s: float = 0.0,
    ) -> None:
        """Connections live in `nursery`; a search ends after `limit_s`, or later if a far node is connected.

        Only nodes of the cluster `cluster_id` are used; "" accepts any cluster. `relays`: whether another
        node may carry the connection. `generation`: nodes of an older one are not used. Servers that a
        recovery has removed may find each other, and elect a master whose writes will be lost.
        `election_s`: the search lasts so much longer if enough of etcd's members are up to elect a master.
        """
        self._nursery = nursery
        self._limit_s = limit_s
        self._election_s = election_s
        self._asking: trio.Nursery
        self._until_s = 0.0
        self._under_way: set[str] = set()  # addresses of nodes that are being asked
        self._relays = relays
        self._relayed: set[tuple[str, str]] = set()  # the relays that were tried, each with its master
        self._relaying_count = 0
        self._connected: set[str] = set()  # addresses that need no relay
        self._go_on = trio.Event()  # a node was of no help: ask the next one now
        self._tried: dict[str, str] = {}
        self._starting: set[str] = set()  # addresses of nodes that run, but have no map yet
        self._log_members = cluster_pb2.LogMembersReply()
        self._cluster_id = cluster_id
        self._generation = generation
        self._outdated = ""  # the address of a node of an older generation
        self._refusal: NotPermittedError | None = None
        self._foreign: set[str] = set()  # addresses where nodes of another cluster answer
        self.map: cluster_pb2.ClusterMap | None = None
        self.connection: StreamConnection | None = None

    async def run(self, candidates: Sequence[Sequence[str]]) -> None:
        """Ask nodes by their addresses, in this order. Afterwards `map` and `connection` have the result."""
        async with trio.open_nursery() as self._asking:
            self._asking.cancel_scope.deadline = self._until_s = trio.current_time() + self._limit_s
            pause_s = min(STAGGER_S, self._limit_s / 2 / max(1, len(candidates)))
            for addresses in candidates:
                if not self._ask_soon(addresses):
                    continue
                with trio.move_on_after(pause_s):
                    await self._go_on.wait()
                self._go_on = trio.Event()

    def explain(self) -> WormError:
        """Return an error that explains why no master was found."""
        if self._foreign and self._foreign == self._tried.keys():
            return OtherClusterError(f"no node of cluster {self._cluster_id} answers: {shown(self._tried)}")
        if self._refusal is not None:
            return self._refusal
        if self._outdated and self.map is None:
            return UnavailableError(
                f"No master: {self._outdated} has the metadata from before a recovery or restore, and is not "
                "used. Start the cluster's other servers; if that metadata is wanted, restart this program."
            )
        return explain_no_master(self.map, self._log_members, self._tried, self._starting)

    @property
    def foreign_nodes(self) -> list[str]:
        """Addresses where nodes of another cluster answered, with the name of that cluster."""
        return [f"{address} ({self._tried[address]})" for address in sorted(self._foreign)]

    def _ask_soon(self, addresses: Sequence[str]) -> bool:
        """Ask a node, unless that is under way."""
        if not addresses or self._under_way.intersection(addresses):
            return False
        self._under_way.update(addresses)
        self._tried.setdefault(addresses[0], f"no answer within {self._limit_s:g} s")
        self._asking.start_soon(self._ask, list(addresses))
        return True

    async def _ask(self, addresses: list[str]) -> None:
        """Ask one node until it is master, or fails."""
        connection: StreamConnection | None = None
        try:
            began_s, scope = trio.current_time(), self._asking.cancel_scope
            connection = await connect(self._nursery, addresses, timeout_s=self._limit_s)
            self._connected.update(addresses)
            more_s = _FAR_FACTOR * min(trio.current_time() - began_s, self._limit_s)
            scope.deadline = max(scope.deadline, self._until_s + more_s)
            if await self._heard(connection, addresses, self._limit_s + more_s):
                return
            self._asking.start_soon(self._ask_log_members, connection)
            while True:
                self._go_on.set()
                await trio.sleep(AGAIN_S)
                if await self._heard(connection, addresses, self._limit_s + more_s):
                    return
        except DeadlineError:
            pass  # the same as the end of the search, which comes a moment earlier or later
        except WormError as error:
            why = error.message.removeprefix("no connection: ")
            self._tried[addresses[0]] = why.replace(f"{addresses[0]}: ", "")
        finally:
            self._under_way.difference_update(addresses)
            self._go_on.set()
            if connection is not None and connection is not self.connection:
                connection.close()

    async def _ask_log_members(self, connection: StreamConnection) -> None:
        """Ask a node that is not the master for etcd's members: without a quorum there can be no master."""
        try:
            request = cluster_pb2.GetLogMembersRequest()
            reply = await connection.call(CLUSTER_GET_LOG_MEMBERS, request, timeout_s=self._limit_s)
            if reply.message.members:
                self._log_members = with_diagnoses(reply.message, self._log_members)
                if not _lacking(reply.message):
                    scope = self._asking.cancel_scope
                    scope.deadline = max(scope.deadline, self._until_s + self._election_s)
        except WormError as error:  # such as that of a node without etcd
            log.debug("%s does not know etcd's members: %s", connection.address, error.message)

    async def _heard(self, connection: StreamConnection, addresses: list[str], timeout_s: float) -> bool:
        """Ask once. True if the node is master. Raises WormError if it is useless to ask again."""
        try:
            reply = await connection.call(
                CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest(), timeout_s=timeout_s
            )
        except WormError as error:
            if isinstance(error, NotPermittedError):
                self._refusal = error
            if isinstance(error, DeadlineError | NotPermittedError) or connection.closed.is_set():
                raise
            self._tried[addresses[0]] = error.message  # the node runs, but has no map now
            self._starting.add(addresses[0])
            return False
        found = reply.message
        if not found.nodes:
            self._tried[addresses[0]] = "has no cluster map yet"
            return False
        if self._cluster_id and found.cluster_id != self._cluster_id:
            self._foreign.add(addresses[0])
            raise OtherClusterError(f"a node of another cluster: {found.name} ({found.cluster_id})")
        if 0 < found.generation < self._generation:
            self._outdated = addresses[0]
            raise UnavailableError("has the metadata from before a recovery or restore")
        if self.map is None or found.version > self.map.version:
            self.map = found
        named = addresses_of_master(found)
        if not set(named).isdisjoint(addresses):
            if self.connection is None:  # two ways may answer at once
                self.map, self.connection = found, connection
            self._asking.cancel_scope.cancel()
            return True
        self._ask_soon(named)
        if (
            named
            and self._relays
            and found.closed
            and own() is not None
            and not (connection.is_local or connection.is_relayed)
        ):
            self._asking.start_soon(self._ask_through, connection, named[-1])
        return False

    async def _ask_through(self, relay: StreamConnection, master: str) -> None:
        """Reach the master through another node, unless the direct way works meanwhile."""
        await trio.sleep(RELAY_AFTER_S)
        if master in self._connected or (relay.address, master) in self._relayed:
            return
        if self._relaying_count >= RELAYS_AT_ONCE:  # this node is asked again soon
            return
        self._relayed.add((relay.address, master))
        self._relaying_count += 1
        connection: StreamConnection | None = None
        try:
            ticket = await relay.call(
                RELAYS_REACH, relay_pb2.ReachRequest(master=master), timeout_s=self._limit_s
            )
            sock = await dial_master(peer_of(relay.sock), ticket.message.secret)
            connection = StreamConnection(sock, master, None)
            self._nursery.start_soon(connection.run)
            await self._heard(connection, [master], self._limit_s)
        except (OSError, WormError) as error:
            log.debug("%s does not relay to the master %s: %s", relay.address, master, error)
        finally:
            self._relaying_count -= 1
            if connection is not None and connection is not self.connection:
                connection.close()


def explain_no_master(
    found: cluster_pb2.ClusterMap | None,
    members: cluster_pb2.LogMembersReply,
    tried: Mapping[str, str],
    starting: Collection[str] = (),
) -> UnavailableError:
    """Make the error for a search that found no master.

    `found`: the newest map, or None if no node has one. `members`: etcd's members as one node sees them,
    empty if no node reported them. `tried`: addresses of nodes, each with the reason why it did not help.
    `starting`: those of them that have answered.
    """
    if members.members and _lacking(members):
        return NoQuorumError(_too_few(members))
    master = next((node for node in found.nodes if node.master), None) if found is not None else None
    if master is not None:
        where = next((each for each in master.addresses if not each.startswith("unix:")), "no address")
        silent = f"No master: {master.name} ({where}) does not answer"
        if members.members:
            return UnavailableError(f"{silent}. If it is down, another one takes over within seconds.")
        return UnavailableError(f"{silent}. If it is down, start wormfs-node there.")
    if members.members:
        return UnavailableError("No master now: one is elected within seconds.")
    if starting:
        return UnavailableError(
            f"No master is known yet: {shown(tried)}. Start the cluster's other servers, if they are down."
        )
    return UnavailableError(
        f"No server can be reached, or knows the master: {shown(tried)}. Check that wormfs-node runs there, "
        "and that the addresses are right."
    )


def shown(tried: Mapping[str, str]) -> str:
    """List the first of the addresses, each with the reason why the node did not help."""
    named = ", ".join(f"{address} ({why})" for address, why in list(tried.items())[:_SHOWN_MAX])
    more = f" and {len(tried) - _SHOWN_MAX} more" if len(tried) > _SHOWN_MAX else ""
    return f"{named or 'no address was given'}{more}"


def with_diagnoses(
    members: cluster_pb2.LogMembersReply, earlier: cluster_pb2.LogMembersReply
) -> cluster_pb2.LogMembersReply:
    """Add another node's diagnoses to `members`: without a quorum, each node knows only of its own member."""
    diagnosed = {each.address: each for each in earlier.members if each.is_diagnosed}
    for member in members.members:
        if not member.answers and not member.is_diagnosed and member.address in diagnosed:
            member.is_diagnosed, member.problem = True, diagnosed[member.address].problem
    return members


def _lacking(members: cluster_pb2.LogMembersReply) -> int:
    """How many more of etcd's members must answer for a quorum."""
    return max(0, members.needed - sum(member.answers for member in members.members))


def _too_few(members: cluster_pb2.LogMembersReply) -> str:
    """A silent member with a diagnosis belongs to a node that runs, so starting that would not help."""
    silent = [member for member in members.members if not member.answers]
    stopped = [member.address for member in silent if not member.is_diagnosed]
    sick = [f" {member.address}: {member.problem}." for member in silent if member.is_diagnosed]
    hosts = [address.rpartition(":")[0] for address in stopped]
    is_shared = len({member.address.rpartition(":")[0] for member in members.members}) < len(members.members)
    thing = "etcd member" if is_shared or sick else "server"
    names = stopped if is_shared else hosts  # several on one machine need their ports
    up, missing = members.needed - _lacking(members), min(_lacking(members), len(names))
    which = one_of(names, "and") if missing == len(names) else one_of(names)
    some = f"{missing} of " if 1 < missing < len(names) else ""
    answers = "answers" if up == 1 else "answer"
    return (
        f"No master: {up} of {counted(len(members.members), thing)} {answers}, {members.needed} are needed."
        + (f" Start {some}{which}." if names else "")
        + "".join(sick)
    )
