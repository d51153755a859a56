"""Pages of a bucket's objects, versions or uploads, with common prefixes.

Directories are walked in the byte order of their keys, from any key on. That is not the order of names:
`a.txt` comes before `a/b`, and escaped names belong between the plain ones. So a heap holds each open range
of names, and each directory that is still to be entered, under the lowest key that it can have. Starting
costs a few lookups for each level of the first key, whatever the bucket's size.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import IntEnum
from heapq import heappop, heappush
from itertools import count, islice
from stat import S_ISREG
from typing import NamedTuple

from wormfs.core.auth.permissions import READ, SEARCH
from wormfs.core.errors import AccessDeniedError
from wormfs.core.limits import NAME_MAX_BYTES, NAMES_END
from wormfs.core.model.records import Inode
from wormfs.core.objects.keys import (
    DIRECTORY,
    ESCAPE,
    FILE,
    INTERNAL,
    KEY_MAX_BYTES,
    LONG,
    escaped_path,
    first_piece,
    is_key,
    is_plain,
)
from wormfs.core.objects.records import (
    NULL_VERSION,
    RECORD_XATTR,
    STORAGE_CLASSES,
    ObjectRecord,
    class_number,
    etag_and_owner,
)
from wormfs.core.objects.tree import UPLOADS, VERSIONS, BucketTree, entries

PAST_PREFIX = b"\xff"
"""Appended to a prefix, this sorts behind all its keys: UTF-8 has no such byte."""
STEPS_MAX = 4000
"""One scan looks at so many names. All other requests wait for it."""
_SLASH = ord("/")
Briefs = Callable[[int, bytes, bytes], Iterator[tuple[bytes, int, int, int, int, int, bytes | None]]]
"""For a directory, from a name on: each name, inode, mode, size, mtime, change, and one attribute's value."""
Brief = tuple[bytes, int, int, str, str, int]
"""An object's key, size, mtime, ETag and owner. A plain tuple: a page has 1,000."""
PAGE_MAX = 1000


class KeyCandidate(NamedTuple):
    """An inode that may be what a key names."""

    key: bytes
    row: Inode
    is_plain: bool
    """Its path is its key. Otherwise the caller must look the key up: a mount can make any name."""


class _Directory(NamedTuple):
    inode: int
    base: bytes  # the prefix of all its keys
    is_plain: bool
    is_hidden: bool


class _Range(NamedTuple):
    """The names with one marker in a directory. The marker of plain names is empty."""

    directory: _Directory
    marker: bytes
    rest: Iterator[tuple[bytes, int]]


def _just_before(name: bytes) -> bytes:
    if not name or not name[-1]:
        return name[:-1]
    return name[:-1] + bytes([name[-1] - 1]) + NAMES_END


