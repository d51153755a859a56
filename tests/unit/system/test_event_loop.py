"""A task waits in place only while the loop has no work. This also checks that trio still has those parts."""

import os
import signal
import socket
import threading

import pytest
import trio
import trio.testing

from wormfs.rpc.frames import KIND_REQUEST, pack_frame
from wormfs.rpc.link import FrameLink
from wormfs.system import event_loop
from wormfs.system.event_loop import WaitInPlace

pytestmark = pytest.mark.timeout(20)


@pytest.fixture
def event():
    descriptor = os.eventfd(0)
    yield descriptor
    os.close(descriptor)


async def test_it_waits_for_its_descriptor_while_the_loop_is_idle(event):
    await trio.testing.wait_all_tasks_blocked()
    threading.Timer(0.02, os.eventfd_write, (event, 1)).start()
    assert WaitInPlace(event).wait()


async def test_it_yields_to_a_task_that_can_run(event, nursery):
    os.eventfd_write(event, 1)
    await trio.testing.wait_all_tasks_blocked()
    nursery.start_soon(trio.lowlevel.checkpoint)
    assert not WaitInPlace(event).wait()


async def test_only_the_last_task_of_a_pass_waits(event):
    async def look():
        answers.append(place.wait())
        if len(answers) == 3:
            all_looked.set()
        await trio.sleep_forever()

    os.eventfd_write(event, 1)
    await trio.testing.wait_all_tasks_blocked()
    place, answers, all_looked = WaitInPlace(event), [], trio.Event()
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(look)
        await all_looked.wait()
        nursery.cancel_scope.cancel()
    assert answers == [False, False, True]


async def test_it_ends_at_a_deadline(event):
    await trio.testing.wait_all_tasks_blocked()
    with trio.move_on_after(0.02) as scope:
        assert not WaitInPlace(event).wait()
        assert trio.current_time() >= scope.deadline
        await trio.lowlevel.checkpoint()
    assert scope.cancelled_caught


async def test_it_ends_when_another_thread_has_work_for_the_loop(event):
    await trio.testing.wait_all_tasks_blocked()
    done = []
    threading.Timer(0.02, trio.lowlevel.current_trio_token().run_sync_soon, (done.append, 1)).start()
    assert not WaitInPlace(event).wait()
    await trio.testing.wait_all_tasks_blocked()
    assert done == [1]


@pytest.mark.parametrize("variables", [{}, {"runner": object(), "batch": []}], ids=["none", "other"])
async def test_nobody_waits_with_an_unknown_scheduler(event, monkeypatch, variables):
    monkeypatch.setattr(event_loop, "_scheduler_variables", lambda: variables)
    await trio.testing.wait_all_tasks_blocked()
    assert not WaitInPlace(event).wait()


async def test_a_cancelled_task_does_not_wait(event):
    os.eventfd_write(event, 1)
    await trio.testing.wait_all_tasks_blocked()
    with trio.CancelScope() as scope:
        scope.cancel()
        assert not WaitInPlace(event).wait()
        await trio.lowlevel.checkpoint()


async def test_nobody_waits_on_a_simulated_clock(event, autojump_clock):
    os.eventfd_write(event, 1)
    await trio.testing.wait_all_tasks_blocked()
    assert not WaitInPlace(event).wait()


async def test_it_yields_to_a_task_that_waits_for_an_idle_loop(event, nursery):
    os.eventfd_write(event, 1)
    nursery.start_soon(trio.testing.wait_all_tasks_blocked, 10)
    await trio.testing.wait_all_tasks_blocked()
    assert not WaitInPlace(event).wait()


async def test_a_link_gets_frames_without_a_task_switch_while_the_loop_is_idle():
    near, far = socket.socketpair()
    near.setblocking(False)
    link = FrameLink(near, is_server=True)
    with near, far:
        far.send(pack_frame(KIND_REQUEST, 1, 1, 0, b"first", 0))
        assert (await link.receive()).message == b"first"
        await trio.testing.wait_all_tasks_blocked()
        far.send(pack_frame(KIND_REQUEST, 1, 2, 0, b"second", 0))
        with trio.testing.assert_no_checkpoints():
            assert (await link.receive()).message == b"second"


def test_ctrl_c_reaches_the_main_task_and_not_the_one_that_waits(event):
    async def wait():
        threading.Timer(0.05, signal.pthread_kill, (threading.get_ident(), signal.SIGINT)).start()
        answers.append(WaitInPlace(event).wait())

    async def main():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            with pytest.raises(KeyboardInterrupt):
                await trio.sleep_forever()

    answers, handler = [], signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        trio.run(main)
    except* KeyboardInterrupt:
        answers.append("interrupted")
    finally:
        signal.signal(signal.SIGINT, handler)
    assert answers == [False]
