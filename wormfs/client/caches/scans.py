"""Detects programs that go through directories in order, and decides what to fetch ahead for them.

This module does no I/O. A *miss* is a request for a name that had to go to the master. After some misses in a
directory, a page of its entries is fetched ahead. If programs used much of the earlier pages, fewer misses
are needed and the page is larger. So little is fetched in vain for programs that read in random order;
sweeps.py serves those.
"""

from dataclasses import dataclass, field

from wormfs.core.lru import LruDict

TREES = 0
"""Used in place of a directory's inode to count listings of directories."""
DIRECTORIES_MAX = 256
PLACES_MAX = 256
"""How many looked-up files are remembered, because programs may open them next."""
MISSES_FIRST = 3
MISSES_MAX = 64
"""The misses needed for each page if programs never use what was fetched."""
NAMES_FIRST = 32
NAMES_MAX = 256
"""The master needs some milliseconds for such a page, and answers no other request meanwhile."""
LISTED_MAX = 4096
"""How many listed directories are remembered, to detect that a program goes through the tree again."""
CONTENT_BYTES = 1 << 20
OPENED_ENOUGH = 3
"""A listing is requested with file content if this many files were opened since the last listing."""
LOOKUPS_WITH_CONTENT = 4
"""After a file was opened for reading, so many lookups ask for content, too."""


@dataclass(frozen=True, slots=True)
class FetchPlan:
    """What to fetch: a number of names, and up to `content_bytes` of small files' content."""

    names: int
    content_bytes: int


@dataclass(slots=True)
class Use:
    """How much of one page was used: it has `count` names, and programs asked for `used` of them."""

    directory: int
    count: int = 0
    used: int = 0
    opened: int = 0
    judged: bool = False
    is_followed: bool = False  # what comes after it was requested


@dataclass(slots=True)
class _Directory:
    misses_needed: int
    misses: int = 0
    opened: int = 0  # misses that opened a file
    names: int = NAMES_FIRST
    last: Use = field(default_factory=lambda: Use(0, judged=True))  # of the page fetched last


class Scans:
    """Detects directory scans, and plans their prefetching."""

    def __init__(self) -> None:
        self._directories = LruDict[int, _Directory](DIRECTORIES_MAX)
        self._misses_needed = MISSES_FIRST  # in a directory seen for the first time
        self._last = Use(0, judged=True)  # of the page fetched last, of any directory
        self._opened = 0  # files of listed directories, opened since the last request for a listing
        self._listed = LruDict[int, None](LISTED_MAX)  # directories of the walk under way
        self._places = LruDict[int, tuple[int, bytes]](PLACES_MAX)
        self._lookups_with_content = 0

    @property
    def files_are_read(self) -> bool:
        """Whether a program will probably open the file that it looks up next."""
        return self._lookups_with_content > 0

    def looked_up(self, inode: int, directory: int, name: bytes) -> None:
        """The master was asked for a name, and answered with this inode."""
        self._lookups_with_content -= self.files_are_read
        self._places.put(inode, (directory, name))

    def place(self, inode: int) -> tuple[int, bytes] | None:
        """Directory and name of an inode looked up lately."""
        return self._places.get(inode)

    def _seen(self, directory: int) -> _Directory:
        seen = self._directories.get(directory)
        if seen is None:
            needed = MISSES_FIRST if directory == TREES else self._misses_needed
            seen = _Directory(needed)
            self._directories.put(directory, seen)
        return seen

    def missed(self, directory: int, *, opening: bool = False) -> FetchPlan | None:
        """Count a miss: of a name, or (`opening`) of a file to open. Returns what to fetch ahead now."""
        seen = self._seen(directory)
        self._judge(seen.last)
        seen.misses += 1
        seen.opened += opening
        if opening:
            self._opens_in(directory)
        if seen.misses < seen.misses_needed:
            return None
        self._judge(self._last)
        return self._plan(seen, with_content=seen.opened > 0 or self.files_are_read)

    def _opens_in(self, directory: int) -> None:
        self._opened += directory in self._listed
        self._lookups_with_content = LOOKUPS_WITH_CONTENT

    def _plan(self, seen: _Directory, *, with_content: bool) -> FetchPlan:
        seen.misses = seen.opened = 0
        return FetchPlan(seen.names, CONTENT_BYTES if with_content else 0)

    def fetched(self, use: Use) -> None:
        """A page that was fetched ahead has arrived."""
        self._seen(use.directory).last = self._last = use

    def answered(self, use: Use, *, opening: bool = False) -> FetchPlan | None:
        """Count a request that a page answered. Returns what to fetch after this page now."""
        use.used += 1
        use.opened += opening
        if opening:
            self._opens_in(use.directory)
        if use.judged:
            return None
        if use.used * 2 >= use.count:
            self._judge(use)
        elif use.directory != TREES or self._seen(TREES).names < NAMES_MAX:
            return None  # in a long walk the master needs all the time that the program spends on a tree
        if use.is_followed:
            return None
        use.is_followed = True
        return self._plan(self._seen(use.directory), with_content=use.opened > 0)

    def _judge(self, use: Use) -> None:
        if use.judged:
            return
        use.judged = True
        seen = self._seen(use.directory)
        if use.used and use.used * 2 >= use.count:
            seen.names = min(seen.names * 2, NAMES_MAX)
            seen.misses_needed = self._misses_needed = 1
        elif use.used * 8 <= use.count:
            seen.names = NAMES_FIRST
            seen.misses_needed = min(max(seen.misses_needed, 2) * 2, MISSES_MAX)
            self._misses_needed = min(max(self._misses_needed, 2) * 2, MISSES_MAX)

    def listed(self, directory: int) -> None:
        """A program lists a directory. If it was listed before, a new walk begins: no file is opened yet."""
        if directory in self._listed:
            self._listed.clear()
            self._opened = 0
        self._listed.put(directory, None)
        seen = self._seen(directory)  # programs often use the names of a listing in order
        self._judge(seen.last)
        seen.misses_needed = min(seen.misses_needed, MISSES_FIRST)

    def was_listed(self, directory: int) -> bool:
        """Whether the walk under way has listed a directory."""
        return directory in self._listed

    def wants_content(self, directory: int) -> bool:
        """Whether a listing of this directory is part of a walk that reads the files."""
        return self._opened >= OPENED_ENOUGH and directory not in self._listed

    def listing_content_bytes(self) -> int:
        """How many bytes of file content to request with the next listing."""
        opened, self._opened = self._opened, 0
        return CONTENT_BYTES if opened >= OPENED_ENOUGH else 0
