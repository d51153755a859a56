"""A follower that etcd cannot help does not ask it in haste."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
import trio.testing

from wormfs.metadata.replica import GapError, Replica
from wormfs.node.replica import follower as follower_module
from wormfs.node.replica.follower import GAP_PAUSE_S, Follower
from wormfs.rpc.v1 import replication_pb2 as pb


class Stuck:
    """As a replica whose log in etcd has a hole soon after the follower's start."""

    sequence = 1
    durable_sequence = 1
    keeper = SimpleNamespace(needs_peer=False, space=SimpleNamespace(outgrown="", shortage="", warning=""))

    def __init__(self) -> None:
        self.asked = -1  # the first time there is no hole yet

    async def catch_up(self, *_: object) -> None:
        self.asked += 1
        await trio.lowlevel.checkpoint()
        if self.asked:
            raise GapError("a hole")


class Master:
    """As the connection to a master that pushes nothing."""

    async def call(self, *_: object, timeout_s: float) -> SimpleNamespace:
        await trio.lowlevel.checkpoint()
        return SimpleNamespace(message=pb.AcknowledgeReply(following=True))


@asynccontextmanager
async def connected(*_: object, **__: object) -> AsyncIterator[Master]:
    yield Master()


async def test_a_hole_that_stays_is_asked_for_with_pauses(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setattr(follower_module, "open_connection", connected)
    replica, none = Stuck(), cast("Any", None)
    follower = Follower(
        "node", cast("Replica", replica), none, none, ["x"], checked=lambda: None, rescue=none
    )
    with trio.move_on_after(10 * GAP_PAUSE_S):
        await follower.run()
    assert 5 <= replica.asked <= 11
