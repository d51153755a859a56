"""Workers, the retry helper and the bounded cache."""

import logging

import pytest
import trio

from wormfs.core.errors import NoSpaceError, NotMasterError, UnavailableError
from wormfs.core.lru import LruDict, SizedLru
from wormfs.system.retry import retry
from wormfs.system.worker import Worker, listing_workers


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
