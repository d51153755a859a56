"""The part of the metadata that this mount holds exclusively. No I/O.

It has what the rules for names need of `core.state.State`, so the mount decides and applies a change by the
same code as the master. A rule that needs anything else gets NotHeldError.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import takewhile

from wormfs.client.master.pack_files import PackKind
from wormfs.core.limits import NAMES_END
from wormfs.core.model.records import Inode, Share
from wormfs.core.types import Policy
from wormfs.rpc.v1 import types_pb2

ALL_NAMES = (b"", NAMES_END)
"""The bounds of a directory whose names are all known."""


class NotHeldError(LookupError):
    """The mount has no exclusive lease of an inode, or lacks the page of a name: the master must decide."""


def row_of(has: types_pb2.Attributes) -> Inode:
    """An inode's row, without parent and a symlink's target: no delegated operation depends on these."""
    return Inode(
        has.inode,
        0,
        has.mode,
        has.nlink,
        has.uid,
        has.gid,
        has.rdev,
        has.size_bytes,
        has.allocated_bytes,
        has.atime_ns,
        has.mtime_ns,
        has.ctime_ns,
        has.change,
        has.stripe_size_bytes,
        has.inline_xattrs,
        has.birth_ns,
        has.flags,
        has.policy,
        has.share,
    )


@dataclass(slots=True)
class HeldDirectory:
    """A held directory. `policy`: the number of the policy for new files.

    `bounds` has the ranges (after, last] of known names: ascending, two items for each, and no two adjacent.
    `names` has all names in these ranges, and no other.
    """

    policy: int
    names: dict[bytes, int] = field(default_factory=dict)
    quota: int = 0  # the nearest directory with a quota, or 0
    packs: PackKind | None = None  # for its new files; None: they go into no pack
    bounds: tuple[bytes, ...] = ()
    buffers_saves: bool = False  # for its new files, as in InodeState

    @property
    def is_whole(self) -> bool:
        """Whether all names are known."""
        return self.bounds == ALL_NAMES

    def knows(self, name: bytes) -> bool:
        """Whether `names` tells if this name exists."""
        return bisect_left(self.bounds, name) % 2 == 1

    def gap_at(self, name: bytes) -> tuple[bytes, bytes]:
        """The unknown range (after, last] around a name; for a known name, the whole directory."""
        at = bisect_left(self.bounds, name)
        padded = (b"", *self.bounds, NAMES_END)
        return ALL_NAMES if at % 2 else (padded[at], padded[at + 1])

    def add_page(self, after: bytes, last: bytes, entries: Iterable[tuple[bytes, int]]) -> None:
        """Learn all names in (after, last]. Known ranges stay as they are: the page may lack own changes."""
        bounds = self.bounds
        self.names.update([each for each in entries if not self.knows(each[0])] if bounds else entries)
        start, end = bisect_left(bounds, after), bisect_right(bounds, last)
        first, second = () if start % 2 else (after,), () if end % 2 else (last,)
        self.bounds = (*bounds[:start], *first, *second, *bounds[end:])


class _Inodes:
    def __init__(self, rows: dict[int, Inode]) -> None:
        self._rows = rows
        self.orphans: list[int] = []
        self.inline_xattrs_used = False  # until the master has accepted some from this mount

    def get(self, inode: int) -> Inode:
        try:
            return self._rows[inode]
        except KeyError:
            raise NotHeldError from None

    def put(self, inode: Inode) -> None:
        self._rows[inode.inode] = inode

    def use_number(self, inode: int) -> None:
        """The master has done that when it granted the number."""

    def add_orphan(self, inode: int) -> None:
        self.orphans.append(inode)


class _HeldNames:
    def __init__(self, directories: dict[int, HeldDirectory]) -> None:
        self._directories = directories
        self.places: dict[int, tuple[int, bytes]] = {}
        self.estimate = 0  # the names and bounds at the last count, and the names that were added since

    def get(self, parent: int, name: bytes) -> int | None:
        directory = self._directories.get(parent)
        if directory is None:
            raise NotHeldError
        inode = directory.names.get(name)
        if inode is None and not directory.knows(name):
            raise NotHeldError
        return inode

    def has_any(self, parent: int) -> bool:
        directory = self._directories.get(parent)
        if directory is None or not (directory.names or directory.is_whole):
            raise NotHeldError
        return bool(directory.names)

    def put(self, parent: int, name: bytes, inode: int) -> None:
        self._directories[parent].names[name] = inode
        self.places[inode] = (parent, name)
        self.estimate += 1

    def delete(self, parent: int, name: bytes, _inode: int) -> None:
        del self._directories[parent].names[name]


@dataclass(slots=True)
class _Policies:
    all: dict[int, Policy] = field(default_factory=dict)


@dataclass(slots=True)
class _Shares:
    all: dict[int, Share] = field(default_factory=dict)
    unmarked: tuple[int, ...] = ()  # the master grants nothing while it marks a share


class _SpaceSettings:
    of_directories = ()  # the master alone hands settings to new files


class _Retention:
    def is_pinned(self, _directory: int) -> bool:
        return False  # the master grants no such directory


class HeldState:
    """The inodes and names under this client's exclusive leases.

    Each directory in `directories` has a row; its entries may have none.
    """

    def __init__(self) -> None:
        self.rows: dict[int, Inode] = {}  # the oldest first; `change` is 0 after a delegated change
        self.directories: dict[int, HeldDirectory] = {}
        self.without_xattrs: set[int] = set()  # as DirEntry.lacks_xattrs
        self.inodes = _Inodes(self.rows)
        self.names = _HeldNames(self.directories)
        self.policies = _Policies()
        self.space_settings = _SpaceSettings()
        self.retention = _Retention()
        self.shares = _Shares()
        self.limited_uids: frozenset[int] = frozenset()
        """Users with a quota."""
        self.numbers: dict[int, None] = {}
        """Granted numbers for new inodes, the next one last."""
        self.released: set[int] = set()
        """Inodes that were dropped since the last request for leases. The master does not know that yet."""

    def place(self, inode: int) -> tuple[int, bytes] | None:
        """A directory and a name that a held inode had. Only a hint, for fetching ahead and for the log."""
        return self.names.places.get(inode)

    def directory_of(self, inode: int) -> HeldDirectory | None:
        """The held directory in which `place` names the inode, if that is still true."""
        parent, name = self.names.places.get(inode, (0, b""))
        directory = self.directories.get(parent)
        return directory if directory is not None and directory.names.get(name) == inode else None

    def covers(self, parent: int, name: bytes) -> bool:
        """Whether a name is known, and its inode, if it has one, is held."""
        directory = self.directories.get(parent)
        if directory is None or not directory.knows(name):
            return False
        return name not in directory.names or directory.names[name] in self.rows

    def drop(self, inode: int) -> None:
        """Give up an inode or a granted number, if it is held."""
        if self.rows.pop(inode, None) is not None:
            self.directories.pop(inode, None)
            self.names.places.pop(inode, None)
            self.without_xattrs.discard(inode)
            self.released.add(inode)
        elif inode in self.numbers:
            del self.numbers[inode]
            self.released.add(inode)

    def excess(self, rows_max: int, names_max: int) -> Iterator[int]:
        """The inodes to drop for these limits: the oldest files, then the oldest directories."""
        if len(self.rows) > rows_max:
            oldest = sorted(self.rows, key=self.directories.__contains__)
            yield from oldest[: len(oldest) - rows_max * 3 // 4]
        if self.names.estimate > names_max:
            sizes = {inode: len(each.names) + len(each.bounds) for inode, each in self.directories.items()}
            self.names.estimate = sum(sizes.values())
            for inode in takewhile(lambda _: self.names.estimate > names_max, sizes):
                self.names.estimate -= sizes[inode]
                yield inode
