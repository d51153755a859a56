"""A trusted node as a relay: it knows which hosted nodes wait here, gives out tickets, and joins links.

A relay has no task of its own. The task of the connection that comes first to a link carries that link.
A client that cannot reach the master gets a link too. The relay dials the master for it, and nothing else.

A relay never looks at the bytes that it copies.
"""

import contextlib
import errno
import resource
import secrets
import socket
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from wormfs.core.auth.access import Permission, Principal, resolve
from wormfs.core.auth.identities import Kind, parse_identity
from wormfs.core.errors import BusyError, InvalidError, UnavailableError
from wormfs.rpc import meeting
from wormfs.rpc import methods as m
from wormfs.rpc.admission import Admission
from wormfs.rpc.cluster_map import addresses_of_master
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Connection, Registry, RequestContext
from wormfs.rpc.sockets import TcpAddress, adopt, parse_address
from wormfs.rpc.v1 import relay_pb2 as pb
from wormfs.rpc.v1.cluster_pb2 import GetClusterMapRequest
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.security.ca import hosted_dns_name
from wormfs.settings.hosting import HostingConfig

REQUESTS_PER_S = 50.0
REQUESTS_AT_ONCE = 200
"""One identity may ask for so many links at once, and then for REQUESTS_PER_S."""
DIAL_BACKS_PER_S = 0.2
DIAL_BACKS_AT_ONCE = 5
LINKS_OF_PAIR_MAX = 32
"""Between one client and one hosted node. Each program of the client's machine needs one."""
_PIECE_BYTES = 256 * 1024
_LEAVING_S = 2.0
"""When one side has ended its stream, the other has so long to take the rest."""
_TURNS_PER_S = 100
DIAL_BACK_S = 1.5
"""A hosted node that does not answer within this time cannot be dialled."""
_DESCRIPTORS_FOR_A_LINK = 4  # it takes two; the node's disks and clients need the others
_NOWHERE = TcpAddress("::", 0)  # the master tries no direct link


class LinkEnds(NamedTuple):
    """Who is at the ends of a link."""

    caller: str
    node: str
    trusted: bool
    """Whether the caller is a trusted node."""


def why_no_link(wanted: LinkEnds, links: Collection[LinkEnds], links_max: int) -> str:
    """Why a relay with these links refuses one more; empty: it does not.

    One client gets a quarter of all links, and all clients together three quarters. So proofs and repair go
    on during a flood.
    """
    if len(links) >= links_max:
        return f"this relay carries {len(links)} links, and takes no more: see hosting.relay_links"
    if wanted.trusted:
        return ""
    of_clients = [link for link in links if not link.trusted]
    its = [link for link in of_clients if link.caller == wanted.caller]
    if 4 * len(of_clients) >= 3 * links_max:
        return "this relay takes no more links of clients: see hosting.relay_links"
    if 4 * len(its) >= links_max or its.count(wanted) >= LINKS_OF_PAIR_MAX:
        return f"{wanted.caller} has too many links through this relay: close some"
    return ""


class Allowance:
    """How often each identity may ask: a token bucket, kept as the time when it is full again."""

    def __init__(self, per_s: float, at_once: int) -> None:
        self._cost_s = 1 / per_s
        self._depth_s = at_once / per_s
        self._full_s: dict[str, float] = {}

    def take(self, identity: str, now_s: float) -> bool:
        """Count one request. False: it is one too many, and does not count."""
        full_s = max(self._full_s.get(identity, now_s), now_s)
        if full_s - now_s > self._depth_s - self._cost_s / 2:
            return False
        self._full_s[identity] = full_s + self._cost_s
        return True


