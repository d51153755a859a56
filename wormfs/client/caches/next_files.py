"""Fetches the stripes and packs of a directory's next files while a program reads its files in order."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter

from wormfs.client.caches.fetched_ahead import Fetched, FetchedPage
from wormfs.client.content.packs_ahead import LONG_READ_BYTES, PacksAhead
from wormfs.client.content.stripe_content import coded_bytes
from wormfs.core.lru import LruDict
from wormfs.rpc.v1 import filesystem_pb2, types_pb2

IN_ORDER_MIN = 3
"""Nothing is fetched before so many opens in a row came in order."""
FILES_MAX = 16
FILE_MAX_BYTES = 1 << 20
"""Longer files gain little, and a program may read only their start."""
PACK_RUN_MIN = 8
"""A pack is fetched ahead if so many files in a row lie in it, and a program has opened as many in order."""
PACK_AHEAD_FILES = 128
_PACKS_CACHED_MIN = 4
"""A pack is fetched ahead only if the cache has space for so many."""
_PAGES_MAX = 8
_NAME = attrgetter("name")


@dataclass(slots=True)
class _PageWalk:
    """A program's way through one page."""

    files: list[filesystem_pb2.DirEntry]  # short ones that have a stripe
    names: list[bytes]  # of `files`
    pack_runs: list[int]  # in the page: the first entry of each run that is not fetched yet, last one first
    expected: int = -1  # in the page: the first entry of the run that was fetched last
    entry_position: int = 0  # in the page: after the file opened last
    position: int = 0  # in `files`: after the file opened last
    fetched: int = 0  # in `files`: after the file fetched last


def _pack_id(entry: filesystem_pb2.DirEntry) -> int:
    """0: the file is in no pack, or so long that it is read by itself."""
    is_short = entry.patches and entry.attributes.size_bytes < LONG_READ_BYTES
    return entry.stripes[0].stripe_id if is_short else 0


def _pack_runs(entries: Sequence[filesystem_pb2.DirEntry]) -> Iterator[int]:
    """Where each long run of entries begins that lie in one pack."""
    position = 0
    for stripe_id, run in groupby(entries, _pack_id):
        count = len(list(run))
        if stripe_id and count >= PACK_RUN_MIN:
            yield position
        position += count


class NextFiles:
    """Prefetches the stripes of the files that a program will read next."""

    def __init__(
        self, packs: PacksAhead, expect: Callable[[int, types_pb2.Stripe], None], limit_bytes: int
    ) -> None:
        """`expect(inode, stripe)` fetches a stripe. `limit_bytes`: for the short stripes of one window."""
        self._packs = packs
        self._expect = expect
        self._limit_bytes = limit_bytes
        self._entries_in_order = 0
        self._walks = LruDict[FetchedPage, _PageWalk](_PAGES_MAX)
        self._in_order = 0

    def opened(self, found: Fetched) -> None:
        """A program opened a file of a page, and the kernel has none of its bytes."""
        if len(found.page.entries) == 1:  # the reply to a lookup must not evict the walks of real pages
            self._in_order += 1
            return
        walk = self._walks.get(found.page) or self._begin(found.page)
        self._follow_packs(walk, found)
        position = bisect_right(walk.names, found.entry.name)
        self._in_order = self._in_order + 1 if 0 <= position - walk.position <= 1 else 0
        walk.position = position
        if (
            self._in_order < IN_ORDER_MIN
            or not self._packs.reads_whole_files
            or walk.fetched == len(walk.files)
        ):
            return
        window = min(self._in_order, FILES_MAX)
        if walk.fetched > position + window // 2:  # fetch several at once: then each node wakes once
            return
        available_bytes = self._limit_bytes
        for at, entry in enumerate(walk.files[position : position + window], position):
            available_bytes -= coded_bytes(entry.stripes[0])
            if available_bytes >= 0 and at >= walk.fetched:
                self._expect(entry.inode, entry.stripes[0])
                walk.fetched = at + 1

    def _follow_packs(self, walk: _PageWalk, found: Fetched) -> None:
        entries, runs = found.page.entries, walk.pack_runs
        position = bisect_right(entries, found.entry.name, key=_NAME)
        self._entries_in_order = self._entries_in_order + 1 if position == walk.entry_position + 1 else 0
        walk.entry_position = position
        if self._entries_in_order < PACK_RUN_MIN or position <= walk.expected:  # one pack ahead is enough
            return
        while runs and runs[-1] < position - 1:
            runs.pop()
        # A program that stops soon has caused few bytes to be fetched in vain.
        if runs and runs[-1] < position + min(self._entries_in_order, PACK_AHEAD_FILES):
            walk.expected = runs.pop()
            first = entries[walk.expected]
            fits = _PACKS_CACHED_MIN * first.stripes[0].length_bytes <= self._packs.limit_bytes
            if fits and self._packs.reads_whole_files:
                self._expect(first.inode, first.stripes[0])

    def _begin(self, page: FetchedPage) -> _PageWalk:
        files = [
            each
            for each in page.entries
            if each.has_content and each.stripes and each.attributes.size_bytes <= FILE_MAX_BYTES
        ]
        walk = _PageWalk(files, [each.name for each in files], [*_pack_runs(page.entries)][::-1])
        self._walks.put(page, walk)
        return walk