class KeyScan:
    """Yields the candidates with a prefix, from the key `start` on. One key may come several times."""

    def __init__(self, tree: BucketTree, prefix: bytes, start: bytes) -> None:
        self._tree = tree
        self._prefix = prefix
        self._start = max(prefix, start)
        self._heap: list[tuple[bytes, int, _Directory | _Range, int]] = []
        self._ties = count()
        self._skipped: bytes | None = None
        self.steps = 0
        """Callers add the lookups that they make for candidates."""
        self.resume = b""
        """Set if the scan has stopped at STEPS_MAX: the `start` of the next one."""

    def add_root(self, row: Inode | None) -> None:
        """Scan the bucket's directory, or a hidden one with the same layout."""
        if row is not None:
            is_hidden = row.inode != self._tree.root.inode
            self._push(b"", _Directory(row.inode, b"", not is_hidden, is_hidden))

    def skip(self, prefix: bytes) -> None:
        """Leave out all further keys with this prefix of the last one, without reading their names."""
        self._skipped = prefix

    def __iter__(self) -> Iterator[KeyCandidate]:
        last = self._start
        while self._heap:
            key, _, item, inode = heappop(self._heap)
            if key > self._prefix and not key.startswith(self._prefix):
                return
            if self._skipped is not None and key.startswith(self._skipped):
                if isinstance(item, _Range) and len(item.directory.base) < len(self._skipped):
                    self._seek(
                        item.directory, item.marker, self._skipped[len(item.directory.base) :] + NAMES_END
                    )
                continue
            self.steps += 1
            if key > last:
                if self.steps > STEPS_MAX:
                    self.resume = key
                    return
                last = key
            found = self._enter(item) if isinstance(item, _Directory) else self._take(item, key, inode)
            if found is not None:
                yield found

    def take_files(self, briefs: Briefs, limit: int) -> list[Brief]:
        """Take the next candidates with one query, as long as they are plain files of one directory."""
        heap, found = self._heap, list[Brief]()
        names = heap[0][2] if heap else None
        if not isinstance(names, _Range) or names.marker or not names.directory.is_plain:
            return found
        top, base, visit = heappop(heap), names.directory.base, self._tree.visited.add
        end = min(self._prefix + PAST_PREFIX, heap[0][0] if heap else PAST_PREFIX)
        rows = briefs(names.directory.inode, top[0][len(base) :], RECORD_XATTR)
        for name, inode, mode, size_bytes, mtime_ns, change, record in islice(rows, limit):
            key = base + name
            if (
                key >= end
                or not S_ISREG(mode)
                or not is_key(key)
                or (name[0] in b".@" and not is_plain(name))
            ):
                break
            visit(inode)
            etag, owner = etag_and_owner(inode, change, record)
            found.append((key, size_bytes, mtime_ns, etag, owner, class_number(record)))
        if found:
            self._seek(names.directory, b"", found[-1][0][len(base) :] + b"\0")
        else:
            heappush(heap, top)
        return found

    def _push(self, key: bytes, item: _Directory | _Range, inode: int = 0) -> None:
        heappush(self._heap, (key, next(self._ties), item, inode))

    def _allows(self, directory: _Directory, row: Inode, wanted: int) -> bool:
        try:
            if not directory.is_hidden:
                self._tree.check(row, wanted)
        except AccessDeniedError:
            return False
        return True

    def _enter(self, directory: _Directory) -> KeyCandidate | None:
        row, base = self._tree.row(directory.inode), directory.base
        if len(base) > KEY_MAX_BYTES or not self._allows(directory, row, SEARCH):
            return None
        first = self._start[len(base) :] if self._start.startswith(base) else b""
        following = self._tree.view.names.page(row.inode, ESCAPE, 1)
        has_escapes = bool(following) and following[0][0].startswith(ESCAPE)
        self._add_earlier_directories(directory, first, has_escapes=has_escapes)
        if self._allows(directory, row, READ):
            for marker in (b"", FILE, DIRECTORY, LONG) if has_escapes else (b"",):
                self._seek(directory, marker, first)
        if base.endswith(b"/") and not first and not directory.is_hidden and self._tree.directory_record(row):
            return KeyCandidate(base, row, directory.is_plain and not has_escapes)
        return None

    def _add_earlier_directories(self, holder: _Directory, first: bytes, *, has_escapes: bool) -> None:
        """Add the subdirectories whose names sort before `first`, although some of their keys do not."""
        segment = first.partition(b"/")[0]
        ends = range(min(len(segment) + 1, len(first), NAME_MAX_BYTES + 1))
        shorter = [first[:end] for end in ends if first[end] <= _SLASH]
        wanted = [(b"", each) for each in shorter if is_plain(each)]
        if has_escapes:
            wanted += [(DIRECTORY, each) for each in shorter]
            if (piece := first_piece(segment)) != first:
                wanted.append((LONG, piece))
        for marker, text in wanted:
            if (row := self._tree.child(holder.inode, marker + text)) is not None:
                self._add_directory(holder, marker, holder.base + text, row)

    def _add_directory(self, holder: _Directory, marker: bytes, key: bytes, row: Inode) -> None:
        base = key if marker == LONG else key + b"/"
        if row.is_dir and base != holder.base:
            self._push(base, _Directory(row.inode, base, holder.is_plain and not marker, holder.is_hidden))

    def _seek(self, directory: _Directory, marker: bytes, first: bytes) -> None:
        rest = entries(self._tree.view, directory.inode, _just_before(marker + first))
        self._advance(_Range(directory, marker, rest))

    def _advance(self, names: _Range) -> None:
        directory, marker, rest = names
        for name, inode in rest:
            if marker:
                if name.startswith(marker):
                    self._push(directory.base + name[len(marker) :], names, inode)
            elif is_plain(name):
                self._push(directory.base + name, names, inode)
            elif name.startswith((ESCAPE, INTERNAL)):
                self._seek(directory, b"", (ESCAPE if name.startswith(ESCAPE) else INTERNAL) + NAMES_END)
            else:
                continue
            return

    def _take(self, names: _Range, key: bytes, inode: int) -> KeyCandidate | None:
        self._advance(names)
        row = self._tree.row(inode)
        if names.marker == FILE or (not names.marker and row.is_file):
            return KeyCandidate(key, row, names.directory.is_plain and not names.marker)
        self._add_directory(names.directory, names.marker, key, row)
        return None


