"""Watches calls to the master that hang, and closes their connection if a better one is found.

A call may hang for good reasons: the master recalls a lease, or waits for etcd. But the master may also be
stopped or cut off, and the connection does not show that. So after a while the client asks the node, on the
same connection, whether it is master. While no reply comes, the client asks all other nodes, too. If it finds
another master, or reaches the same one over a new connection, it keeps that connection for `take_found`.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

import trio

from wormfs.client.master.peers import PeerTable
from wormfs.core.errors import WormError
from wormfs.rpc.methods import CLUSTER_GET_CLUSTER_MAP
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import cluster_pb2

PATIENCE_S = 0.8
"""After this time, the node of a call is asked whether it is master."""
PROBE_S = 0.4
"""If the node does not answer within this time, other nodes are asked, too."""
SLOW_FACTOR = 3
"""If the same master is found over a new connection, the old one has this many times longer to answer.

Otherwise mounts far away from the master would close good connections, and repeat their calls each time.
"""
PROBE_LIMIT_S = 10.0
RENEWED_S = 1.0
"""A node that answered that it is master is not asked again before this time."""
DIRECT_AGAIN_S = 5.0
"""A session that goes through a relay tries the direct way this often."""


class LinkWatch:
    """`begin` and `end` surround every call. `run` closes a connection if it finds a better one."""

    def __init__(self, peers: PeerTable) -> None:
        self._peers = peers
        self._under_way: dict[int, tuple[StreamConnection, float]] = {}  # calls, oldest first
        self._count = 0
        self._begun = trio.Event()
        self._found: StreamConnection | None = None

    def begin(self, connection: StreamConnection) -> int:
        """A call begins on this connection. Pass the result to `end`."""
        if not self._under_way:
            self._begun.set()
        self._count += 1
        self._under_way[self._count] = (connection, trio.current_time())
        return self._count

    def end(self, number: int) -> None:
        """The call with this number ended."""
        del self._under_way[number]

    async def connect_ahead(self) -> None:
        """Connect to the master before the session begins. Raises UnavailableError."""
        self._found = await self._peers.reach_master()

    def take_found(self) -> StreamConnection | None:
        """Return a connection to the master if the watch has found one. The caller owns it."""
        found, self._found = self._found, None
        if found is not None and found.closed.is_set():
            return None
        return found

    async def run(self) -> NoReturn:
        """Watch until cancelled."""
        while True:
            if not self._under_way:
                self._begun = trio.Event()
                await self._begun.wait()
                await trio.sleep(PATIENCE_S)  # no call hangs before that, and short calls wake nobody
                continue
            connection, since_s = next(iter(self._under_way.values()))
            left_s = since_s + PATIENCE_S - trio.current_time()
            if left_s > 0 or connection.closed.is_set():
                await trio.sleep(max(left_s, PATIENCE_S / 4))
                continue
            if not await self._replace(connection):
                await trio.sleep(RENEWED_S)

    async def leave_relays(self, current: Callable[[], StreamConnection | None]) -> NoReturn:
        """Replace a relayed connection as soon as a direct one works, until cancelled."""
        while True:
            await trio.sleep(DIRECT_AGAIN_S)
            if (connection := current()) is not None and connection.is_relayed:
                with suppress(WormError):
                    found = await self._peers.reach_master()
                    if found.is_relayed or connection is not current():
                        found.close()
                    else:
                        self._switch(connection, found)

    def _hangs(self, connection: StreamConnection) -> bool:
        return any(asked is connection for asked, _ in self._under_way.values())

    async def _replace(self, connection: StreamConnection) -> bool:
        """Find a better connection to the master and close this one. False if this one is good."""
        good = False

        async def probe() -> None:
            nonlocal good
            good = await self._is_master(connection)
            if good or connection.closed.is_set():
                probing.cancel_scope.cancel()

        found: StreamConnection | None = None
        async with trio.open_nursery() as probing:
            probing.start_soon(probe)
            await trio.sleep(PROBE_S)
            self._peers.probe_master()
            while found is None and self._hangs(connection):
                began_s = trio.current_time()
                try:
                    found = await self._peers.reach_master()
                except WormError:
                    await trio.sleep_until(began_s + PROBE_S)
                    continue
                # Perhaps the network is slow, not the connection. A relay wins only if the direct way fails.
                if found.address == connection.address and not found.is_relayed:
                    await trio.sleep(SLOW_FACTOR * (trio.current_time() - began_s))
            probing.cancel_scope.cancel()
        if found is None:
            return not good
        if good or connection.closed.is_set() or not self._hangs(connection):
            found.close()
            return not good
        self._switch(connection, found)
        return True

    def _switch(self, connection: StreamConnection, found: StreamConnection) -> None:
        if self._found is not None:
            self._found.close()
        self._found = found
        connection.close()

    async def _is_master(self, connection: StreamConnection) -> bool:
        """Ask the node whether it is master, even if the reply takes long."""
        request = cluster_pb2.GetClusterMapRequest()
        try:
            reply = await connection.call(CLUSTER_GET_CLUSTER_MAP, request, timeout_s=PROBE_LIMIT_S)
        except WormError:
            return False
        return self._peers.names_as_master(reply.message, connection.address)
