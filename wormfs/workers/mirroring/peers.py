"""Keeps the connections to other clusters.

Whichever side connects opens LANES connections for each direction. Each carries one request at a time, so
that the first copy of a large share does not hold up the other shares.
"""

import logging
import math
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import trio

from wormfs.core.errors import ConfigError, RefusedError, UnavailableError, WormError
from wormfs.core.events import PeerSet
from wormfs.core.model.mirrors import MirrorPeer
from wormfs.core.values.addresses import split_address
from wormfs.core.wording import plain_reason, printable
from wormfs.rpc.v1.mirror_link_pb2 import LinkGreeting
from wormfs.workers.mirroring.link import Greeter, LinkConnection, LinkServer, PeerError, greet_server
from wormfs.workers.mirroring.site import Site

log = logging.getLogger(__name__)

LANES = 4
RETRY_S = 1.0
CONNECT_S = 3.0
WAIT_S = 8.0
"""A request waits so long for the first connection."""
_GREETINGS_AT_ONCE = 64
Serve = Callable[[str, LinkConnection], Awaitable[None]]


class PeerLink:
    """The connections to one peer."""

    def __init__(self) -> None:
        self.connections: set[LinkConnection] = set()
        self.problem = ""
        self.dialing = trio.CancelScope()
        self.addresses: tuple[str, ...] = ()  # that `dialing` is for
        self.last_address = ""
        self._returned, self._idle = trio.open_memory_channel[LinkConnection](math.inf)
        self._free_s = 0.0  # when the bandwidth limit allows the next byte

    def offer(self, connection: LinkConnection) -> None:
        """A connection for this side's requests is idle."""
        self._returned.send_nowait(connection)

    @property
    def has_waiters(self) -> bool:
        """Whether a request waits for a connection."""
        return self._idle.statistics().tasks_waiting_receive > 0

    @asynccontextmanager
    async def lane(self) -> AsyncIterator[LinkConnection]:
        """A connection for the block alone. An exception ends it. Raises UnavailableError."""
        connection = None
        while connection is None or connection.is_closed:
            with trio.move_on_after(WAIT_S) as waited:
                connection = await self._idle.receive()
            if waited.cancelled_caught and not self.connections:
                raise UnavailableError(self.problem or "the other site has not connected")
        try:
            yield connection
        except BaseException:
            connection.close()
            raise
        self.offer(connection)

    async def pace(self, length_bytes: int, rate_bytes: int) -> None:
        """Wait until so many bytes may be sent."""
        if rate_bytes:
            now_s = trio.current_time()
            self._free_s = max(self._free_s, now_s - 0.2) + length_bytes / rate_bytes
            await trio.sleep_until(self._free_s)

    def close(self) -> None:
        """End all connections."""
        self.dialing.cancel()
        for connection in list(self.connections):
            connection.close()


