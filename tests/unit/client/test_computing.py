import threading

import pytest
import trio

from wormfs.client.content.computing import compute


async def test_work_runs_in_a_thread_although_the_program_uses_all_of_trios():
    limiter = trio.to_thread.current_default_thread_limiter()
    limiter.total_tokens = 1
    async with limiter:
        with trio.fail_after(20):
            assert await compute(threading.get_ident) != threading.get_ident()


async def test_work_runs_in_the_loop_if_no_thread_can_be_started(monkeypatch):
    async def refuse(*_, **__):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(trio.to_thread, "run_sync", refuse)
    assert await compute(threading.get_ident) == threading.get_ident()


async def test_work_that_fails_is_not_repeated():
    def fail():
        tries.append(1)
        raise RuntimeError("a bug")

    tries = []
    with pytest.raises(RuntimeError, match="a bug"):
        await compute(fail)
    assert tries == [1]
