"""A replica that begins from a checkpoint lacks the history before it, which is the queue of the webhooks.

So it fetches what they still need, while the other replicas are there: it may be the next master.
"""

import logging
import weakref
from functools import partial

from wormfs.core.errors import UnavailableError, WormError
from wormfs.etcd.client import EtcdClient
from wormfs.metadata.history.past import LogSpan
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.replica import Replica
from wormfs.node.audit.past_keeper import PastKeeper
from wormfs.node.replica.checkpoints import CONNECT_S, peers_of
from wormfs.node.webhooks import delivered_through
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.system.machine import reaches
from wormfs.system.worker import NodeWorker

_LOOK_S = 1.0
_RETRY_S = 30.0
_ASK_S = 30.0
log = logging.getLogger(__name__)


class GapFiller:
    """Looks for gaps at the node's start and after each checkpoint that the replica takes from another."""

    def __init__(
        self, name: str, replica: Replica, past: PastKeeper, client: EtcdClient, keys: EtcdKeys
    ) -> None:
        self._replica, self._past = replica, past
        self._peers = partial(peers_of, client, keys, name)
        self._done: weakref.ref[StateKeeper] | None = None  # a checkpoint comes with a new keeper

    async def run(self) -> None:
        """Fill gaps until cancelled."""
        purpose = "fetches older log entries that webhooks still need"
        worker = NodeWorker("history-gaps", purpose, log, errors=(WormError, OSError))
        await worker.run(self._fill_all, _LOOK_S, retry_s=_RETRY_S)

    async def _fill_all(self) -> None:
        keeper = self._replica.keeper
        if not self._replica.sequence or (self._done is not None and self._done() is keeper):
            return
        if (after := keeper.read(delivered_through)) is not None:
            for gap in await self._past.gaps():
                if gap.last > after:
                    await self._fill(LogSpan(max(gap.first, after + 1), gap.last))
        self._done = weakref.ref(keeper)

    async def _fill(self, gap: LogSpan) -> None:
        """Raises UnavailableError if a replica that did not answer may have the rest."""
        silent = []
        for peer in await self._peers():
            addresses = [each for each in peer.addresses if reaches(each, peer.machine_id)]
            try:
                async with open_connection(addresses, timeout_s=CONNECT_S) as connection:
                    ask = partial(connection.call, m.AUDIT_READ_PAST, timeout_s=_ASK_S)
                    gap = await self._past.fetch(gap, ask)
            except WormError as error:
                silent.append(f"{peer.name}: {error.message}")
            if gap.first > gap.last:
                return
        if silent:
            raise UnavailableError(f"the entries {gap.first} to {gap.last} are missing: {'; '.join(silent)}")
