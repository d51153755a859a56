"""Pages of directory entries, with attributes and the content of small files."""

from bisect import bisect_right
from collections.abc import Sequence
from functools import lru_cache
from itertools import accumulate
from typing import TYPE_CHECKING

from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.errors import NotDirectoryError
from wormfs.core.limits import LISTING_PAGE_DEFAULT, NUMBER_MAX, PAGE_ACLS_MAX_BYTES
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.namespace.changes import existing_inode
from wormfs.metadata.state.convert import fill_attributes, inline_messages, stripe_message
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md

if TYPE_CHECKING:  # see operations/record.py
    from wormfs.metadata.state.sqlite_state import SqliteState

LISTING_PAGE_MAX = 10_000
SMALL_STRIPES = 4
"""Listings include the content of files of up to this many stripes."""
_pack_message = lru_cache(maxsize=64)(stripe_message)
"""Neighbours mostly share their pack. The messages are shared, too: only copy them."""


def page_limit(request: fs.ReadDirRequest) -> int:
    """How many entries a page may have."""
    return min(request.limit or LISTING_PAGE_DEFAULT, LISTING_PAGE_MAX)


def _acl_bytes(state: SqliteState, page: Sequence[tuple[bytes, Inode]]) -> list[int]:
    """The running total over a page; empty in a cluster without ACLs."""
    is_used = state.inodes.inline_xattrs_used
    return list(accumulate([len(row.inline_xattrs) for _, row in page])) if is_used else []


def _fitting(totals: list[int], limit: int) -> int:
    """How many entries a page with these `_acl_bytes` may have."""
    return min(limit, bisect_right(totals, PAGE_ACLS_MAX_BYTES)) if totals else limit


def read_dir(state: SqliteState, request: fs.ReadDirRequest) -> fs.ReadDirReply:
    """A page of a directory."""
    if not existing_inode(state, request.inode).is_dir:
        raise NotDirectoryError(f"inode {request.inode} is not a directory")
    limit = page_limit(request)
    reply = fs.ReadDirReply()
    page = state.names.listing(request.inode, request.after, limit + 1)
    reply.end = len(page) <= limit
    if request.want_attributes:
        limit = _fitting(_acl_bytes(state, page), limit)
        _add_entries(state, reply, page[:limit], request.content_bytes, stop=request.ahead)
        reply.end = reply.end and len(reply.entries) == len(page)
    else:
        for name, child in page[:limit]:
            reply.entries.add(name=name, inode=child.inode, mode=child.mode)
    return reply


def read_tree(state: SqliteState, request: md.ReadTreeRequest) -> md.ReadTreeReply:
    """List directories and everything below them, depth first.

    Ends at the requested number of entries, or after the directory that exceeds the requested content.
    """
    reply = md.ReadTreeReply()
    left = min(request.limit, LISTING_PAGE_MAX)
    content_bytes = request.content_bytes
    wants_content = content_bytes > 0
    waiting, acl_bytes = list(reversed(request.inodes)), 0
    while waiting and left > 0 and (content_bytes > 0 or not wants_content):
        inode = waiting.pop()
        page = state.names.listing(inode, b"", left + 1)
        totals = [acl_bytes + each for each in _acl_bytes(state, page)]
        count, acl_bytes = _fitting(totals, left), max(totals, default=acl_bytes)
        if len(page) > count and reply.listings:
            break
        row = state.inodes.get(inode)
        if row is None or not row.is_dir:
            continue
        listing = reply.listings.add(inode=inode)
        listing.page.end = len(page) <= count
        content_bytes -= _add_entries(
            state, listing.page, page[:count], content_bytes + request.content_bytes
        )
        waiting += [child.inode for _, child in reversed(page) if child.is_dir]
        left -= len(page) + 1
    return reply


def add_file(state: SqliteState, reply: fs.ReadDirReply, name: bytes, row: Inode) -> None:
    """Add the entry of one file to a page, with its content if the file is small."""
    _add_entries(state, reply, [(name, row)], 1)


def without_xattrs(state: SqliteState, page: Sequence[tuple[bytes, Inode]]) -> set[int]:
    """The inodes for DirEntry.lacks_xattrs. What a snapshot or a mirror's target shows is not looked at."""
    mirrored = state.mirrors.read_only
    inodes = [row.inode for _, row in page if row.inode < MADE_UP and row.share not in mirrored]
    return state.inodes.without_xattrs(inodes) if inodes else set()


def _add_entries(
    state: SqliteState,
    reply: fs.ReadDirReply,
    page: Sequence[tuple[bytes, Inode]],
    content_bytes: int,
    *,
    stop: bool = False,
) -> int:
    """Add entries with attributes, and files' content until `content_bytes`; returns the content's size.

    `stop`: at that limit add no more entries, either.
    """
    told_bytes = 0
    add, plain = reply.entries.add, without_xattrs(state, page)
    # One query for the page: three for each packed file would be most of a listing's time.
    small = [row.inode for _, row in page if _has_small_content(row)] if content_bytes > 0 else ()
    packed = state.content.wholly_packed(small) if small else {}
    for name, child in page:
        entry = add()
        entry.name, entry.inode, entry.mode = name, child.inode, child.mode
        entry.lacks_xattrs = child.inode in plain
        fill_attributes(entry.attributes, child)
        if told_bytes < content_bytes and child.inode in packed:
            entry.patches, pack = packed[child.inode]
            entry.stripes.append(_pack_message(pack))
        elif told_bytes < content_bytes and child.is_file:
            told_bytes += _add_content(state, child, entry)
            if stop and told_bytes >= content_bytes:
                break
    return told_bytes


def _has_small_content(row: Inode) -> bool:
    return row.inode < MADE_UP and 0 < row.allocated_bytes <= row.size_bytes <= row.stripe_size_bytes


def _add_content(state: SqliteState, row: Inode, entry: fs.DirEntry) -> int:
    """Add the content of a small file to its entry; returns how many bytes this adds to the reply."""
    if row.size_bytes > SMALL_STRIPES * row.stripe_size_bytes:
        return 0
    entry.has_content = True
    if not row.allocated_bytes:
        return 0
    inline = state.content.inline_ranges(row.inode, 0, row.size_bytes)
    entry.extents.extend(inline_messages(inline))
    inline_bytes = sum(len(inline_range.data) for inline_range in inline)
    if inline_bytes < row.allocated_bytes:
        if patches := state.content.patches(row.inode, 0, SMALL_STRIPES):
            entry.has_content = False
            held = list(state.content.stripes_from(row.inode, 0, 2, NUMBER_MAX))
            if list(patches) == [0] and [each.index for each in held] == [PACK_INDEX]:
                entry.patches = patches[0]
                entry.stripes.append(stripe_message(held[0]))
                return inline_bytes
            entry.ClearField("extents")  # only the file's map lists other patches
            return 0
        stripes = state.content.stripes_from(row.inode, 0, SMALL_STRIPES)
        entry.stripes.extend([stripe_message(stripe) for stripe in stripes])
    return inline_bytes
