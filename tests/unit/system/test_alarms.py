"""Waits that share one cancel scope end as if each had its own."""

import socket
from math import inf
from random import Random

import pytest
import trio
import trio.testing

from wormfs.system import alarms
from wormfs.system.alarms import Alarm


async def test_each_wait_ends_at_its_deadline_its_wakeup_or_its_cancellation(autojump_clock):
    async def wait_often(random):
        alarm = Alarm()

        async def wake_at(at_s):
            await trio.sleep_until(at_s)
            alarm.wake()

        for _ in range(30):
            deadline_s, woken_s, cancelled_s = (trio.current_time() + random.random() for _ in range(3))
            deadline_s, result = random.choice((deadline_s, deadline_s, inf)), None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wake_at, woken_s)
                with trio.move_on_at(cancelled_s):
                    result = await alarm.wait(deadline_s)
                nursery.cancel_scope.cancel()
            at_s, wanted = min((deadline_s, False), (woken_s, True), (cancelled_s, None))
            assert (trio.current_time(), result) == (pytest.approx(at_s), wanted)

    async with trio.open_nursery() as nursery:
        for seed in range(20):
            nursery.start_soon(wait_often, Random(seed))


async def test_a_deadline_in_the_past_ends_the_wait_and_an_earlier_wakeup_does_not_count():
    alarm = Alarm()
    alarm.wake()
    assert await alarm.wait(trio.current_time() - 1) is False


async def test_the_deadlines_of_waits_that_have_ended_do_not_pile_up():
    alarm = Alarm()
    for _ in range(1000):
        trio.lowlevel.current_trio_token().run_sync_soon(alarm.wake)
        assert await alarm.wait(trio.current_time() + 3600)
    assert len(alarms._clock.get()._heap) < 100


async def test_what_has_arrived_during_a_stall_is_read_before_an_alarm_rings(mock_clock):
    async def read():
        await trio.lowlevel.wait_readable(ours)
        order.append(ours.recv(9))

    async def wait():
        await Alarm().wait(trio.current_time() + 1)
        order.append("late")

    ours, theirs = socket.socketpair()
    with ours, theirs:
        for _ in range(20):
            order = []
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                nursery.start_soon(wait)
                await trio.testing.wait_all_tasks_blocked()
                theirs.send(b"reply")
                mock_clock.jump(2)
            assert order == [b"reply", "late"]
