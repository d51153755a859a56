"""Asks the cluster for its state once a second while somebody reads, and adds the changes to the journal."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import trio

from wormfs.admin.http.problems import details_of
from wormfs.admin.live.journal import Journal
from wormfs.admin.models import to_json
from wormfs.admin.status import cluster_status
from wormfs.admin.visitors import OwnNode
from wormfs.core.errors import WormError
from wormfs.rpc import methods as m
from wormfs.rpc.v1.monitoring_pb2 import ListAlertsRequest

VIEWERS = "viewers"
"""The audience of these events."""
_WANTED_S = 5.0
_ALERTS_S = 0.2
_TOPICS = ("status", "nodes", "disks", "repair", "jobs", "alerts", "problem")


class ClusterWatch:
    """The cluster gets the same few requests, however many readers there are."""

    def __init__(self, node: OwnNode, journal: Journal, nursery: trio.Nursery) -> None:
        self.state: dict[str, Any] = dict.fromkeys(_TOPICS)
        """The data of the newest event of each topic; None: not known yet."""
        self._node = node
        self._journal = journal
        self._nursery = nursery
        self._until_s = 0.0
        self._looked: dict[object, trio.Event] = {}  # of each loop that runs

    async def keep_fresh(self) -> None:
        """Keep `state` fresh for some seconds. Returns when it is; alerts may come a moment later."""
        self._until_s = trio.current_time() + _WANTED_S
        status, alerts = self._running(self._look_at_status), self._running(self._look_at_alerts)
        await status.wait()
        with trio.move_on_after(_ALERTS_S):
            await alerts.wait()

    def _running(self, look: Callable[[], Awaitable[None]]) -> trio.Event:
        if look not in self._looked:
            self._looked[look] = trio.Event()
            self._nursery.start_soon(self._repeat, look)
        return self._looked[look]

    async def _repeat(self, look: Callable[[], Awaitable[None]]) -> None:
        while not self._looked[look].is_set() or trio.current_time() < self._until_s:
            await look()
            self._looked[look].set()
            await trio.sleep(self._journal.pause_s)
        del self._looked[look]

    async def _look_at_status(self) -> None:
        try:
            status = await cluster_status(self._node)
        except WormError as error:
            self._set("problem", details_of(error).model_dump())
            return
        self._set("nodes", status["map"].pop("nodes"))
        self._set("disks", status["map"].pop("disks"))
        self._set("repair", status.pop("repair"))
        self._set("jobs", status.pop("jobs"))
        self._set("status", status)
        self._set("problem", None)

    async def _look_at_alerts(self) -> None:
        with suppress(WormError):  # the topic `problem` reports a node that does not answer
            reply = await self._node.call(m.MONITORING_LIST_ALERTS, ListAlertsRequest())
            self._set("alerts", to_json(reply))

    def _set(self, topic: str, data: object) -> None:
        if self.state[topic] != data:
            self.state[topic] = data
            self._journal.add(VIEWERS, topic, data)
