"""Two transactions of the log under way at once, in each order in which etcd may take and answer them."""

from itertools import permutations
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from wormfs.core.errors import NotMasterError, UnavailableError, UncertainError
from wormfs.etcd.types import prefix_end, put
from wormfs.metadata.log.election import Mastership
from wormfs.metadata.log.etcd import CROWD, GATHER_S, LINGER_S, EtcdLog
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.rpc.v1 import replication_pb2
from wormfs.sim.etcd_store import EtcdStore

KEYS = EtcdKeys("cluster")


class World:
    """A log whose etcd takes and answers each request when the test says so, or at once when `is_prompt`."""

    def __init__(self):
        self.store = EtcdStore(trio.current_time, lambda _: None)
        self.store.txn((), (put(KEYS.epoch, b"1"),), ())
        self.requests, self.copied, self.last_sequence, self.is_prompt = [], [], 0, False
        self.mastership = Mastership(self, 1, 1, float("inf"), trio.current_time)
        self.log = EtcdLog(self, self, KEYS, self.mastership, b"")

    def append_all(self, records):
        self.copied += [record.sequence for record in records]
        self.last_sequence = self.copied[-1]

    async def quick_txn(self, *steps, timeout_s):
        request = SimpleNamespace(steps=steps, answer=None, answered=trio.Event())
        self.requests.append(request)
        if self.is_prompt:
            return self.store.txn(*steps)
        await request.answered.wait()
        if request.answer is None:
            raise UncertainError("no reply")
        return request.answer

    async def agreed(self, key):
        return self.store.range(key).kvs

    async def send(self, count):
        for _ in range(count):
            self.log.append(self.log.last_sequence + 1, b"%d" % (self.log.last_sequence + 1))
            self.log.hurry()
            await trio.testing.wait_all_tasks_blocked()

    async def step(self, what, number):
        request = self.requests[number]
        if what == "take":
            request.answer = self.store.txn(*request.steps)
        else:
            request.answered.set()
        await trio.testing.wait_all_tasks_blocked()

    def stored(self):
        batches = self.store.range(KEYS.log, prefix_end(KEYS.log)).kvs
        return [int(each) for kv in batches for each in replication_pb2.LogBatch.FromString(kv.value).entries]


@pytest.fixture
async def world(nursery):
    made = World()
    nursery.start_soon(made.log.run)
    return made


STEPS = [(what, number) for what in ("take", "answer") for number in (0, 1)]


@pytest.mark.parametrize("steps", list(permutations(STEPS)), ids=str)
async def test_entries_are_committed_once_and_in_order(world, steps):
    """An answer before the request is taken is a timeout, and the request arrives late."""
    await world.send(4)
    assert len(world.requests) == 2
    world.is_prompt = True
    for step in steps:
        await world.step(*step)
        assert world.log.durable_sequence <= len(world.stored())
    await world.log.wait_durable(4)
    assert world.stored() == world.copied == [1, 2, 3, 4]
    assert not world.mastership.ended


async def test_the_second_reply_commits_both(world):
    await world.send(2)
    for step in (("take", 0), ("take", 1), ("answer", 1)):
        await world.step(*step)
    assert world.log.durable_sequence == 2


async def test_a_master_that_is_deposed_between_two_transactions_commits_the_first_only(world):
    await world.send(2)
    await world.step("take", 0)
    world.store.txn((), (put(KEYS.epoch, b"2"),), ())
    world.is_prompt = True
    for step in (("take", 1), ("answer", 1), ("answer", 0)):
        await world.step(*step)
    with pytest.raises(NotMasterError, match="another node"):
        await world.log.wait_durable(2)
    assert world.stored() == world.copied == [1]


@pytest.mark.parametrize("disagreements", [0, 2])
async def test_a_refusal_by_one_damaged_member_deposes_no_master(world, disagreements):
    damaged = EtcdStore(trio.current_time, lambda _: None)
    damaged.txn((), (put(KEYS.epoch, b"0"),), ())
    errors = [UnavailableError("the members disagree")] * disagreements

    async def answered_by_damaged(*steps, timeout_s):
        world.store.txn(*steps)
        return damaged.txn(*steps)

    async def agreed(key):
        if errors:
            raise errors.pop()
        return world.store.range(key).kvs

    world.quick_txn, world.agreed = answered_by_damaged, agreed
    await world.send(4)
    await world.log.wait_durable(4)
    assert world.stored() == world.copied == [1, 2, 3, 4]
    assert not world.mastership.ended


async def test_entries_that_nobody_waits_for_linger_beside_a_running_transaction(
    world, nursery, autojump_clock
):
    await world.send(1)
    world.log.append(2, b"2")
    nursery.start_soon(world.log.wait_durable, 1)
    await trio.sleep(LINGER_S / 2)
    assert len(world.requests) == 1
    await trio.sleep(LINGER_S)
    assert len(world.requests) == 2


