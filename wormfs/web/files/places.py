"""Paths of visitors, and what can be done with names.

Who may use all files sees the cluster's root. Who is bound to shares sees one directory for each share.
Symbolic links are never followed.
"""

import os
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import trio

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.client.user_filesystem import Reached, UserFileSystem
from wormfs.core import errors
from wormfs.core.auth.access import user_with
from wormfs.core.auth.permissions import User
from wormfs.core.limits import LISTING_PAGE_DEFAULT, NAME_MAX_BYTES
from wormfs.rpc import methods as m
from wormfs.rpc.v1.shares_pb2 import ListSharesRequest
from wormfs.rpc.v1.types_pb2 import Attributes
from wormfs.web.files.sessions import Sessions
from wormfs.web.models import name_bytes, name_text
from wormfs.web.visitors import OwnNode, Person

_RELEASE_S = 30.0
_NAMES_S = 10.0
"""Names of shares are kept for this long. Only a restore of the metadata gives a number another name."""
_ABOUT_INODES = (
    errors.NotFoundError,
    errors.ExistsError,
    errors.NotDirectoryError,
    errors.IsADirectoryWormError,
    errors.NotEmptyError,
    errors.AccessDeniedError,
    errors.StaleError,
)
"""The client's messages for these errors name inodes. Visitors know paths."""
_ABOVE_SHARES = Attributes(mode=stat.S_IFDIR | 0o555)


def split_path(path: str) -> tuple[bytes, ...]:
    """The names in a path. Raises InvalidError, NameTooLongError."""
    names = tuple(name for name in name_bytes(path).split(b"/") if name not in (b"", b"."))
    if b".." in names or "\0" in path:
        raise errors.InvalidError("a path has no `..` and no NUL: write the path from the root")
    if any(len(name) > NAME_MAX_BYTES for name in names):
        raise errors.NameTooLongError(f"a name has {NAME_MAX_BYTES} bytes at most: choose a shorter one")
    return names


def join_path(names: tuple[bytes, ...]) -> str:
    """The path with these names."""
    return name_text(b"/" + b"/".join(names))


@dataclass(frozen=True, slots=True)
class Place:
    """A path in a person's file system. Methods raise the errors of the system call for the same job."""

    person: Person
    checked: FileSystem | UserFileSystem
    """For names and attributes: it checks modes and owners."""
    content: FileSystem
    """For handles that `checked` has opened."""
    names: tuple[bytes, ...]
    """From the root of the file system."""

    async def attributes(self) -> Attributes:
        """Of the inode at the path."""
        return (await self.checked.resolve(b"/".join(self.names))).attributes

    async def entry(self) -> tuple[int, bytes]:
        """The inode of the directory above, and the name in that directory."""
        if not self.names:
            raise errors.InvalidError("the root cannot be made, moved or removed: name something in it")
        return (await self.checked.resolve(b"/".join(self.names[:-1]))).attributes.inode, self.names[-1]

    @asynccontextmanager
    async def opened(self, inode: int, flags: int) -> AsyncIterator[Handle]:
        """An open file."""
        handle = await self.checked.open(inode, flags)
        try:
            yield handle
        finally:
            with trio.move_on_after(_RELEASE_S, shield=True):
                await self.content.release(handle)

    async def make(self, parent: int, name: bytes, mode: int) -> Attributes:
        """Make a directory or an empty file. The owner is the person's user, else root."""
        return (await self.checked.make_node(parent, name, mode, 0, 0)).attributes

    async def make_directories(self) -> None:
        """As `mkdir -p`."""
        found = (await self.checked.resolve(b"")).attributes
        for name in self.names:
            with suppress(errors.ExistsError):
                await self.make(found.inode, name, stat.S_IFDIR | 0o755)
            found = (await self.checked.lookup(found.inode, name)).attributes
        if not stat.S_ISDIR(found.mode):
            raise errors.ExistsError

    async def remove(self, parent: int, name: bytes, *, recursive: bool) -> None:
        """Remove a name. `recursive`: also a directory with all that is in it."""
        left = [(parent, name, (await self.checked.lookup(parent, name)).attributes)]
        share = (await self.checked.getattr(parent)).attributes.share
        await self._refuse_shares(name, left[0][2], share, recursive=recursive)
        while left:
            parent, name, found = left.pop()
            if not stat.S_ISDIR(found.mode):
                await self.checked.unlink(parent, name)
            elif (
                recursive
                and (page := await self.checked.readdir(found.inode, b"", LISTING_PAGE_DEFAULT)).entries
            ):
                left.append((parent, name, found))
                left += [(found.inode, below, entry.attributes) for below, entry in page.entries]
            else:
                await self.checked.rmdir(parent, name)

    async def _refuse_shares(self, name: bytes, top: Attributes, share: int, *, recursive: bool) -> None:
        """Raise BusyError if a tree has a share's directory. The master refuses only once it is empty."""
        left = [(name, top)] if stat.S_ISDIR(top.mode) else []
        while left:
            name, found = left.pop()
            if found.share and found.share != share:
                raise errors.BusyError(
                    f"{name_text(name)} is the directory of a share: remove the share first"
                )
            after = b""
            while (
                recursive
                and (page := await self.checked.readdir(found.inode, after, LISTING_PAGE_DEFAULT)).entries
            ):
                left += [
                    (below, entry.attributes)
                    for below, entry in page.entries
                    if stat.S_ISDIR(entry.attributes.mode)
                ]
                after = page.entries[-1][0]

    async def sync(self) -> None:
        """Make the changes of names durable."""
        await self.content.session.sync()


