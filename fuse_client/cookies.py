"""Directory offsets that stay valid after the directory is closed, and on every mount.

An NFS server opens a directory anew for each READDIR, and seeks to the offset that its client got last: the
*cookie*. The offsets of `OpenDirectory` mean nothing then. A cookie is the hash of the name after which the
listing goes on, so names that come and go do not move it.
"""

import os
from collections.abc import Iterable
from typing import TYPE_CHECKING

from xxhash import xxh3_64_intdigest

from fuse_client.tables import OpenDirectory
from wormfs.core.limits import LISTING_PAGE_DEFAULT

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

FIRST_COOKIE = 1 << 62
REMEMBERED = 16_384
"""The names of at least so many of the last cookies are in memory."""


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

    async def find(self, cookie: int, listing: OpenDirectory, filesystem: "FileSystem") -> bytes:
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
