"""Open directories: where a listing stands, and what its offsets mean.

A program may go back to any offset that it got (seekdir), also after the name there was removed. So no name
can be forgotten. But programs rarely go far back, and sorted names compress well.

An NFS server opens a directory anew for each READDIR, and seeks to the offset that its client got last: the
*cookie*. The offsets of `OpenDirectory` mean nothing then. A cookie is the hash of the name after which the
listing goes on. So it stays valid after the close and on every mount, whichever names come and go.
"""

import os
import zlib
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from xxhash import xxh3_64_intdigest

from wormfs.client.content.entries import DirPage
from wormfs.client.journal.records import Journal, JournalKind, JournalRecord
from wormfs.core.limits import LISTING_PAGE_DEFAULT

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem


BLOCK_NAMES = 4_096
_SEPARATOR = b"/"  # no name has it
KEPT_OFFSETS = 16_384
"""A rewind forgets the offsets of a changing directory beyond this count: a daemon may scan it for ever."""
STALE_MAX = 10_000
"""If more changes of a page were noted, the page is fetched again."""
_NO_PAGE = DirPage([], [], [], end=False)


FIRST_COOKIE = 1 << 62
REMEMBERED = 16_384
"""The names of at least so many of the last cookies are in memory."""


class GivenNames:
    """A list of names that grows at its end. All but the last one or two blocks are compressed."""

    __slots__ = ("_blocks", "_recent", "_unpacked")

    def __init__(self) -> None:
        self._blocks: list[bytes] = []
        self._recent: list[bytes] = []
        self._unpacked: dict[int, list[bytes]] = {}  # the block that was read last

    def __len__(self) -> int:
        return BLOCK_NAMES * len(self._blocks) + len(self._recent)

    def part(self, first: int, most: int) -> list[bytes]:
        """Up to `most` names from the index `first` on. They end where a compressed block ends."""
        block, place = divmod(first, BLOCK_NAMES)
        if block >= len(self._blocks):
            place = first - BLOCK_NAMES * len(self._blocks)
            return self._recent[place : place + most]
        if block not in self._unpacked:
            self._unpacked = {block: zlib.decompress(self._blocks[block]).split(_SEPARATOR)}
        return self._unpacked[block][place : place + most]

    def __iter__(self) -> Iterator[bytes]:
        for block in self._blocks:
            yield from zlib.decompress(block).split(_SEPARATOR)
        yield from self._recent

    def extend(self, names: Iterable[bytes]) -> None:
        """Add names at the end."""
        recent = self._recent
        recent.extend(names)
        while len(recent) >= 2 * BLOCK_NAMES:
            self._blocks.append(zlib.compress(_SEPARATOR.join(recent[:BLOCK_NAMES]), 1))
            del recent[:BLOCK_NAMES]

    def clear(self) -> None:
        """Forget all names."""
        self._blocks.clear()
        self._recent.clear()
        self._unpacked.clear()