async def test_many_waiting_requests_share_one_transaction_at_a_time(world, nursery):
    await world.send(1)
    for _ in range(CROWD):
        nursery.start_soon(world.log.wait_durable, 1)
    await world.step("take", 0)
    await world.step("answer", 0)
    await world.send(3)
    assert len(world.requests) == 2
    world.is_prompt = True
    await world.step("take", 1)
    await world.step("answer", 1)
    assert (len(world.requests), world.stored()) == (3, [1, 2, 3, 4])


async def _burst(world, nursery, count, crowd=CROWD):
    """After a commit for which `crowd` requests waited, one request begins in each turn of the event loop."""
    await world.send(1)
    for _ in range(crowd):
        nursery.start_soon(world.log.wait_durable, 1)
    await world.step("take", 0)
    await world.step("answer", 0)
    for sequence in range(2, 2 + count):
        world.log.append(sequence, b"%d" % sequence)
        nursery.start_soon(world.log.wait_durable, sequence)
        await trio.lowlevel.checkpoint()
        yield


async def test_requests_that_arrive_together_share_one_transaction_at_once(world, nursery, autojump_clock):
    began_s = trio.current_time()
    async for _ in _burst(world, nursery, 20):
        pass
    await trio.testing.wait_all_tasks_blocked()
    await world.step("take", 1)
    assert (world.stored(), trio.current_time()) == (list(range(1, 22)), began_s)


@pytest.mark.parametrize(("crowd", "most"), [(1, 3), (CROWD, 3 + 9 + 3)])
async def test_endless_requests_do_not_hold_a_transaction_back(world, nursery, autojump_clock, crowd, most):
    """The log wakes within 3 turns. A crowd adds 9 for GATHER_S, and 3 between two looks at the clock."""
    async for _ in _burst(world, nursery, 30, crowd):
        autojump_clock.jump(GATHER_S / 8)
    await world.step("take", 1)
    assert 1 < len(world.stored()) <= 1 + most


def _wait(world, released):
    """Append an entry, and wait for it without a task. `released` gets its number, or the error."""
    sequence = world.log.last_sequence + 1
    world.log.append(sequence, b"%d" % sequence)

    def release(error):
        released.append(error or sequence)

    world.log.waiters.add(release)
    return release


async def test_a_commit_releases_its_own_waiters_and_no_later_ones(world):
    released = []
    _, gone, _ = [_wait(world, released) for _ in range(3)]
    await trio.testing.wait_all_tasks_blocked()
    _wait(world, released)
    world.log.waiters.remove(gone)
    await world.step("take", 0)
    assert released == []
    await world.step("answer", 0)
    assert released == world.stored()[::2] == [1, 3]
    await world.step("take", 1)
    await world.step("answer", 1)
    assert (released, len(world.requests)) == ([1, 3, 4], 2)


async def test_waiters_are_released_only_while_the_mastership_is_sure(world):
    released, world.is_prompt = [], True
    world.mastership._valid_until_s = 0
    _wait(world, released)
    await trio.testing.wait_all_tasks_blocked()
    assert (world.stored(), released) == ([1], [])
    world.mastership._valid_until_s = float("inf")
    world.mastership._notify()
    await trio.testing.wait_all_tasks_blocked()
    assert released == [1]


async def test_the_end_of_the_mastership_fails_all_waiters_and_later_ones(world):
    released = []
    for _ in range(2):
        _wait(world, released)
    world.mastership.end("a test")
    await trio.testing.wait_all_tasks_blocked()
    world.log.waiters.add(released.append)
    assert [type(each) for each in released] == [NotMasterError] * 3


async def test_an_entry_behind_a_committed_one_lingers_for_its_whole_time(world, autojump_clock):
    world.is_prompt = True
    await world.send(1)
    await trio.sleep(0.9 * LINGER_S)
    world.log.append(2, b"2")
    await trio.sleep(0.9 * LINGER_S)
    assert world.stored() == [1]
    await trio.sleep(0.2 * LINGER_S)
    assert world.stored() == [1, 2]


async def test_waiters_without_tasks_that_arrive_together_share_one_transaction(world, autojump_clock):
    released = []
    for _ in range(CROWD):
        _wait(world, released)
    await trio.testing.wait_all_tasks_blocked()
    await world.step("take", 0)
    await world.step("answer", 0)
    world.is_prompt = True
    for _ in range(20):
        _wait(world, released)
        await trio.lowlevel.checkpoint()
    await trio.testing.wait_all_tasks_blocked()
    assert (len(world.requests), len(released)) == (2, CROWD + 20)