class ListingKind(IntEnum):
    """What a listing has."""

    OBJECTS = 0
    VERSIONS = 1
    UPLOADS = 2
    PARTS = 3


class Query(NamedTuple):
    """What to list."""

    kind: ListingKind = ListingKind.OBJECTS
    prefix: bytes = b""
    delimiter: bytes = b""
    start: bytes = b""  # the first key
    after_id: str = ""  # of the key `start`, only the versions or uploads behind this one
    limit: int = PAGE_MAX


class Listed(NamedTuple):
    """A version, an upload or a part."""

    key: bytes
    row: Inode
    record: ObjectRecord
    id: str = ""  # of the version or the upload; the number of a part
    is_latest: bool = True
    position: bytes = b""  # orders the versions of a key, also the null version


class ListingPage[T](NamedTuple):
    """Items and prefixes are both in order, and count against one limit."""

    items: list[T]
    prefixes: list[bytes]
    next_start: bytes = b""
    """Empty at the end. A page may have fewer entries than its limit, or none, before the end."""
    next_after_id: str = ""


def start_after(marker: bytes, prefix: bytes, delimiter: bytes) -> bytes:
    """The `start` for the entries behind a marker. A marker within a common prefix is behind that prefix."""
    common = common_prefix(marker, prefix, delimiter) if marker.startswith(prefix) else b""
    return common + PAST_PREFIX if common else marker and marker + b"\0"


def common_prefix(key: bytes, prefix: bytes, delimiter: bytes) -> bytes:
    """The entry that stands for a key in a listing with a delimiter; empty if the key itself is listed."""
    found = key.find(delimiter, len(prefix)) if delimiter else -1
    return b"" if found < 0 else key[: found + len(delimiter)]


def _object(tree: BucketTree, found: KeyCandidate) -> Brief | None:
    key, row, is_plain = found
    record = None
    if is_plain:
        record = tree.record(row) if row.is_file else tree.directory_record(row)
    elif _may_list(tree, key) and (stored := tree.current(key)):
        row, record = stored.row, stored.record
    return record and (
        key,
        row.size_bytes,
        row.mtime_ns,
        record.etag,
        record.owner,
        STORAGE_CLASSES.index(record.storage_class),
    )


def _may_list(tree: BucketTree, key: bytes) -> bool:
    if tree.user is None:
        return True
    with suppress(AccessDeniedError):
        tree.check(tree.nearest_directory(key), READ)
        return True
    return False


def _versions(tree: BucketTree, found: KeyCandidate, after_id: str) -> Iterator[Listed]:
    key = found.key
    if not _may_list(tree, key):
        return
    current, after = tree.current(key), after_id.encode()
    if current is not None and after_id == current.version_id:
        after = b""
    elif after_id == NULL_VERSION:
        null = tree.noncurrent(key, NULL_VERSION)
        after = b"" if null is None else null.path[-1]
    # A client that deletes each page makes an older version current, which it has not seen yet.
    if current is not None and _is_unseen(tree, key, current.version_id, after_id):
        yield Listed(key, current.row, current.record, current.version_id)
    latest = current or tree.latest(key)
    for each in tree.history(key, after):
        yield Listed(key, each.row, each.record, each.version_id, each == latest, each.path[-1])


