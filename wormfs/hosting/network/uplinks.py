"""The hosted node's side: it keeps a stream open to each of its relays, and comes when somebody calls.

The node offers the relayed link and each direct one to its own stream server. The caller chooses.
"""

import contextlib
import logging
import random
import socket
from collections.abc import Callable, Collection, Sequence

import trio
from google.protobuf.message import Message

from wormfs.core.errors import BusyError, UnavailableError, WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.hosting.network.relay import DIAL_BACK_S
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.meeting import MEET_S, meet, punch
from wormfs.rpc.relayed import VIA
from wormfs.rpc.sockets import TcpAddress, peer_of, reason_of
from wormfs.rpc.tls import FIRST_BYTE, receive_some
from wormfs.rpc.v1 import relay_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.settings.node import NodeConfig
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

ATTACH_EVERY_S = 3.0
"""This keeps the stream in the router's table, and finds out when the router has lost it."""
_CALL_S = 3.0
_LOOK_EVERY_S = 0.25
_PAUSE_MIN_S = 0.1
_PAUSE_MAX_S = 2.0
_CALLS_MAX = 256
_PUNCHES_MAX = 32
"""Each takes five descriptors. Further callers get relayed links."""


async def find_addresses(config: NodeConfig, listening: str) -> list[str]:
    """What a hosted node registers. `listening`: where it listens already. Waits until a server answers.

    A node that can be dialled asks for relays, too: its outside address may change, or a firewall may let
    only servers in. With `advertise` the owner says where the node is, and it has no relays.
    """
    if config.advertise:
        return [config.advertise]
    outside = await _ask_outside_address(config.join, int(listening.rpartition(":")[2]))
    return [outside, VIA] if outside else [VIA]


async def _ask_outside_address(servers: Sequence[str], port: int) -> str:
    """The `host:port` where a trusted node could dial this one; empty: it could not."""
    waiting = RepeatFilter()
    while True:
        try:
            async with open_connection(
                random.sample(servers, len(servers)), timeout_s=_CALL_S * len(servers)
            ) as server:
                request = pb.DialBackRequest(port=port)
                call = server.call(m.RELAYS_DIAL_BACK, request, timeout_s=DIAL_BACK_S + _CALL_S)
                reply = (await call).message
        except (UnavailableError, BusyError) as error:
            if waiting.is_news(error.message):
                log.warning("waiting to learn whether this node can be dialled: %s", error.message)
            await trio.sleep(_PAUSE_MAX_S * random.random())
        except WormError as error:
            log.warning("this node is reached through relays, because no server dials it: %s", error.message)
            return ""
        else:
            if reply.problem:
                log.info("this node cannot be dialled at %s: it is reached through relays", reply.address)
                return ""
            log.info("this node can be dialled at %s", reply.address)
            return reply.address


class Uplinks:
    """The streams of one hosted node to its relays."""

    def __init__(
        self, relays: Callable[[], Collection[TcpAddress]], serve: Callable[[socket.socket], None]
    ) -> None:
        """`relays`: those that the cluster map names now. `serve`: takes a link as if it was accepted."""
        self._relays = relays
        self._serve = serve
        self._call_count = 0
        self._punch_count = 0
        self._nursery: trio.Nursery

    async def run(self) -> None:
        """Follow the map until cancelled."""
        kept: dict[TcpAddress, trio.CancelScope] = {}

        def follow() -> None:
            wanted = set(self._relays())
            for relay in kept.keys() - wanted:
                kept.pop(relay).cancel()
            for relay in wanted - kept.keys():
                kept[relay] = trio.CancelScope()
                self._nursery.start_soon(self._keep, relay, kept[relay])

        async with trio.open_nursery() as self._nursery:
            await NodeWorker("uplinks", "follows the list of relays", log).run(
                follow, _LOOK_EVERY_S, at_once=True
            )

    async def _keep(self, relay: TcpAddress, scope: trio.CancelScope) -> None:
        lost = RepeatFilter()
        pause_s = _PAUSE_MIN_S

        async def attach() -> None:
            nonlocal pause_s
            began_s = trio.current_time()
            try:
                await self._stay_attached(relay, lost)
            except (WormError, OSError) as error:
                if lost.is_news(str(error)):
                    log.warning("no stream to the relay %s: %s", relay, error)
            was_long = trio.current_time() - began_s > _PAUSE_MAX_S
            pause_s = _PAUSE_MIN_S if was_long else min(2 * pause_s, _PAUSE_MAX_S)

        with scope:
            worker = NodeWorker(f"uplink {relay}", "keeps a stream to this relay", log)
            await worker.run(attach, lambda: pause_s * (0.5 + random.random()), at_once=True)

    async def _stay_attached(self, relay: TcpAddress, lost: RepeatFilter) -> None:
        """Raises WormError or OSError when the stream is lost."""
        async with open_connection([str(relay)], timeout_s=_CALL_S) as stream:
            numeric = peer_of(stream.sock)

            def come(ticket: Message) -> None:
                if isinstance(ticket, pb.RelayTicket) and self._call_count < _CALLS_MAX:
                    self._call_count += 1
                    self._nursery.start_soon(self._come, numeric, ticket.secret)

            stream.on_push = come
            while True:
                await stream.call(m.RELAYS_ATTACH, Empty(), timeout_s=_CALL_S)
                if lost.ends():
                    log.info("the relay %s answers again", relay)
                with trio.move_on_after(ATTACH_EVERY_S):
                    await stream.closed.wait()

    async def _come(self, relay: TcpAddress, ticket: bytes) -> None:
        try:
            with trio.move_on_after(MEET_S):
                meeting = await meet(relay, ticket)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._offer, meeting.sock, trio.CancelScope())
                    if self._punch_count >= _PUNCHES_MAX:
                        return
                    self._punch_count += 1
                    try:
                        with trio.CancelScope() as punching:
                            await punch(meeting, lambda sock: nursery.start_soon(self._offer, sock, punching))
                    finally:
                        self._punch_count -= 1
        except OSError as error:
            log.debug("no link through the relay %s: %s", relay, reason_of(error))
        finally:
            self._call_count -= 1

    async def _offer(self, sock: socket.socket, search: trio.CancelScope) -> None:
        """Serve a link if the caller begins TLS on it. That ends the search for more."""
        with contextlib.ExitStack() as unused, contextlib.suppress(OSError):
            unused.enter_context(sock)
            if await receive_some(sock, 1, socket.MSG_PEEK) == bytes([FIRST_BYTE]):
                unused.pop_all()
                self._serve(sock)
                search.cancel()
