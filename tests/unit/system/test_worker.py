"""Workers, the retry helper and the bounded cache."""

import logging

import pytest
import trio

from wormfs.core.errors import DataLossError, FatalError, NoSpaceError, NotMasterError, UnavailableError
from wormfs.core.lru import LruDict, SizedLru
from wormfs.system.retry import retry
from wormfs.system.worker import NodeWorker, Worker, due, item, listing_workers


@pytest.fixture(autouse=True)
def contained(monkeypatch):
    monkeypatch.setattr(Worker, "contains_bugs", True)


def scripted(outcomes, began_s, took_s=0):
    async def work():
        began_s.append(trio.current_time())
        await trio.sleep(took_s)
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    return work


async def test_a_worker_paces_itself_logs_a_cause_once_and_ends_with_the_mastership(autojump_clock, caplog):
    listed, began_s, full = {}, [], NoSpaceError("the disk is full")
    with listing_workers(listed):
        worker = Worker("trash", "empties it", logging.getLogger("trash"), level=logging.WARNING)
    await worker.run(scripted([full, full, None, NotMasterError()], began_s, 2), 1, retry_s=10, share=0.25)
    assert began_s == [1, 13, 25, 33]
    assert [each.message for each in caplog.records] == ["trash pauses: the disk is full"]
    assert listed == {"trash": worker}
    assert (worker.round_count, worker.busy_s, worker.failures_in_a_row) == (4, 8, 0)
    assert (worker.last_error, worker.last_error_s) == ("the disk is full", 15)


def grouped(*errors):
    return ExceptionGroup("outer", [ExceptionGroup("inner", errors)])


def trash(kind=Worker, **options):
    return kind("trash", "empties it", logging.getLogger("trash"), **options)


@pytest.mark.parametrize("bug", [KeyError(7), grouped(UnavailableError("away"), KeyError(7))])
async def test_a_bug_is_contained_with_a_backoff_and_an_alert(autojump_clock, caplog, bug):
    worker, began_s, alerts = trash(), [], []
    work = scripted([bug] * 8 + [None, grouped(NotMasterError())], began_s)

    async def woken_work():
        worker.wake()
        alerts.append(worker.alert)
        await work()

    await worker.run(woken_work, 1)
    assert began_s == [1, 2, 4, 8, 16, 32, 64, 124, 184, 184]
    assert alerts == ["", *["KeyError: 7"] * 8, ""]
    assert [each.exc_info[1] for each in caplog.records] == [bug]


@pytest.mark.parametrize("fatal", [FatalError(), DataLossError()])
async def test_a_fatal_error_passes_item_and_round_also_in_a_group(autojump_clock, fatal):
    def work():
        with item(1):
            raise error

    for error in (fatal, grouped(KeyError(), NotMasterError(), fatal)):
        with listing_workers(listed := {}), pytest.raises(type(error)), trio.fail_after(9):
            await trash(fatal=(DataLossError,)).run(work, 1)
        assert not listed


async def test_a_failing_item_is_skipped_and_the_others_go_on(autojump_clock):
    worker, tried_s, alerts = trash(), {"bad": [], "good": []}, []

    def work():
        for name in due(tried_s):
            with item(name):
                tried_s[name].append(trio.current_time())
                if name == "bad" and trio.current_time() < 8:
                    raise KeyError(name)
        alerts.append(bool(worker.alert))

    with trio.move_on_after(9.5):
        await worker.run(work, 1)
    assert tried_s == {"bad": [1, 2, 4, 8, 9], "good": [*range(1, 10)]}
    assert alerts == [True] * 7 + [False] * 2


async def test_a_node_worker_outlasts_masters_and_alerts_when_an_error_lasts(autojump_clock, nursery):
    worker, began_s = trash(NodeWorker, level=logging.WARNING), []
    nursery.start_soon(worker.run, scripted([NotMasterError("no master")] * 99, began_s))
    await trio.sleep(50)
    worker.wake()
    await trio.sleep(590)
    assert (began_s[:3], worker.alert) == ([50, 51, 53], "")
    await trio.sleep(70)
    assert worker.alert == "no master"


async def test_retries_slow_down_and_end_at_their_limit_or_at_another_error(autojump_clock):
    began_s, away, seen = [], UnavailableError("away"), []
    assert await retry(scripted([away] * 4 + [7], began_s), pause_s=1, pause_max_s=4, failed=seen.append) == 7
    assert (began_s, seen) == ([0, 1, 3, 7, 11], [away] * 4)
    with pytest.raises(UnavailableError):
        await retry(scripted([away] * 9, began_s), pause_s=1, limit_s=2.5)
    with pytest.raises(NoSpaceError):
        await retry(scripted([away, NoSpaceError()], began_s), pause_s=1)
    assert began_s[5:] == [11, 12, 13, 14, 14, 15]


def test_the_entry_that_was_put_longest_ago_is_evicted():
    cache = LruDict(2)
    assert [cache.put(key, value) for key, value in ("a1", "b2", "a3", "c4")] == [None, None, None, "2"]
    assert cache == {"a": "3", "c": "4"}


def test_a_sized_cache_evicts_by_bytes_and_by_count():
    cache = SizedLru(10, len, limit=3)
    assert [cache.put(*each) for each in enumerate(["aaaa", "bbbb"])] == [[], []]
    cache.move_to_end(0)
    assert cache.put(2, "ccc") == ["bbbb"]
    assert (cache.put(2, "c"), cache.put(3, "d"), cache.used_bytes) == ([], [], 6)
    assert (cache.put(4, "e"), cache.pop(3), cache.used_bytes) == (["aaaa"], "d", 2)
    assert (cache.put(5, "f" * 11), cache.used_bytes) == (["c", "e", "f" * 11], 0)