class Copier:
    """Copies for all links of one relay, and counts."""

    def __init__(self, bytes_per_s: int) -> None:
        """`bytes_per_s`: for all links together; 0: as many as it can."""
        self.copied_bytes = 0
        self._bytes_per_s = bytes_per_s
        # With a limit the pieces are small, so that every link has its turn soon.
        self._piece_bytes = (
            min(max(bytes_per_s // _TURNS_PER_S, 1), _PIECE_BYTES) if bytes_per_s else _PIECE_BYTES
        )
        self._free_s = 0.0

    async def join(self, one: socket.socket, other: socket.socket) -> None:
        """Copy both ways until a side leaves. The sockets are non-blocking, and stay open."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._copy, one, other, nursery.cancel_scope)
            nursery.start_soon(self._copy, other, one, nursery.cancel_scope)

    async def _copy(self, source: socket.socket, target: socket.socket, both: trio.CancelScope) -> None:
        try:
            while piece := await self._receive(source):
                await self._wait_turn(len(piece))
                await _send_all(target, memoryview(piece))
                self.copied_bytes += len(piece)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            both.cancel()
        both.deadline = min(both.deadline, trio.current_time() + _LEAVING_S)

    async def _receive(self, source: socket.socket) -> bytes:
        while True:
            await trio.lowlevel.wait_readable(source)  # each time: the node has other work, too
            try:
                return source.recv(self._piece_bytes)
            except BlockingIOError:
                continue

    async def _wait_turn(self, size_bytes: int) -> None:
        if self._bytes_per_s:
            turn_s = max(self._free_s, trio.current_time() - 1 / _TURNS_PER_S)
            self._free_s = turn_s + size_bytes / self._bytes_per_s
            await trio.sleep_until(turn_s)


async def _send_all(target: socket.socket, rest: memoryview) -> None:
    while rest:
        try:
            rest = rest[target.send(rest) :]
        except BlockingIOError:
            await trio.lowlevel.wait_writable(target)


@dataclass(frozen=True, slots=True)
class _Arrival:
    """One side's connection to a link."""

    sock: socket.socket
    seen: TcpAddress
    own: TcpAddress

    def introduction(self, listener: _Arrival) -> bytes:
        """What the other side learns. Only a machine behind the same router learns the address inside."""
        return meeting.pack_answer(self.seen, self.own if self.seen.host == listener.seen.host else None)


@dataclass(eq=False, slots=True)
class _Link:
    """From its tickets to its end."""

    pair: LinkEnds
    principals: tuple[Principal, ...]
    until_s: float
    """Both sides must be there by then."""
    tickets: tuple[bytes, ...]
    """One for each principal."""
    master: TcpAddress | None = None
    """If set, only the caller comes."""
    arrivals: list[_Arrival] = field(default_factory=list)
    complete: trio.Event = field(default_factory=trio.Event)


@dataclass(eq=False, slots=True)
class _Side:
    """Lets the node cut a link when the rights of one side change."""

    principal: Principal
    scope: trio.CancelScope

    def end(self) -> None:
        self.scope.cancel()


class Relay:
    """The Relays service, and the links that it has allowed."""

    def __init__(self, config: HostingConfig, admission: Admission) -> None:
        self.copier = Copier(config.relay_rate_bytes)
        self.refused_count = 0
        self._admission = admission
        self._registry = Registry()
        descriptors_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._links_max = min(config.relay_links, descriptors_max // _DESCRIPTORS_FOR_A_LINK)
        self._attached: dict[str, tuple[Connection, Principal]] = {}  # by the name in the certificate
        self._links: set[_Link] = set()
        self._tickets: dict[bytes, _Link] = {}
        self._requests = Allowance(REQUESTS_PER_S, REQUESTS_AT_ONCE)
        self._dial_backs = Allowance(DIAL_BACKS_PER_S, DIAL_BACKS_AT_ONCE)

    def register(self, registry: Registry) -> None:
        """Add the handlers. Hosted nodes may not read, so they cannot reach each other through a relay."""
        self._registry = registry
        registry.add(m.RELAYS_DIAL_BACK, self._dial_back, permission=Permission.HOST)
        registry.add(m.RELAYS_ATTACH, self._attach, permission=Permission.HOST)
        registry.add(m.RELAYS_REACH, self._reach, permission=Permission.READ)

    @property
    def node_count(self) -> int:
        """Hosted nodes that can be reached through this relay."""
        return sum(not connection.closed.is_set() for connection, _ in self._attached.values())

    @property
    def link_count(self) -> int:
        """Links that this relay carries now."""
        return sum(link.complete.is_set() for link in self._links)

    async def _dial_back(
        self, context: RequestContext, request: pb.DialBackRequest, _: object
    ) -> pb.DialBackReply:
        """Only the caller's own IP address is dialled, so a host cannot use the relay to look at others."""
        name = _hosted_name(context)
        if not 0 < request.port <= 65_535:
            raise InvalidError(f"{request.port} is no port")
        self._allow(self._dial_backs, context.principal)
        address = TcpAddress(context.principal.host, request.port)
        try:
            async with open_connection([f"{name}@{address}"], timeout_s=DIAL_BACK_S):
                return pb.DialBackReply(address=str(address))
        except UnavailableError:  # the reason would tell what else is behind the same router
            return pb.DialBackReply(address=str(address), problem="this node does not answer there")

    async def _attach(self, context: RequestContext, _: Empty, __: object) -> Empty:
        """The newest stream of a node counts: an older one may have died with its router."""
        name = _hosted_name(context)
        assert context.connection is not None
        self._attached[name] = context.connection, context.principal
        self._admission.meet = self.meet
        return Empty()

    async def _reach(self, context: RequestContext, request: pb.ReachRequest, _: object) -> pb.RelayTicket:
        caller = context.principal
        if not caller.identity:
            raise InvalidError("only a machine with an identity can use a relay")
        if Permission.SERVE not in caller.permissions:
            self._allow(self._requests, caller)
        if request.master:
            master = await self._master_at(context, request.master)
            self._admission.meet = self.meet
            return pb.RelayTicket(secret=self._new_link((caller,), master).tickets[0])
        connection, node = self._attached.get(request.name, (None, caller))
        if connection is None or connection.closed.is_set():
            raise UnavailableError("the node has no stream to this relay")
        link = self._new_link((caller, node))
        connection.push(pb.RelayTicket(secret=link.tickets[1]))
        return pb.RelayTicket(secret=link.tickets[0])

    async def _master_at(self, context: RequestContext, address: str) -> TcpAddress:
        """The address, if this node's own map has it as the master's. Raises WormError."""
        if not self._admission.closed:  # the master would take a plain connection for this node's own
            raise UnavailableError(
                "only a closed cluster relays to its master: see `wormfs security enforce`"
            )
        entry = self._registry.named(m.CLUSTER_GET_CLUSTER_MAP.name)
        known = (
            addresses_of_master(await entry.handler(context, GetClusterMapRequest(), None)) if entry else []
        )
        if address in known and isinstance(parsed := parse_address(address), TcpAddress):
            return parsed
        raise UnavailableError("this relay knows no master at that address")

    def _new_link(self, principals: tuple[Principal, ...], master: TcpAddress | None = None) -> _Link:
        """The caller comes first. Raises BusyError."""
        caller, now_s = principals[0], trio.current_time()
        for unused in [link for link in self._links if link.until_s < now_s and not link.arrivals]:
            self._forget(unused)
        pair = LinkEnds(
            caller.short, str(master or principals[1].short), Permission.SERVE in caller.permissions
        )
        if reason := why_no_link(pair, [link.pair for link in self._links], self._links_max):
            self.refused_count += 1
            raise BusyError(reason)
        tickets = tuple(secrets.token_bytes(meeting.TICKET_BYTES) for _ in principals)
        link = _Link(pair, principals, now_s + meeting.MEET_S, tickets, master)
        self._links.add(link)
        self._tickets.update(dict.fromkeys(tickets, link))
        return link

    def _allow(self, allowance: Allowance, principal: Principal) -> None:
        if not allowance.take(principal.short, trio.current_time()):
            self.refused_count += 1
            raise BusyError(f"{principal.short} asks this relay too often: try again in a few seconds")

    def _forget(self, link: _Link) -> None:
        self._links.discard(link)
        for ticket in link.tickets:
            self._tickets.pop(ticket, None)

    async def meet(self, sock: socket.socket, welcome: Callable[[], None]) -> None:
        """Serve a connection that begins with a greeting, and close it. See Admission.meet."""
        with sock:
            greeting = await meeting.receive_exactly(sock, meeting.GREETING_BYTES)
            ticket, own = meeting.parse_greeting(greeting)
            seen = TcpAddress(*sock.getpeername()[:2])
            link = self._tickets.pop(ticket, None)
            if link is None or link.until_s < trio.current_time():
                self.refused_count += 1
                raise PermissionError(errno.EACCES, "it has no valid ticket for this relay")
            welcome()
            if link.arrivals:  # the other side's task takes the connection over
                link.arrivals.append(_Arrival(socket.socket(fileno=sock.detach()), seen, own))
                link.complete.set()
                return
            link.arrivals.append(_Arrival(sock, seen, own))
            try:
                await self._carry(link)
            finally:
                self._forget(link)
                for arrival in link.arrivals:
                    arrival.sock.close()

    async def _carry(self, link: _Link) -> None:
        if any(resolve(each, self._admission.table) != each for each in link.principals):
            return  # its rights changed after it got the ticket
        scope = trio.CancelScope(deadline=link.until_s)
        sides = {_Side(principal, scope) for principal in link.principals}
        self._admission.admitted.update(sides)
        try:
            with scope, contextlib.suppress(OSError):
                if link.master is not None:
                    stream = await trio.open_tcp_stream(link.master.host, link.master.port)
                    sock = adopt(stream.socket)
                    link.arrivals.append(_Arrival(sock, _NOWHERE, _NOWHERE))
                    link.complete.set()
                await link.complete.wait()
                scope.deadline = float("inf")
                first, second = link.arrivals
                for one, other in ((first, second), (second, first))[: len(link.tickets)]:
                    one.sock.setblocking(False)
                    one.sock.send(other.introduction(one))
                await self.copier.join(first.sock, second.sock)
        finally:
            self._admission.admitted.difference_update(sides)


def _hosted_name(context: RequestContext) -> str:
    """The name in the caller's certificate. Raises InvalidError unless a hosted node calls over a stream."""
    principal = context.principal
    identity = parse_identity(principal.identity) if principal.identity else None
    if identity is None or identity.kind is not Kind.HOST or context.connection is None:
        raise InvalidError("only a hosted node asks for this, and over a stream")
    return hosted_dns_name(identity.short)