@dataclass(slots=True, eq=False)
class OpenDirectory:
    """One open directory: a cursor by name, and the current page.

    While the directory is open, offset i + 1 always means "after `names[i]`", even if names are added or
    removed. After a step back, entries get the offsets that they had. Where the directory has changed, they
    get new ones, and the old ones stay valid. This holds for a step back to the start too (KEPT_OFFSETS),
    because seekdir(3) to the first entry cannot be told from rewinddir(3).
    """

    inode: int
    names: GivenNames = field(default_factory=GivenNames)
    offset: int = 0  # where the listing stands
    renumbered: bool = False  # `names` has more than one pass through the directory
    cursor: bytes = b""  # the name given last; the page's rest follows it
    page: DirPage = _NO_PAGE
    position: int = 0  # in the page: the first entry not given yet
    loaded_s: float = 0.0  # when the page was fetched, on trio's clock
    fetching: bool = False  # the page is on its way
    stale_inodes: set[int] = field(default_factory=set)  # changed or recalled since it was asked for
    stale_names: set[bytes] = field(default_factory=set)
    journal: Journal | None = None
    number: int = 0
    slot: int = 0  # in the journal
    later_slots: list[int] = field(default_factory=list)  # of `names`
    gives_cookies: bool = False  # instead of these offsets
    on_load: Callable[[OpenDirectory], None] = lambda _: None

    def keep_in(self, journal: Journal, number: int) -> None:
        """Add the directory to the journal, and from now on the names that it gives."""
        self.journal, self.number = journal, number
        self.slot = journal.keep(JournalKind.DIRECTORY, number, self.inode, journal.current_request(), b"")

    @classmethod
    def restored(
        cls, journal: Journal, records: list[JournalRecord]
    ) -> list[tuple[JournalRecord, OpenDirectory]]:
        """The open directories of earlier processes."""
        found = {
            each.key: cls(each.value, journal=journal, number=each.key, slot=each.slot) for each in records
        }
        for names in journal.take(JournalKind.NAMES):
            if names.key in found:
                found[names.key].names.extend(names.data.split(b"/"))
                found[names.key].later_slots.append(names.slot)
            else:
                journal.drop(names.slot)
        return [(each, found[each.key]) for each in records]

    def seek(self, offset: int, *, anew: bool = False) -> None:
        """Go to an offset given before, else to the start, which is 0. `anew`: drop the page, too."""
        if offset == self.offset and not anew:
            return
        if offset == 0 and self.renumbered and len(self.names) > KEPT_OFFSETS:
            self.renumbered = False
            self.names.clear()
            if self.later_slots and self.journal is not None:
                self.journal.drop(*self.later_slots)
                self.later_slots.clear()
        self.offset = offset if offset <= len(self.names) else 0
        self._move(self.names.part(self.offset - 1, 1)[0] if self.offset else b"")

    def seek_name(self, name: bytes) -> None:
        """Go on after a name."""
        if name != self.cursor:
            self.offset = -1
            self._move(name)

    def _move(self, name: bytes) -> None:
        """Keep the page if it has the name: servers step back whenever a reply to their client is full."""
        self.cursor = name
        at = bisect_right(self.page.names, name)
        if at and self.page.names[at - 1] == name and not self.used_up:  # `note` ignores a used-up page
            self.position = at
        else:
            self.forget_page()

    def forget_page(self) -> None:
        """Drop the page: the entries after the cursor are fetched again."""
        self.load(_NO_PAGE, 0.0)
        self.stale_inodes.clear()
        self.stale_names.clear()

    def note(self, inodes: Iterable[int], names: Iterable[bytes] = ()) -> None:
        """These inodes and names were changed or recalled: the page's entries of them are old."""
        if not self.has_page:
            return  # the next page comes later
        self.stale_inodes.update(inodes)
        self.stale_names.update(names)
        if len(self.stale_inodes) + len(self.stale_names) > STALE_MAX and not self.fetching:
            self.forget_page()

    def count_fresh(self, most: int) -> int:
        """How many of the next entries, up to `most`, come before one that `note` marked as old."""
        page, first = self.page, self.position
        end = min(first + most, len(page.names))
        if self.stale_inodes or self.stale_names:
            for at in range(first, end):
                if page.attributes[at].inode in self.stale_inodes or page.names[at] in self.stale_names:
                    return at - first
        return end - first

    def load(self, page: DirPage, now_s: float) -> None:
        """Take the page that follows the cursor, just fetched."""
        self.page = page
        self.position = 0
        self.loaded_s = now_s
        self.on_load(self)

    @property
    def used_up(self) -> bool:
        """Whether the page at hand has no entry left."""
        return self.position >= len(self.page.names)

    @property
    def has_page(self) -> bool:
        """Whether entries are at hand, or on their way. Either begins with a call of `load`."""
        return self.fetching or not self.used_up

    def next_offset(self) -> int:
        """The offset after the next entry."""
        following = self.page.names[self.position : self.position + 1]
        return (self.offset if self._given_before(following) else len(self.names)) + 1

    def count_consecutive(self, most: int) -> int:
        """How many of the next `most` entries get consecutive offsets."""
        old = self._given_before(self.page.names[self.position : self.position + most])
        return old if old and self.offset + old < len(self.names) else most

    def _given_before(self, following: Sequence[bytes]) -> int:
        """How many of these names have followed the current offset before."""
        if not 0 <= self.offset < len(self.names):
            return 0
        earlier = self.names.part(self.offset, len(following))
        return next((at for at, name in enumerate(earlier) if name != following[at]), len(earlier))

    def advance(self, *names: bytes) -> None:
        """The entries from `position` on with these names were given, with consecutive offsets."""
        if not names:
            return
        old = self._given_before(names)
        self.offset += old
        if new := names[old:]:
            self.renumbered |= self.offset != len(self.names)
            self.names.extend(new)
            if self.journal is not None:
                self.later_slots.append(
                    self.journal.keep(JournalKind.NAMES, self.number, 0, 0, b"/".join(new))
                )
            self.offset = len(self.names)
        self.cursor = names[-1]
        self.position += len(names)

    def cache_s(self, now_s: float) -> float:
        """How long the kernel may keep the next entry: not at all when it was recalled since."""
        if not self.count_fresh(1):
            return 0.0
        return max(0.0, self.page.cache_s[self.position] - (now_s - self.loaded_s))


def wants_cookies(open_flags: int) -> bool:
    """Whether an open directory gives cookies.

    glibc's opendir(3) sets O_NONBLOCK, and NFS servers do not. Its callers keep the small offsets: they cost
    less, and a program for 32 bits would get EOVERFLOW for a cookie.
    """
    return not open_flags & os.O_NONBLOCK


def _cookie_of(name: bytes) -> int:
    return FIRST_COOKIE | xxh3_64_intdigest(name) >> 2


def _search(cookie: int, names: Iterable[bytes]) -> bytes:
    return next((name for name in names if _cookie_of(name) == cookie), b"")


class Cookies:
    """Turns names into cookies and back, for all directories of a mount."""

    def __init__(self) -> None:
        self._recent: dict[int, bytes] = {}
        self._older: dict[int, bytes] = {}

    def give(self, name: bytes) -> int:
        """The cookie of a name that a listing returns."""
        if len(self._recent) >= REMEMBERED:
            self._older, self._recent = self._recent, {}
        cookie = _cookie_of(name)
        self._recent[cookie] = name
        return cookie

    def known(self, cookie: int) -> bytes | None:
        """The name of a recent cookie."""
        return self._recent.get(cookie) or self._older.get(cookie)

    async def find(self, cookie: int, listing: OpenDirectory, filesystem: FileSystem) -> bytes:
        """The name of any cookie. Empty if it is both forgotten and removed.

        The listing then begins again: it repeats names, but leaves none out.
        """
        name = self.known(cookie) or _search(cookie, (listing.cursor,)) or _search(cookie, listing.names)
        after = b""
        while not name:
            page = await filesystem.readdir(listing.inode, after, LISTING_PAGE_DEFAULT)
            name = _search(cookie, page.names)
            if page.end or not page.names:
                break
            after = page.names[-1]
        return name
