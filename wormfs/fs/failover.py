"""Lets a copy go on through the next master, when the node that it works through is lost.

The open files of a lost node are gone, so single requests cannot be repeated. Instead the caller repeats a
whole step, such as the copy of one file. It may do so only if another node has become master. That needs
etcd, and then every answered change is durable. A single server that restarts may have lost some.
"""

from contextlib import suppress
from typing import NoReturn

import trio

from wormfs.client.calls import master_of
from wormfs.client.master.peers import PeerTable
from wormfs.core.errors import UnavailableError, WormError
from wormfs.fs.remote import RemoteBackend
from wormfs.rpc import methods as m
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1.cluster_pb2 import GetClusterMapRequest

FAILOVER_S = 30.0
"""How long a copy waits for the next master."""
STOPPING_S = 5.0
"""A node that stops refuses requests for a moment before it closes its connections."""
PROBE_S = 2.0
_PAUSE_S = 0.2


class FailoverBackend(RemoteBackend):
    """`failover_count` rises whenever it connects to another node than before."""

    def __init__(self, peers: PeerTable, deadline_s: float) -> None:
        super().__init__(peers, deadline_s)
        self.failover_count = 0
        self._node = 0
        self._given_up = ""  # why; from then on all fails at once, or each thread and step would wait again

    async def _reach(self) -> StreamConnection:
        if self._given_up:
            raise UnavailableError(self._given_up)
        connection = await super()._reach()
        node = master_of(self._peers.map).number
        self.failover_count += self._node not in (0, node)
        self._node = node
        return connection

    async def has_failed_over(self, count_before: int, error: WormError) -> bool:
        """After a step's error: wait for the next master if the node is lost. True: repeat the step."""
        connection = self._connection
        if connection is None or len(self._peers.map.nodes) < 2:
            return False
        if self.failover_count == count_before and isinstance(error, UnavailableError):
            with trio.move_on_after(STOPPING_S):
                await connection.closed.wait()
        with trio.move_on_after(FAILOVER_S) as waiting:
            while self.failover_count == count_before and not self._given_up:
                with suppress(UnavailableError):
                    await self.connect()
                    break
                await trio.sleep(_PAUSE_S)
        if waiting.cancelled_caught and self.failover_count == count_before:
            self._given_up = error.message
        return self.failover_count != count_before

    async def keep_alive(self) -> NoReturn:
        """Also watch the node: a server that loses its power closes no connection."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super().keep_alive)
            while True:
                await trio.sleep(PROBE_S)
                with suppress(WormError):
                    await self._leave_if_replaced()

    async def _leave_if_replaced(self) -> None:
        connection, node = self._connection, self._node
        if connection is None or connection.closed.is_set():
            return
        try:
            await connection.call(m.CLUSTER_GET_CLUSTER_MAP, GetClusterMapRequest(), timeout_s=PROBE_S)
        except UnavailableError:  # on a slow link the probe waits behind data: so ask who is master
            (await self._peers.reach_master()).close()
            if master_of(self._peers.map).number != node:
                connection.close()
