"""The policy of readahead: what programs earn, and what they cost."""

from random import Random

import pytest

from wormfs.client.content import read_ahead
from wormfs.client.content.read_ahead import HEAD_START_BYTES, ReadPattern, ReadWindows

KIB, MIB = 1 << 10, 1 << 20
STEP, STRIPE, BUDGET = 256 * KIB, 4 * MIB, 32 * MIB


class File:
    """A handle. `fetched` has the ranges that were fetched ahead."""

    def __init__(self, policy, size=1 << 40):
        self.policy, self.size, self.pattern, self.fetched = policy, size, ReadPattern(), []

    def read(self, start, length, step=STEP):
        for at in range(start, min(start + length, self.size), step):
            self.run = self.pattern.note(at, min(step, self.size - at))
            if wanted := self.policy.plan(
                self.run, at, min(self.size, self.pattern.end_bytes), STRIPE, BUDGET
            ):
                self.fetched.append(wanted)
        self.run.is_at_end = self.run.end_bytes == self.size
        return self

    @property
    def unused_bytes(self):
        return max(0, self.run.ahead_bytes - self.run.end_bytes)


def test_a_long_run_gets_the_whole_budget_in_whole_stripes():
    film = File(ReadWindows(BUDGET)).read(0, 200 * MIB)
    assert [each.stop for each in film.fetched[:-1]] == [each.start for each in film.fetched[1:]]
    late = [each for each in film.fetched if each.start > 40 * MIB]
    assert all(each.start % STRIPE == each.stop % STRIPE == 0 and len(each) >= 3 * STRIPE for each in late)
    assert BUDGET // 2 <= film.unused_bytes <= BUDGET


@pytest.mark.parametrize("length", [4 * KIB, 64 * KIB, 256 * KIB, MIB, MIB + STEP])
def test_the_heads_of_files_cost_nothing_more(length):
    policy = ReadWindows(BUDGET)
    assert not any(File(policy).read(0, length, min(length, STEP)).unused_bytes for _ in range(40))


@pytest.mark.parametrize("seed", range(10))
def test_runs_of_any_length_waste_less_than_they_read(seed):
    policy, random, read_bytes, wasted_bytes = ReadWindows(BUDGET), Random(seed), 0, 0
    file, lengths = File(policy), [random.randint(1, 1 << random.randrange(9)) * STEP for _ in range(3)]
    for number in range(60):
        length = random.choice(lengths)
        read_bytes += length
        wasted_bytes += file.read(number << 30, length).unused_bytes
        assert wasted_bytes <= read_bytes + HEAD_START_BYTES


def test_abandoned_runs_shrink_the_windows_until_their_bytes_have_aged():
    policy = ReadWindows(BUDGET)
    wasted = [File(policy).read(0, 5 * MIB).unused_bytes for _ in range(10)]
    assert wasted[-1] * 4 <= wasted[0]
    assert File(policy).read(0, 200 * MIB).unused_bytes >= BUDGET // 2


def test_a_run_pays_for_bytes_that_were_evicted_before_it_came():
    film = File(ReadWindows(BUDGET)).read(0, 100 * MIB)
    for at in range(100 * MIB, 200 * MIB, STEP):
        film.read(at, STEP).run.missed(at, STEP)
    assert film.unused_bytes < MIB


@pytest.mark.parametrize("count", [2, 100, 500])
def test_interleaved_runs_of_one_handle_share_the_budget(count):
    file, unused = File(ReadWindows(BUDGET)), {}
    for at in range(0, 4 * MIB if count > 2 else 64 * MIB, STEP):
        for number in range(count):
            unused[number] = file.read((number << 30) + at, STEP).unused_bytes
        assert sum(unused.values()) <= BUDGET
    assert count > 2 or min(unused.values()) >= BUDGET // 4


def test_files_get_a_head_start_while_the_last_ones_were_read_whole():
    policy = ReadWindows(BUDGET)
    photos = [File(policy, 5_000_000).read(0, 5_000_000) for _ in range(16)]
    assert photos[1].fetched[0].start > MIB
    assert photos[-1].fetched == [range(5_000_000)]
    heads = [File(policy, 5_000_000).read(0, STEP).unused_bytes for _ in range(16)]
    assert heads[0] > 0 == sum(heads[1:])


@pytest.mark.parametrize(
    ("length", "stride"), [(STEP, 2 * STEP), (MIB, 3 * MIB // 2), (MIB, -MIB), (STEP, -STEP)]
)
def test_strided_and_backward_reads_are_short_runs(length, stride):
    file = File(ReadWindows(BUDGET))
    for number in range(100):
        assert file.read((1 << 30) + number * stride, length).unused_bytes == 0


def test_reads_that_overtake_each_other_or_come_again_are_one_run():
    pattern = ReadPattern()
    runs = [pattern.note(number * STEP, STEP) for number in (0, 2, 3, 1, 4, 2, 3, 4)]
    assert runs[-1] is runs[0]
    assert (runs[0].start_bytes, runs[0].end_bytes) == (0, 5 * STEP)


def test_a_run_goes_on_behind_pages_that_the_kernel_has():
    film = File(ReadWindows(BUDGET))
    for at in range(0, 64 * MIB, MIB):
        film.read(at, MIB - 64 * KIB, 64 * KIB)
    assert film.unused_bytes >= BUDGET // 2


def test_a_second_pass_is_read_ahead_again():
    film = File(ReadWindows(BUDGET), 64 * MIB).read(0, 64 * MIB)
    assert film.read(0, 32 * MIB).unused_bytes >= BUDGET // 4


def test_a_stream_outlives_the_random_reads_of_its_handle():
    pattern, random = ReadPattern(), Random(1)
    for number in range(100):
        run = pattern.note(number * STEP, STEP)
        for _ in range(50):
            pattern.note(random.randrange(1 << 30, 1 << 40), 4096)
    assert run.start_bytes == 0
    assert len(pattern._runs) <= read_ahead.RUNS_MAX


def test_an_expected_range_is_fetched_at_once_and_no_further():
    file = File(ReadWindows(BUDGET))
    file.pattern.expect(MIB, 10 * MIB)
    assert file.read(MIB, 9 * MIB).fetched == [range(MIB, 10 * MIB)]


def test_files_that_are_read_side_by_side_do_not_shorten_each_others_head_start():
    policy = ReadWindows(BUDGET)
    for _ in range(3):
        photos = [File(policy, 5_000_000) for _ in range(4)]
        for at in range(0, 5_000_000, STEP):
            for photo in photos:
                photo.read(at, STEP)
    # At its first read, a file cannot tell yet that the others go on.
    assert all(photo.fetched in ([range(5_000_000)], [range(STEP, 5_000_000)]) for photo in photos)
