"""What a tree walk needs of a directory, wherever it is.

Every operation takes one name in one open directory and follows no symlink. So no name leads out of the tree,
and the length of a path does not matter. Paths appear only in errors.
"""

import posixpath
import stat
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Protocol, Self, TypeVar

from wormfs.fs.errors import naming, shown
from wormfs.fs.tree import Piece

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class TreeEntry:
    """A name in a directory, and what lstat(2) says about it. Times are nanoseconds since 1970."""

    name: bytes
    inode: int
    mode: int
    uid: int
    gid: int
    size_bytes: int
    allocated_bytes: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    share: int = 0
    inline_xattrs: bytes = b""  # its ACLs (core.model.inline_xattrs)

    @property
    def is_directory(self) -> bool:
        """Whether it is a directory itself, not a symlink to one."""
        return stat.S_ISDIR(self.mode)


class TreeInode(Protocol):
    """A file, directory or symlink whose attributes can be set, whatever happens to its name meanwhile."""

    @property
    def owner(self) -> tuple[int, int]:
        """Its uid and gid, before any `set_owner`."""

    def set_owner(self, uid: int, gid: int) -> bool:
        """Change the owner and the group. False: an ordinary user may not, and nothing has changed."""

    def set_mode_and_times(
        self, mode: int | None, times_of: TreeEntry | None, acls: Mapping[bytes, bytes]
    ) -> None:
        """Change the permission bits, and the times of access and modification; those that are given.

        `acls`: by their names; an empty one is removed. An access ACL overrides the permissions in `mode`.
        """


@dataclass(frozen=True, slots=True)
class FileContent:
    """A file that is open for reading."""

    entry: TreeEntry | None  # as it was when the file was opened; None: a stream that has no name
    pieces: Iterator[Piece]
    advance: Callable[[int], None]  # is told how many more bytes were copied
    holder: Directory | None = None  # lets a cluster copy its own file without reading it


class Directory(ABC):
    """An open directory. Its methods raise WormError or OSError, with the path of the entry."""

    is_remote = False
    """Whether its operations wait for a cluster."""

    def __init__(self, parent: Self | None, name: bytes) -> None:
        """`name`: without a parent, the whole path."""
        self._parent = parent
        self._name = name

    def path(self, name: bytes = b"") -> bytes:
        """The path of an entry, or of the directory. It is made on demand: deep trees have long ones."""
        names = [name]
        here: Directory | None = self
        while here is not None:
            names.append(here._name)
            here = here._parent
        return b"/".join(_joinable([each for each in reversed(names) if each not in (b"", b".")])) or b"."

    def shown(self, name: bytes = b"") -> str:
        """The path for a message: on one line, and without control characters."""
        return shown(self.path(name))

    @contextmanager
    def naming(self, name: bytes = b"") -> Iterator[None]:
        """Put the entry's path into errors, unless the other side of a copy has put its own there."""
        try:
            with naming(lambda: self.path(name)):
                yield
        except OSError as error:
            if "path" not in vars(error):
                vars(error)["path"] = error.filename = self.shown(name)
            raise

    def persist(self, step: Callable[[], _T]) -> _T:
        """Do a step that may be done twice: a cluster does it again after a failover."""
        return step()

    @abstractmethod
    def inline_xattrs(self) -> bytes:
        """The ACLs of the directory itself."""

    @abstractmethod
    def entries(self) -> Iterator[TreeEntry]:
        """All entries, in byte order."""

    @abstractmethod
    def lookup(self, name: bytes) -> TreeEntry | None:
        """One entry; None if there is none."""

    @abstractmethod
    def enter(self, entry: TreeEntry) -> AbstractContextManager[Self]:
        """Open a directory in this one. Use this one again only after the block."""

    @abstractmethod
    def changing(self, entry: TreeEntry) -> AbstractContextManager[TreeInode]:
        """A directory or a symlink in this one, to set its attributes."""

    @abstractmethod
    def read_link(self, entry: TreeEntry) -> bytes:
        """A symlink's target."""

    @abstractmethod
    def reading(
        self, entry: TreeEntry, advance: Callable[[int], None]
    ) -> AbstractContextManager[FileContent]:
        """Open a regular file."""

    @abstractmethod
    def make_directory(self, name: bytes) -> TreeEntry:
        """A new directory that only its owner may use."""

    @abstractmethod
    def put_symlink(self, name: bytes, target: bytes) -> TreeEntry:
        """A new symlink, in the place of anything but a directory."""

    @abstractmethod
    def replacing(
        self, name: bytes, content: FileContent, *, preserves: bool
    ) -> AbstractContextManager[TreeInode]:
        """Write a file with mode 0600, which takes `name` when the block ends well.

        `preserves`: as in Destination. In a cluster, the master has the last word on the file's access.
        """


def _joinable(names: list[bytes]) -> list[bytes]:
    """The first name may be a path that ends with a slash."""
    return [posixpath.join(*names[:2]), *names[2:]] if names else []
