"""Decides how far reads are fetched ahead. Pure: the reader reports reads, and fetches what it is told.

A *run* is a sequence of adjoining reads through one handle. Its window is earned in two ways:
- The run earns a byte with each byte that it reads, and pays for what was fetched for it in vain.
- If most recent runs, and at least two, went further, it gets a head start: as far as all of those went.

All runs that have unused bytes share one budget. A run that was abandoned keeps its share until the cache has
probably evicted its bytes. So the more is wasted, the smaller all windows get.
"""

from bisect import bisect_left, insort
from collections import OrderedDict, deque
from dataclasses import dataclass
from operator import attrgetter

from wormfs.core.limits import FILE_SIZE_MAX_BYTES

WINDOW_MIN_BYTES = 256 << 10
"""Shorter runs and windows are left to the kernel's own readahead (fuse_client/device.py)."""
UNEARNED_BYTES = 5 * WINDOW_MIN_BYTES
"""The start of a run earns nothing: a mount cannot tell the kernel's readahead from a program's reads."""
HEAD_START_BYTES = 4 << 20
REREAD_BYTES = 2 << 20
"""A read so far behind a run's end belongs to the run: the kernel asks again for pages that a recall took."""
_SKIPPED_SHARE = 4
"""A run may skip its length divided by this: the kernel does not ask for pages that it has."""
WASTE_PRICE = 3
"""A run loses so many bytes of credit for each wasted byte."""
RECENT_RUNS = 16
RUNS_MAX = 1024
"""Of one handle. When it has more, it forgets the third of them that it has not used for longest."""
_END = attrgetter("end_bytes")


@dataclass(slots=True, eq=False)
class Run:
    """The bytes [start, end) of a file, which were read in order."""

    start_bytes: int
    end_bytes: int
    first_read: int  # in the count of its handle's reads
    last_read: int = 0
    skipped_bytes: int = 0
    counted_bytes: int = 0  # of those that it has read, that `credit_bytes` includes
    first_counted_bytes: int = 0  # the clock of ReadWindows at its first counted read, and at its last
    last_counted_bytes: int = 0
    credit_bytes: int = 0
    ahead_bytes: int = 0  # the end of what was fetched ahead
    is_begun: bool = False  # the reader has seen its first read
    is_at_end: bool = False  # of the file

    @property
    def wants_window(self) -> bool:
        """Whether it is long enough for readahead, or is expected to become so."""
        return self.end_bytes - self.start_bytes >= WINDOW_MIN_BYTES or self.credit_bytes > 0

    @property
    def vouched_bytes(self) -> int:
        """The length that it suggests for other runs. Had its file been longer, it would have gone on."""
        return (self.end_bytes - self.start_bytes) * (2 if self.is_at_end else 1)

    def may_skip_to(self, offset_bytes: int) -> bool:
        """Whether a read behind its end continues it."""
        gap = offset_bytes - self.end_bytes
        is_small = (self.skipped_bytes + gap) * _SKIPPED_SHARE <= self.end_bytes - self.start_bytes
        return is_small and gap <= REREAD_BYTES

    def missed(self, offset_bytes: int, length_bytes: int) -> None:
        """A read had to fetch bytes. If they were fetched ahead, they were evicted or replaced since."""
        if offset_bytes < self.ahead_bytes:
            self.credit_bytes = max(0, self.credit_bytes - WASTE_PRICE * length_bytes)