class Peers:
    """Listens and connects as the state says. `serve` answers the requests on a connection from a peer."""

    def __init__(self, site: Site, serve: Serve, own_host: str) -> None:
        """`own_host`: on which the master's node listens."""
        self._site = site
        self._serve = serve
        self._own_host = own_host
        self.links = defaultdict[str, PeerLink](PeerLink)
        self._listening: dict[str, trio.CancelScope] = {}
        self._server: LinkServer | None = None
        self._greetings = trio.Semaphore(_GREETINGS_AT_ONCE)
        self._following = trio.Lock()

    def _greeter(self) -> Greeter:
        cluster = self._site.machine.keeper.identity.cluster
        return Greeter(cluster.id, cluster.name, self._secret_of, self._admit)

    def _peer(self, peer: str) -> MirrorPeer:
        found = self._site.mirrors.peers.get(peer)
        if found is None or (not found.cluster_id and found.until_ns < self._site.machine.now_ns()):
            raise RefusedError("the token is unknown there, or has expired: make a new one")
        return found

    def _secret_of(self, peer: str) -> bytes:
        return self._site.master.share_keys.peer_secret(self._peer(peer))

    def _admit(self, greeting: LinkGreeting) -> None:
        peer = self._peer(greeting.peer)
        if not peer.cluster_id and greeting.cluster_id:
            known = peer._replace(
                cluster_id=greeting.cluster_id, name=printable(greeting.name, 100) or peer.id
            )
            self._site.log(PeerSet(known))
            log.info("the cluster %s has used the mirror token %s", known.name, peer.id)
        elif peer.cluster_id != greeting.cluster_id or not peer.cluster_id:
            raise RefusedError("another cluster has used the token: make a new one")

    async def follow(self) -> None:
        """Begin and end connections and listeners. A port that cannot be used is its peers' problem."""
        async with self._following:
            peers, nursery = dict(self._site.mirrors.peers), self._site.nursery
            for gone in self.links.keys() - peers.keys():
                self.links.pop(gone).close()
            for address in self._listening.keys() - {each.listen for each in peers.values()}:
                self._listening.pop(address).cancel()
            for peer in peers.values():
                link = self.links[peer.id]
                if peer.addresses != link.addresses:
                    link.close()
                    link.dialing, link.addresses = trio.CancelScope(), peer.addresses
                    nursery.start_soon(self._dial_all, peer.id, link, link.dialing)
                if peer.listen and peer.listen not in self._listening:
                    try:
                        self._listening[peer.listen] = await nursery.start(self._listen, peer.listen)
                        link.problem = ""
                    except ConfigError as error:
                        link.problem = error.message

    def is_listening(self, address: str) -> bool:
        """Whether `follow` has got the port."""
        return address in self._listening

    async def _listen(self, address: str, *, task_status: trio.TaskStatus[trio.CancelScope]) -> None:
        whole = self._own_host + address if address.startswith(":") else address
        host, port = split_address(whole)
        try:
            listeners = await trio.open_tcp_listeners(port, host=host)
        except OSError as error:
            raise ConfigError(f"the master cannot listen on {whole}: {plain_reason(error)}") from error
        with trio.CancelScope() as scope:
            task_status.started(scope)
            await trio.serve_listeners(self._accept, listeners)

    async def _accept(self, tcp: trio.SocketStream) -> None:
        if not self._greetings.value:
            return
        with self._site.worker.item("a connection from another site"):
            self._server = self._server or LinkServer(self._greeter())
            try:
                async with self._greetings:
                    connection, theirs = await self._server.greet(tcp)
            except WormError as error:
                log.debug("a connection for mirrors was refused: %s", error.message)
                return
            await self._use(theirs.peer, connection, sends=not theirs.sends)

    async def _dial_all(self, peer: str, link: PeerLink, scope: trio.CancelScope) -> None:
        with scope:
            async with trio.open_nursery() as nursery:
                for sends in (True, False) * LANES:
                    nursery.start_soon(self._keep_dialing, peer, link, sends)

    async def _keep_dialing(self, peer: str, link: PeerLink, sends: bool) -> None:
        while link.addresses:
            was_connected = None
            with self._site.worker.item(f"a connection to the peer {peer}"):
                was_connected = await self._use_first_address(peer, link, sends=sends)
            if was_connected is None:
                link.problem = "a connection has failed at this site; the master's log says why"
            await trio.sleep(RETRY_S / 20 if was_connected else RETRY_S)

    async def _use_first_address(self, peer: str, link: PeerLink, *, sends: bool) -> bool:
        """Until the connection ends. False if no address gives one."""
        problems = []
        for address in sorted(link.addresses, key=lambda each: each != link.last_address):
            try:
                connection = await self._dial(peer, address, sends=sends)
            except WormError as error:  # only the master listens, so refusals say the least
                problems.append((isinstance(error, PeerError | RefusedError), f"{address}: {error.message}"))
                continue
            link.last_address = address
            await self._use(peer, connection, sends=sends)
            return True
        link.problem = max(problems)[1]
        return False

    async def _dial(self, peer: str, address: str, *, sends: bool) -> LinkConnection:
        try:
            with trio.fail_after(CONNECT_S):
                tcp = await trio.open_tcp_stream(*split_address(address))
        except (OSError, UnicodeError, trio.TooSlowError) as error:
            raise UnavailableError(
                "cannot connect: the other site is down, behind a firewall, or has ended the pairing"
            ) from error
        try:
            return await greet_server(tcp, self._greeter(), peer, sends=sends)
        except BaseException:
            tcp.socket.close()
            raise

    async def _use(self, peer: str, connection: LinkConnection, *, sends: bool) -> None:
        link = self.links[peer]
        link.connections.add(connection)
        link.problem = ""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(connection.run)
                if sends:
                    link.offer(connection)
                else:
                    with suppress(UnavailableError):
                        await self._serve(peer, connection)
                    connection.close()
        finally:
            link.connections.discard(connection)
