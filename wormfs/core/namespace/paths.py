"""Path resolution as in POSIX, without I/O: the caller looks each name up.

`..` is the directory from which the current one was entered, and never leads above the root. A trailing slash
means nothing. A symbolic link to an absolute path starts again at the root.
"""

import stat
from collections import deque
from collections.abc import Callable
from enum import Enum, auto
from typing import Protocol

from wormfs.core.errors import InvalidError, NotDirectoryError, NotFoundError, SymlinkLoopError

LINKS_FOLLOWED_MAX = 40


class FoundInode(Protocol):
    """An inode's row or its attributes."""

    @property
    def inode(self) -> int:
        """Its number."""

    @property
    def mode(self) -> int:
        """Its type and permission bits."""


class Follow(Enum):
    """Which symbolic links a resolution follows."""

    NONE = auto()
    BEFORE_LAST = auto()  # as lstat(2)
    ALL = auto()


def split_path(path: bytes) -> list[bytes]:
    """The names in a path, without `.` and empty ones. Raises InvalidError."""
    if b"\0" in path:
        raise InvalidError("a path holds no NUL")
    return [name for name in path.split(b"/") if name not in (b"", b".")]


class PathWalk[F: FoundInode]:
    """One resolution. Call `next_name`, look that name up in `current`, and pass the result to `found`."""

    def __init__(self, path: bytes, root: F, follow: Follow = Follow.NONE, *, beneath: bool = False) -> None:
        """`beneath`: refuse `..` at the root and absolute links, because the root is not the real one."""
        self._left = deque(split_path(path))
        self._follow = follow
        self._beneath = beneath
        self._way: list[tuple[bytes, F]] = [(b"", root)]
        self._name = b""
        self._link_count = 0
        self.is_missing = False
        """The last name does not exist. `current` is its directory."""

    @property
    def current(self) -> F:
        """The inode that the names so far lead to."""
        return self._way[-1][1]

    @property
    def is_at_last(self) -> bool:
        """Whether no name follows the one from `next_name`."""
        return not self._left

    @property
    def entry(self) -> tuple[int, bytes]:
        """The directory and the name at the end of the walk. For the root that is `.` in itself."""
        if self.is_missing:
            return self.current.inode, self._name
        return (self._way[-2][1].inode, self._way[-1][0]) if self._way[1:] else (self.current.inode, b".")

    @property
    def path(self) -> bytes:
        """The names so far as an absolute path, without links and `..`."""
        names = [name for name, _ in self._way[1:]]
        return b"/" + b"/".join([*names, self._name] if self.is_missing else names)

    def next_name(self) -> bytes | None:
        """The next name to look up; None at the end.

        Raises NotDirectoryError, NotFoundError, InvalidError.
        """
        while self._left:
            if self.is_missing:
                raise NotFoundError
            if not stat.S_ISDIR(self.current.mode):
                raise NotDirectoryError(f"{self.path.decode(errors='replace')} is not a directory")
            self._name = self._left.popleft()
            if self._name != b"..":
                return self._name
            if len(self._way) > 1:
                self._way.pop()
            else:
                self._check_may_leave()
        return None

    def found(self, inode: F | None) -> bool:
        """Take the result of a lookup. True: it is a symbolic link, and the caller must call `follow`."""
        if inode is None:
            self.is_missing = True
            return False
        follows = self._follow is Follow.ALL or (self._follow is Follow.BEFORE_LAST and bool(self._left))
        if follows and stat.S_ISLNK(inode.mode):
            return True
        self._way.append((self._name, inode))
        return False

    def follow(self, target: bytes) -> None:
        """Go on with the target of a symbolic link. Raises SymlinkLoopError, InvalidError."""
        self._link_count += 1
        if self._link_count > LINKS_FOLLOWED_MAX:
            raise SymlinkLoopError("too many symbolic links")
        if target.startswith(b"/"):
            self._check_may_leave()
            del self._way[1:]
        self._left.extendleft(reversed(split_path(target)))

    def _check_may_leave(self) -> None:
        if self._beneath:
            raise InvalidError("`..` or a symbolic link leads out of the share")


def resolve_plain[F: FoundInode](path: bytes, root: F, lookup: Callable[[F, bytes], F | None]) -> F | None:
    """The inode at a path, without following symbolic links; None if there is none. Raises as `lookup`."""
    walk = PathWalk(path, root)
    while not walk.is_missing and (name := walk.next_name()) is not None:
        walk.found(lookup(walk.current, name))
    return None if walk.is_missing else walk.current
