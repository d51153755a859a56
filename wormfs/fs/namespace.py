"""Paths in a cluster: resolving them, listing directories, and making and removing trees."""

import posixpath
import stat
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any, Self, TypeVar

from wormfs.core import errors
from wormfs.core.limits import LISTING_PAGE_DEFAULT, ROOT_INODE
from wormfs.core.namespace.conditions import Condition
from wormfs.core.namespace.paths import Follow, PathWalk, split_path
from wormfs.core.namespace.renaming import RENAME_NOREPLACE
from wormfs.fs.backend import Backend
from wormfs.fs.directory_cache import DirectoryCache
from wormfs.fs.errors import named, naming, shown
from wormfs.rpc.v1.types_pb2 import Attributes

T = TypeVar("T")
_ROOT = Attributes(inode=ROOT_INODE, mode=stat.S_IFDIR)
DENIED_MAX = 1000
_REMOVED_MEANWHILE = (errors.NotFoundError, errors.StaleError)


def is_directory(attributes: Attributes | None) -> bool:
    """Whether an inode exists, and is a directory."""
    return attributes is not None and stat.S_ISDIR(attributes.mode)


def rename_flags(*, overwrite: bool, condition: Condition | None) -> int:
    """For the rename that gives a file its name. If-Match names the file to replace, so it may overwrite."""
    return 0 if overwrite or (condition is not None and condition.match is not None) else RENAME_NOREPLACE


@dataclass(frozen=True, slots=True)
class Location:
    """A name in a directory. `attributes` is None while nothing has that name."""

    parent: int
    name: bytes
    path: bytes  # absolute, without links and `..`
    attributes: Attributes | None

    @property
    def existing(self) -> Attributes:
        """The attributes. Raises NotFoundError."""
        if self.attributes is None:
            raise named(errors.NotFoundError(), self.path)
        return self.attributes


@dataclass(slots=True)
class DirectoryReader:
    """Lists a directory, a page at a time. After an error the same page can be asked for again."""

    backend: Backend
    directory: int
    has_ended: bool = False
    _after: bytes = b""

    async def next_page(self) -> list[tuple[bytes, Attributes]]:
        """The next names with their attributes. Sets `has_ended` with the last ones."""
        page = await self.backend.readdir(self.directory, self._after, LISTING_PAGE_DEFAULT)
        self.has_ended = page.end or not page.names
        self._after = page.names[-1] if page.names else b""
        return list(zip(page.names, page.attributes, strict=True))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> list[tuple[bytes, Attributes]]:
        if self.has_ended:
            raise StopAsyncIteration
        return await self.next_page()


@dataclass(slots=True)
class _Level:
    """A directory on the stack of a tree walk."""

    parent: int
    name: bytes
    attributes: Attributes
    reader: DirectoryReader
    entries: Iterator[tuple[bytes, Attributes]] = field(default_factory=lambda: iter(()))


_Visitor = Callable[[int, bytes, Attributes], Awaitable[None]]