class Places:
    """Finds the file system that a person's path lies in."""

    def __init__(self, node: OwnNode, sessions: Sessions) -> None:
        self._node = node
        self._sessions = sessions
        self._names: dict[int, bytes] = {}  # of all shares, by number
        self._names_until_s = 0.0

    @asynccontextmanager
    async def at(self, person: Person, path: str, *, about: str = "") -> AsyncIterator[Place]:
        """The place of a path. Errors of the block name `about`, or else the path. Raises WormError."""
        try:
            share, names = await self.divide(person, path)
            user = self._user_in(person, share)
            async with self._sessions.use(person, share) as filesystem:
                checked = filesystem if user is None else UserFileSystem(filesystem, user, Reached())
                yield Place(person, checked, filesystem, names)
        except _ABOUT_INODES as error:
            raise type(error)(f"{about or path}: {os.strerror(error.errno).lower()}") from None
        except errors.ConditionError as error:
            raise errors.ConditionError(f"{about or path}: {error.message}") from None

    def _user_in(self, person: Person, share: str) -> User | None:
        """Whom the person acts as in a share that `divide` has just found; empty: among all files."""
        if not share:
            return person.rights.user
        grant = next(each for each in person.rights.shares if self._names.get(each.share) == share.encode())
        return user_with(person.rights.user, grant)

    async def divide(self, person: Person, path: str) -> tuple[str, tuple[bytes, ...]]:
        """The share that a path begins with, if any, and the other names. Raises AccessDeniedError."""
        names = split_path(path)
        if person.rights.all_files:
            return "", names
        if not names or names[0] not in await self._shares(person):
            raise errors.AccessDeniedError
        return names[0].decode(), names[1:]

    async def attributes(self, person: Person, path: str) -> Attributes:
        """Of the inode at a path."""
        if _is_above_shares(person, path):
            return _ABOVE_SHARES
        async with self.at(person, path) as place:
            return await place.attributes()

    async def listing(
        self, person: Person, path: str, after: bytes, limit: int
    ) -> tuple[list[tuple[bytes, Attributes]], bool]:
        """Up to `limit` entries behind the name `after`, and whether the directory ends there."""
        if _is_above_shares(person, path):
            names = [name for name in await self._shares(person) if name > after]
            return [(name, _ABOVE_SHARES) for name in names[:limit]], len(names) <= limit
        async with self.at(person, path) as place:
            page = await place.checked.readdir((await place.attributes()).inode, after, limit)
        return [(name, entry.attributes) for name, entry in page.entries], page.end

    async def _shares(self, person: Person) -> list[bytes]:
        granted = {grant.share for grant in person.rights.shares}
        if granted - self._names.keys() or trio.current_time() > self._names_until_s:
            shares = (await self._node.call(m.CLUSTER_LIST_SHARES, ListSharesRequest())).shares
            self._names = {share.number: share.name.encode() for share in shares}
            self._names_until_s = trio.current_time() + _NAMES_S
        return sorted(self._names[number] for number in granted if number in self._names)


def _is_above_shares(person: Person, path: str) -> bool:
    return not person.rights.all_files and not split_path(path)