def _is_unseen(tree: BucketTree, key: bytes, current_id: str, after_id: str) -> bool:
    if not after_id:
        return True
    may_be_older = NULL_VERSION in (current_id, after_id) or current_id > after_id
    return current_id != after_id and may_be_older and tree.noncurrent(key, after_id) is None


def _uploads(tree: BucketTree, found: KeyCandidate, after_id: str) -> Iterator[Listed]:
    if _may_list(tree, found.key):
        for each in tree.children(UPLOADS + escaped_path(found.key), after_id.encode()):
            if each.row.is_dir and each.path[-1].isalnum():
                yield Listed(found.key, each.row, each.record, each.path[-1].decode())


def _scan(tree: BucketTree, query: Query) -> KeyScan:
    tree.check(tree.root, SEARCH if b"/" in query.prefix else READ | SEARCH)
    scan = KeyScan(tree, query.prefix, query.start)
    scan.add_root(tree.directory(UPLOADS) if query.kind is ListingKind.UPLOADS else tree.root)
    if query.kind is ListingKind.VERSIONS:
        scan.add_root(tree.directory(VERSIONS))
    return scan


def _distinct(scan: KeyScan, *, looks_up: bool) -> Iterator[KeyCandidate]:
    last = b""
    for found in scan:
        if found.key != last and is_key(found.key):
            last = found.key
            if looks_up or not found.is_plain:
                scan.steps += last.count(b"/")
            yield found


def list_objects(tree: BucketTree, query: Query, briefs: Briefs) -> ListingPage[Brief]:
    """One page. Directories that the user may not read are left out."""
    scan, page = _scan(tree, query), ListingPage[Brief]([], [])
    for found in _distinct(scan, looks_up=False):
        if (item := _object(tree, found)) is None:
            continue
        if not (left := min(query.limit, PAGE_MAX) - len(page.items) - len(page.prefixes)):
            return page._replace(next_start=found.key)
        if common := common_prefix(found.key, query.prefix, query.delimiter):
            page.prefixes.append(common)
            scan.skip(common)
            continue
        page.items.append(item)
        if found.is_plain and query.delimiter in (b"", b"/"):
            page.items.extend(scan.take_files(briefs, left - 1))
    return page._replace(next_start=scan.resume)


def list_page(tree: BucketTree, query: Query) -> ListingPage[Listed]:
    """As `list_objects`, for versions or uploads, of which a key has several."""
    kind, prefix, delimiter, start, after_id, limit = query
    scan, page = _scan(tree, query), ListingPage[Listed]([], [])
    left, items_of = min(limit, PAGE_MAX), _uploads if kind is ListingKind.UPLOADS else _versions
    for found in _distinct(scan, looks_up=True):
        key = found.key
        last_id = after_id if key == start else ""
        for item in items_of(tree, found, last_id):
            if not left:
                return page._replace(next_start=key, next_after_id=last_id)
            left -= 1
            if common := common_prefix(key, prefix, delimiter):
                page.prefixes.append(common)
                scan.skip(common)
                break
            page.items.append(item)
            last_id = item.id
    return page._replace(next_start=scan.resume)


def part_name(number: int) -> bytes:
    """The name of a part's file."""
    return b"%05d" % number


def list_parts(tree: BucketTree, key: bytes, upload_id: str, query: Query) -> ListingPage[Listed]:
    """The parts of an upload behind the name `query.after_id`. Raises S3Error."""
    tree.nearest_directory(key)
    limit, found = (
        min(query.limit, PAGE_MAX),
        tree.children(tree.upload(key, upload_id).path, query.after_id.encode()),
    )
    parts = (each for each in found if each.row.is_file and each.path[-1].isdigit())
    items = [Listed(key, each.row, each.record, each.path[-1].decode()) for each in islice(parts, limit)]
    if next(parts, None) is None:
        return ListingPage(items, [])
    return ListingPage(items, [], key, items[-1].id if items else query.after_id)