class Namespace:
    """The files of one backend. Methods raise WormError, with the path in the message."""

    def __init__(
        self,
        backend: Backend,
        uid: int = 0,
        gid: int = 0,
        *,
        cache: DirectoryCache | None = None,
        beneath: bool = False,
    ) -> None:
        """`uid`, `gid`: the owner of new files. `beneath`: as for PathWalk."""
        self.backend = backend
        self.uid, self.gid = uid, gid
        self._cache = cache
        self._beneath = beneath

    # --- resolving ------------------------------------------------------------------------------

    async def locate(self, path: bytes, *, follow: bool = True, to_write: bool = False) -> Location:
        """Where a path leads, whether or not something is there. `follow`: also a symlink at the end.

        `to_write`: refuse to follow another user's symlink in a directory like /tmp.
        """
        with naming(path):
            walk = PathWalk(path, _ROOT, Follow.ALL if follow else Follow.BEFORE_LAST, beneath=self._beneath)
            found: Attributes | None = None
            while (name := self._next_name(walk, path)) is not None:
                is_last = walk.is_at_last
                found = await self._step(walk.current.inode, name, is_last=is_last)
                if walk.found(found) and found is not None:
                    if to_write:
                        await self._check_not_planted(found, walk.current.inode, path)
                    walk.follow(await self.backend.readlink(found.inode))
                if not is_last:
                    found = None
            # A path that ends at the root or in `..` has no lookup with current attributes.
            if not walk.is_missing and found is not walk.current:
                found = (await self.backend.getattr(walk.current.inode)).attributes
            return Location(*walk.entry, walk.path, found)

    def _next_name(self, walk: PathWalk[Attributes], path: bytes) -> bytes | None:
        try:
            return walk.next_name()
        except errors.NotFoundError as error:
            raise named(error, path, f"no such directory: {shown(walk.path)}") from None
        except errors.NotDirectoryError as error:
            raise named(error, path, f"{shown(walk.path)} is not a directory") from None

    async def _step(self, parent: int, name: bytes, *, is_last: bool) -> Attributes | None:
        cache = self._cache
        if cache is None or is_last:
            return await self.lookup(parent, name)
        if inode := cache.get(parent, name):
            return Attributes(inode=inode, mode=stat.S_IFDIR)
        version = cache.version
        try:
            entry = await self.backend.lookup(parent, name)
        except errors.NotFoundError:
            return None
        if is_directory(entry.attributes):
            cache.put(parent, name, entry.attributes.inode, entry.cache_s, version)
        return entry.attributes

    async def _check_not_planted(self, link: Attributes, parent: int, path: bytes) -> None:
        """The rule of Linux's fs.protected_symlinks."""
        directory = (await self.backend.getattr(parent)).attributes
        is_public = directory.mode & stat.S_ISVTX and directory.mode & stat.S_IWOTH
        if is_public and link.uid not in (self.uid, directory.uid):
            reason = "not following another user's symlink in a sticky directory"
            raise named(errors.AccessDeniedError(), path, reason)

    async def lookup(self, parent: int, name: bytes) -> Attributes | None:
        """The inode that has a name; None if there is none."""
        try:
            return (await self.backend.lookup(parent, name)).attributes
        except errors.NotFoundError:
            return None

    async def resolve(self, path: bytes, *, follow: bool = True) -> Attributes:
        """The inode at a path. Raises NotFoundError."""
        found = (await self.locate(path, follow=follow)).attributes
        if found is None:
            raise named(errors.NotFoundError(), path)
        return found

    async def entry(self, path: bytes) -> Location:
        """The name that a path ends in, to make, move or remove it. A symlink there is not followed."""
        if split_path(path)[-1:] in ([], [b".."]):
            reason = "the root and `..` cannot be made, moved or removed: name something in a directory"
            raise named(errors.InvalidError(), path or b"/", reason)
        return await self.locate(path, follow=False, to_write=True)

    def _changing(self, *directories: int) -> AbstractContextManager[None]:
        return nullcontext() if self._cache is None else self._cache.changing(*directories)

    async def set_attributes(self, inode: int, **fields: Any) -> None:
        """As `Backend.setattr`, for changes that may include a directory's mode or owner."""
        with self._changing(inode):
            await self.backend.setattr(inode, **fields)

    async def set_xattr(self, inode: int, name: bytes, value: bytes | None, flags: int = 0) -> None:
        """Set an extended attribute, which may be a directory's ACL. None removes it."""
        with self._changing(inode):
            if value is None:
                await self.backend.removexattr(inode, name)
            else:
                await self.backend.setxattr(inode, name, value, flags)

    # --- changing names -------------------------------------------------------------------------

    async def make(self, at: Location, mode: int, target: bytes = b"", *, umask: int = 0) -> Attributes:
        """Make a directory, a symlink or an empty file."""
        with naming(at.path):
            made = await self.backend.make_node(
                at.parent, at.name, mode, self.uid, self.gid, target=target, umask=umask
            )
        return made.attributes

    async def make_directories(
        self, path: bytes, mode: int, mode_above: int | None = None, *, umask: int = 0
    ) -> bool:
        """As `mkdir -p`; True if the last directory is new. `mode_above`: for those above it, else `mode`."""
        names, is_new = split_path(path), False
        with suppress(errors.NotFoundError, errors.NotDirectoryError):
            if is_directory((await self.locate(path)).attributes):
                return False
        for count in range(1, len(names) + 1):
            built, is_new = b"/" + b"/".join(names[:count]), False
            at = await self.locate(built, to_write=True)
            if at.attributes is None:
                wanted = mode if mode_above is None or count == len(names) else mode_above
                with suppress(errors.ExistsError):  # somebody else was faster
                    await self.make(at, stat.S_IFDIR | wanted, umask=umask)
                    is_new = True
                    continue
                at = await self.locate(built)
            if not is_directory(at.attributes):
                kind = errors.ExistsError if count == len(names) else errors.NotDirectoryError
                raise named(kind(), built, "is there already and no directory")
        return is_new

    async def rename(
        self, source: Location, target: Location, *, overwrite: bool, condition: Condition | None = None
    ) -> None:
        """Move a name atomically. `condition` is on the file at `target`."""
        flags = rename_flags(overwrite=overwrite, condition=condition)
        with self._changing(source.parent, target.parent):
            await self.backend.rename(
                source.parent, source.name, target.parent, target.name, flags, condition=condition
            )

    async def remove(self, at: Location, condition: Condition | None = None) -> None:
        """Remove a file, or an empty directory."""
        remove = self.backend.rmdir if is_directory(at.existing) else self.backend.unlink
        with naming(at.path), self._changing(at.parent):
            await remove(at.parent, at.name, condition=condition)

    async def remove_tree(self, top: Location) -> None:
        """Remove a name with all that is below it. A tree with a share in it is refused, and stays whole."""
        if not is_directory(top.existing):
            return await self.remove(top)
        shares: dict[int, int] = {}

        async def refuse_share(parent: int, name: bytes, found: Attributes) -> None:
            # Only the master knows whether the share still exists. It checks that before it looks for
            # entries.
            shares[found.inode] = found.share
            if found.share not in (0, shares.get(parent, 0)):
                with suppress(errors.NotEmptyError):
                    await remove(parent, name, found)

        async def remove(parent: int, name: bytes, found: Attributes) -> None:
            with self._changing(parent):
                await (self.backend.rmdir if is_directory(found) else self.backend.unlink)(parent, name)

        await self._walk(top, before=refuse_share)
        await self._walk(top, after=remove)

    # --- listing --------------------------------------------------------------------------------

    def pages(self, directory: int) -> DirectoryReader:
        """The names and attributes in a directory, for `async for`, a page at a time."""
        return DirectoryReader(self.backend, directory)

    async def visit_tree(
        self, top: Location, visit: Callable[[bytes, Attributes], Awaitable[None]]
    ) -> list[bytes]:
        """Call `visit` with each path below `top`, relative to it; a directory comes before its entries.

        The path of `top` is empty. Returns the first DENIED_MAX paths that the user may not list or visit.
        """
        paths: dict[int, bytes] = {}  # of the directories on the way down
        denied: list[bytes] = []

        def below(parent: int, name: bytes) -> bytes:
            return posixpath.join(paths[parent], name) if paths else b""

        async def enter(parent: int, name: bytes, found: Attributes) -> None:
            paths[found.inode] = below(parent, name)
            await visit(paths[found.inode], found)

        async def leave(parent: int, name: bytes, found: Attributes) -> None:
            if is_directory(found):
                del paths[found.inode]
            else:
                await visit(below(parent, name), found)

        if not is_directory(top.existing):
            raise named(errors.NotDirectoryError(), top.path)
        await self._walk(top, before=enter, after=leave, denied=denied)
        return denied

    async def _walk(
        self,
        top: Location,
        *,
        before: _Visitor | None = None,
        after: _Visitor | None = None,
        denied: list[bytes] | None = None,
    ) -> None:
        """Call `before` for each directory, and `after` for each name once all below it is done.

        Skips what others remove meanwhile. It keeps its own stack, so a tree may have any depth.
        With `denied`, a path that the user may not use is added there instead of raising.
        """
        stack: list[_Level] = []

        async def request(name: bytes, call: Callable[..., Awaitable[T]], *arguments: object) -> T | None:
            def path() -> bytes:
                return posixpath.join(top.path, *[each.name for each in stack[1:]], *([name] if name else []))

            with naming(path), suppress(*_REMOVED_MEANWHILE):
                try:
                    return await call(*arguments)
                except errors.AccessDeniedError:
                    # A node remembers only the last inodes that a user has looked up, and refuses others.
                    with nullcontext() if denied is None else suppress(errors.AccessDeniedError):
                        await self.locate(path(), follow=False)
                        return await call(*arguments)
                    if denied is not None and len(denied) < DENIED_MAX:
                        denied.append(path())
            return None

        async def enter(parent: int, name: bytes, found: Attributes) -> None:
            stack.append(_Level(parent, name, found, self.pages(found.inode)))
            if before is not None:
                await request(b"", before, parent, name, found)

        await enter(top.parent, top.name, top.existing)
        while stack:
            level = stack[-1]
            inode = level.attributes.inode
            if (entry := next(level.entries, None)) is not None:
                if is_directory(entry[1]):
                    await enter(inode, *entry)
                elif after is not None:
                    await request(entry[0], after, inode, *entry)
            elif not level.reader.has_ended:
                page = await request(b"", level.reader.next_page)
                level.reader.has_ended |= page is None  # removed meanwhile, or denied
                level.entries = iter(page or ())
            else:
                if after is not None:
                    await request(b"", after, level.parent, level.name, level.attributes)
                stack.pop()
