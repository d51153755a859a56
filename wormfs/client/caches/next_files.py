"""Fetches the stripes of a directory's next files while a program reads its files in order."""

from bisect import bisect_right
from dataclasses import dataclass

from wormfs.client.caches.fetched_ahead import Fetched, Page
from wormfs.client.content.stripes_ahead import StripesAhead, coded_bytes
from wormfs.core.lru import LruDict
from wormfs.rpc.v1 import filesystem_pb2

IN_ORDER_MIN = 3
"""Nothing is fetched before so many opens in a row came in order."""
FILES_MAX = 16
FILE_MAX_BYTES = 1 << 20
"""Longer files gain little, and a program may read only their start."""
_PAGES_MAX = 8


@dataclass(slots=True)
class _PageWalk:
    """A program's way through one page."""

    files: list[filesystem_pb2.DirEntry]  # short ones that have a stripe
    names: list[bytes]  # of `files`
    position: int = 0  # in `files`: after the file opened last
    fetched: int = 0  # in `files`: after the file fetched last


class NextFiles:
    """Prefetches the stripes of the files that a program will read next."""

    def __init__(self, stripes: StripesAhead) -> None:
        self._stripes = stripes
        self._walks = LruDict[Page, _PageWalk](_PAGES_MAX)
        self._in_order = 0

    def opened(self, found: Fetched) -> None:
        """A program opened a file of a page, and the kernel has none of its bytes."""
        if len(found.page.entries) == 1:  # the reply to a lookup must not evict the walks of real pages
            self._in_order += 1
            return
        walk = self._walks.get(found.page) or self._begin(found.page)
        position = bisect_right(walk.names, found.entry.name)
        self._in_order = self._in_order + 1 if 0 <= position - walk.position <= 1 else 0
        walk.position = position
        if self._in_order < IN_ORDER_MIN or walk.fetched == len(walk.files):
            return
        window = min(self._in_order, FILES_MAX)
        if walk.fetched > position + window // 2:  # fetch several at once: then each node wakes once
            return
        available_bytes = self._stripes.limit_bytes // 2
        for at, entry in enumerate(walk.files[position : position + window], position):
            available_bytes -= coded_bytes(entry.stripes[0])
            if available_bytes >= 0 and at >= walk.fetched:
                self._stripes.fetch(entry.inode, entry.stripes[0])
                walk.fetched = at + 1

    def _begin(self, page: Page) -> _PageWalk:
        files = [
            each
            for each in page.entries
            if each.has_content and each.stripes and each.attributes.size_bytes <= FILE_MAX_BYTES
        ]
        walk = _PageWalk(files, [each.name for each in files])
        self._walks.put(page, walk)
        return walk