class ReadPattern:
    """The runs of one handle. Threads may read different parts of a file through it."""

    __slots__ = ("_reads", "_runs", "end_bytes")

    def __init__(self) -> None:
        self._runs: list[Run] = []  # by their ends
        self._reads = 0
        self.end_bytes = FILE_SIZE_MAX_BYTES  # of readahead

    def expect(self, start_bytes: int, end_bytes: int) -> None:
        """The bytes [start, end) will be read in order, and perhaps none behind them."""
        self.note(start_bytes, 0).credit_bytes = FILE_SIZE_MAX_BYTES
        self.end_bytes = end_bytes

    def note(self, offset_bytes: int, length_bytes: int) -> Run:
        """Record a read, and return its run. To record it again changes nothing."""
        runs, end = self._runs, offset_bytes + length_bytes
        self._reads += 1
        at = bisect_left(runs, offset_bytes, key=_END)
        if (
            at < len(runs)
            and runs[at].start_bytes <= offset_bytes
            and runs[at].end_bytes <= end + REREAD_BYTES
        ):
            run = runs.pop(at)
            run.end_bytes = max(run.end_bytes, end)
            # Reads that overtook this one have begun a run of their own.
            while at < len(runs) and runs[at].start_bytes == run.end_bytes:
                if runs[at].first_read < run.first_read:
                    break
                run.end_bytes = runs.pop(at).end_bytes
        elif at and runs[at - 1].may_skip_to(offset_bytes):
            run = runs.pop(at - 1)
            run.skipped_bytes += offset_bytes - run.end_bytes
            run.end_bytes = end
        else:
            run = Run(offset_bytes, end, self._reads)
        run.last_read = self._reads
        insort(runs, run, key=_END)
        if len(runs) > RUNS_MAX:
            oldest = sorted([each.last_read for each in runs])[RUNS_MAX // 3]
            self._runs = [each for each in runs if each.last_read >= oldest]
        return run


class ReadWindows:
    """The windows of all runs of a client. `budget_bytes`: half of the cache."""

    def __init__(self, budget_bytes: int) -> None:
        self._budget_bytes = budget_bytes
        self._read_bytes = 0  # by all runs: the clock by which the cache ages
        self._holders: OrderedDict[Run, int] = OrderedDict()  # with unused bytes; the clock at the last read
        self._recent: deque[Run] = deque(maxlen=RECENT_RUNS)

    def plan(self, run: Run, offset_bytes: int, end_bytes: int, stripe_bytes: int, most_bytes: int) -> range:
        """The bytes to fetch for a run that reads at an offset. They include that read, if it is not ahead.

        `end_bytes`: nothing behind it may be fetched. `most_bytes`: a limit for the window.
        """
        if not run.wants_window:
            return range(0)
        self._count(run)
        window = min(self._window_bytes(run), most_bytes)
        wanted = range(0)
        # The window is filled when half of it is empty: a node then wakes once for several chunks.
        if window >= WINDOW_MIN_BYTES and run.ahead_bytes - run.end_bytes < window // 2:
            until, unit = run.end_bytes + window, stripe_bytes
            while unit > window // 2:
                unit //= 2
            until = end_bytes if end_bytes - until < window // 2 else until - until % unit
            if until > max(run.ahead_bytes, run.end_bytes):
                wanted, run.ahead_bytes = range(max(run.ahead_bytes, offset_bytes), until), until
        if run.ahead_bytes > run.end_bytes:
            self._holders[run] = self._read_bytes
        return wanted

    def _count(self, run: Run) -> None:
        """Credit the run with its new bytes, and leave only the other holders."""
        if not run.counted_bytes:
            self._recent.append(run)
            run.first_counted_bytes = self._read_bytes
        new_bytes = run.end_bytes - run.start_bytes - run.skipped_bytes - run.counted_bytes
        run.counted_bytes += new_bytes
        run.credit_bytes = min(run.credit_bytes + new_bytes, self._budget_bytes + UNEARNED_BYTES)
        self._read_bytes += new_bytes
        run.last_counted_bytes = self._read_bytes
        holders = self._holders
        holders.pop(run, None)
        while holders and self._read_bytes - next(iter(holders.values())) > 2 * self._budget_bytes:
            holders.popitem(last=False)

    def _window_bytes(self, run: Run) -> int:
        sharers = len(self._holders) + 1
        earned = max(0, run.credit_bytes - UNEARNED_BYTES)
        if earned < self._budget_bytes:
            earned += sharers * self._head_start_bytes(run)
        return min(earned, self._budget_bytes) // sharers

    def _head_start_bytes(self, run: Run) -> int:
        length = run.end_bytes - run.start_bytes
        # Runs that go on beside this one have not shown yet how far they go.
        ended = (
            each
            for each in self._recent
            if each.is_at_end or each.last_counted_bytes <= run.first_counted_bytes
        )
        others = [each.vouched_bytes for each in ended if each is not run]
        longer = [each for each in others if each >= length]
        return min(min(longer) - length, HEAD_START_BYTES) if 2 * len(longer) >= max(len(others), 4) else 0
