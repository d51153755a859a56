"""How often a gateway asks about a key."""

import pytest
import trio

from wormfs.core.errors import NotMasterError, UnavailableError
from wormfs.rpc import methods as m
from wormfs.rpc.v1.s3_keys_pb2 import FindS3KeyReply
from wormfs.s3.callers import CACHED_S, REFUSALS_PER_S, Callers

KEY = "WORM" + "A" * 16


class Node:
    """Its secret is the number of the call."""

    count = 0
    has_master = True

    async def call(self, method, *_):
        self.count += 1
        reply = FindS3KeyReply(secret_key=str(self.count), person={"rights": {"role": 1}})
        await trio.sleep(0.1 if method is m.S3KEYS_FIND_S3_KEY else 0)
        if not self.has_master:
            raise NotMasterError("no master")
        return reply


async def test_requests_share_a_call_but_a_fresh_one_takes_none_that_began_earlier(autojump_clock):
    node = Node()
    callers = Callers(node)
    assert [(await callers.find(KEY, "")).secret for _ in range(3)] == ["1"] * 3
    await trio.sleep(CACHED_S)
    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(callers.find, KEY, "")
        await trio.sleep(0.05)
        assert (await callers.find(KEY, "", fresh=True)).secret == "3"
    assert node.count == 3
    node.has_master = False
    await trio.sleep(CACHED_S)
    with pytest.raises(UnavailableError):
        await callers.find(KEY, "")


async def test_refusals_are_limited_in_each_second(autojump_clock):
    node = Node()
    callers = Callers(node)
    for _ in range(2):
        for _ in range(100):
            await callers.refused(None, "", "GetObject", "denied")
        await trio.sleep(1)
    assert node.count == 2 * REFUSALS_PER_S
