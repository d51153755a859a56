"""Answers READDIRPLUS requests at once if the next entries are in memory; pyfuse3 answers the others.

Both use the same tables, so either may answer the next request of a listing.
"""

import stat
import struct
from typing import TYPE_CHECKING

import trio

from fuse_client.attributes import ReplyPacker
from fuse_client.handlers import DOTS, UNKNOWN_INODE, MountOperations
from fuse_client.kernel_tables import KernelTables
from fuse_client.listings import FIRST_COOKIE, OpenDirectory, wants_cookies
from fuse_client.raw_requests import Opcode, answers_at_once

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

_READ_IN = struct.Struct("=QQI12xI")  # struct fuse_read_in: handle, offset, length, the flags of open(2)
_DIRENT = struct.Struct("=QQII")  # struct fuse_dirent; the name follows, and zeros up to a multiple of 8
_NO_ENTRY = bytes(128)  # a struct fuse_entry_out without an inode
_ENTRY_MIN_BYTES = len(_NO_ENTRY) + _DIRENT.size + 8
_THROUGH_PYFUSE3 = 8
"""Entries cost far more through pyfuse3. So its handler gives only the first ones of each page."""


class QuickListings:
    """The fast path of READDIRPLUS."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, operations: MountOperations) -> None:
        self._filesystem = filesystem
        self._pack = ReplyPacker(filesystem.access_times)
        self._reads = operations.reads
        self._listings = tables.listings
        self._cookies = tables.cookies
        self._lookups = tables.lookups
        self._acls = tables.acls
        self._barriers = tables.stale_names.barriers
        operations.entries_at_once = _THROUGH_PYFUSE3

    @answers_at_once(Opcode.READDIRPLUS)
    def readdirplus(self, inode: int, body: bytes) -> bytes | None:
        """Return as many entries with attributes as fit; None if the client must fetch them first."""
        handle, offset, left_bytes, flags = _READ_IN.unpack_from(body)
        listing = self._listings.get(handle)
        listing.gives_cookies = wants_cookies(flags)
        if self._barriers:  # an entry may be a directory whose attributes the kernel must not cache
            return None
        if offset < FIRST_COOKIE:
            listing.seek(max(0, offset - len(DOTS)), anew=offset == 0)
        elif name := self._cookies.known(offset):
            listing.seek_name(name)
        else:
            return None
        if not self._has_entries(listing):
            return None
        count = listing.count_consecutive(listing.count_fresh(left_bytes // _ENTRY_MIN_BYTES))
        if not count and not listing.used_up:
            return None
        following = listing.page.attributes[listing.position : listing.position + count]
        if self._acls.told and any(map(self._acls.are_outdated, following)):
            return None
        if offset == 0:
            self._reads.note_listing(inode)
        found = []
        for number in range(offset, len(DOTS)):
            dot = _pack_name(UNKNOWN_INODE if number else inode, stat.S_IFDIR, number + 1, DOTS[number])
            found.append(_NO_ENTRY + dot)
            left_bytes -= len(found[-1])
        if count:
            page, first = listing.page, listing.position
            packed, inodes = self._pack.listing(
                page.names,
                page.attributes,
                page.cache_s,
                first,
                first + count,
                listing.next_offset() + len(DOTS),
                left_bytes,
                trio.current_time() - listing.loaded_s,
            )
            self._lookups.add_all(inodes)
            names = page.names[first : first + len(inodes)]
            listing.advance(*names)
            found.append(self._with_cookies(packed, names) if listing.gives_cookies else packed)
        return b"".join(found)

    def _with_cookies(self, packed: bytes, names: list[bytes]) -> bytes:
        """Replace the offsets of packed entries."""
        words, at = memoryview(bytearray(packed)).cast("Q"), len(_NO_ENTRY) // 8 + 1
        for name in names:
            words[at] = self._cookies.give(name)
            at += (_ENTRY_MIN_BYTES + len(name) - 1) // 8
        return words.tobytes()

    def _has_entries(self, listing: OpenDirectory) -> bool:
        """Whether the next entries are in memory, or there are no more."""
        if listing.fetching:
            return False
        if not listing.used_up or listing.page.end:
            return True
        known = None if listing.cursor else self._filesystem.known_listing(listing.inode)
        if known is None:
            return False
        listing.load(known, trio.current_time())
        return True


def _pack_name(inode: int, mode: int, offset: int, name: bytes) -> bytes:
    """Pack a name as struct fuse_dirent; the next request of the listing continues at `offset`."""
    return _DIRENT.pack(inode, offset, len(name), stat.S_IFMT(mode) >> 12) + name + bytes(-len(name) % 8)
