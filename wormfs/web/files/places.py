"""Paths of visitors, and what can be done with names.

Who may use all files sees the cluster's root. Who is bound to shares sees one directory for each share.
Neither `..` nor a symbolic link leads out of a share.
"""

import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import trio

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.client.options import ClientOptions
from wormfs.client.user_filesystem import UserFileSystem
from wormfs.core import errors
from wormfs.core.auth.access import user_with
from wormfs.core.auth.permissions import User
from wormfs.core.limits import NAME_MAX_BYTES
from wormfs.core.namespace import paths
from wormfs.core.wording import name_bytes, name_text
from wormfs.daemon.visitors import OwnNode, Person
from wormfs.fs.backend import Backend, released
from wormfs.fs.errors import is_about_inode, reason_of
from wormfs.fs.namespace import Location, Namespace
from wormfs.fs.sessions import SessionKey, SessionPool
from wormfs.fs.uploads import UploadDirectory
from wormfs.rpc import methods as m
from wormfs.rpc.v1.shares_pb2 import ListSharesRequest
from wormfs.rpc.v1.types_pb2 import Attributes

_NAMES_S = 10.0
"""Names of shares are kept for this long, unless a path has an unknown one."""
_IDLE_S = 30.0
# No caches: transfers move whole stripes (transfer.py), and memory must not grow with the number of people.
_OPTIONS = ClientOptions(
    overlays=False,  # only mounts can close the way back to 0.3.0
    early_answers=False,
    local_reads=False,  # they need buffers of their own for each session
    access_times=False,
    cache_bytes=0,
    block_cache_bytes=1 << 20,
    ahead_bytes=1 << 20,
    pack_cache_bytes=4 << 20,  # one pack of the default policy
    readahead_stripes=0,
    stores_in_flight=2,
    dirty_bytes=16 << 20,
)
_ABOVE_SHARES = Attributes(mode=stat.S_IFDIR | 0o555)


def split_path(path: str) -> tuple[bytes, ...]:
    """The names in a path. Raises InvalidError, NameTooLongError."""
    names = tuple(paths.split_path(name_bytes(path)))
    if any(len(name) > NAME_MAX_BYTES for name in names):
        raise errors.NameTooLongError(f"a name has {NAME_MAX_BYTES} bytes at most: choose a shorter one")
    return names


def join_path(names: tuple[bytes, ...]) -> str:
    """The path with these names."""
    return name_text(b"/" + b"/".join(names))


@dataclass(frozen=True, slots=True)
class VisitorPath:
    """A path in a person's file system."""

    person: Person
    files: Namespace
    """It checks modes and owners."""
    content: FileSystem
    """The client below `files`."""
    names: tuple[bytes, ...]
    """From the root of the file system."""

    @property
    def path(self) -> bytes:
        """For the methods of `files`."""
        return b"/" + b"/".join(self.names)

    async def attributes(self, *, follow: bool = True) -> Attributes:
        """Of the inode at the path."""
        return await self.files.resolve(self.path, follow=follow)

    async def entry(self) -> Location:
        """As Namespace."""
        return await self.files.entry(self.path)

    @asynccontextmanager
    async def opened(self, inode: int, flags: int) -> AsyncIterator[Handle]:
        """An open file."""
        backend = self.files.backend
        async with released(backend, await backend.open(inode, flags)) as handle:
            yield handle

    async def uploads(self) -> UploadDirectory:
        """The directory at the path, for the person's uploads."""
        inode = (await self.files.locate(self.path, to_write=True)).existing.inode
        user = self.person.rights.user
        owners = frozenset({user.uid if user else 0, *(grant.uid for grant in self.person.rights.shares)})
        return UploadDirectory(self.files.backend, self.content, inode, self.person.account, owners)

    async def sync(self) -> None:
        """Make the changes of names durable."""
        await self.content.session.sync()


class VisitorPaths:
    """Finds the file system that a person's path lies in."""

    def __init__(self, node: OwnNode, label: str) -> None:
        """`label`: of this process, for its sessions. `sessions.run` must be running."""
        self._node = node
        self._label = label
        self.sessions = SessionPool(lambda: node.addresses, _OPTIONS, _IDLE_S)
        self._names: dict[int, bytes] = {}  # of all shares, by number
        self._former: dict[bytes, bytes] = {}  # their present names, so that sharing links outlast a rename
        self._names_until_s = 0.0

    @asynccontextmanager
    async def at(self, person: Person, path: str, *, about: str = "") -> AsyncIterator[VisitorPath]:
        """The place of a path. Errors of the block name `about`, or else the path. Raises WormError."""
        try:
            share, names = await self.divide(person, path)
            user, identity = self._user_in(person, share), person.rights.identity
            key = SessionKey(f"{self._label} for {identity}", identity, share, person)
            async with self.sessions.use(key) as client:
                backend: Backend = client if user is None else UserFileSystem(client, user, None)
                owner = (0, 0) if user is None else (user.uid, user.gid)
                yield VisitorPath(person, Namespace(backend, *owner, beneath=bool(share)), client, names)
        except errors.WormError as error:
            if is_about_inode(error):  # its path would lack the share
                raise type(error)(f"{about or path}: {reason_of(error)}") from None
            raise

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
        if names and names[0] not in await self.shares(person) and names[0] not in self._former:
            self._names_until_s = 0  # it may have been renamed
        granted = await self.shares(person)
        if not names or (name := self._former.get(names[0], names[0])) not in granted:
            raise errors.AccessDeniedError
        return name.decode(), names[1:]

    async def attributes(self, person: Person, path: str, *, follow: bool = True) -> Attributes:
        """Of the inode at a path."""
        if _is_above_shares(person, path):
            return _ABOVE_SHARES
        async with self.at(person, path) as place:
            return await place.attributes(follow=follow)

    async def listing(
        self, person: Person, path: str, after: bytes, limit: int
    ) -> tuple[list[tuple[bytes, Attributes]], bool]:
        """Up to `limit` entries behind the name `after`, and whether the directory ends there."""
        if _is_above_shares(person, path):
            names = [name for name in await self.shares(person) if name > after]
            return [(name, _ABOVE_SHARES) for name in names[:limit]], len(names) <= limit
        async with self.at(person, path) as place:
            page = await place.files.backend.readdir((await place.attributes()).inode, after, limit)
        return [(name, entry.attributes) for name, entry in page.entries], page.end

    async def shares(self, person: Person) -> list[bytes]:
        """The names of the shares that a person was granted."""
        granted = {grant.share for grant in person.rights.shares}
        if granted - self._names.keys() or trio.current_time() > self._names_until_s:
            shares = (await self._node.call(m.CLUSTER_LIST_SHARES, ListSharesRequest())).shares
            self._names = {share.number: share.name.encode() for share in shares}
            self._former = {old.encode(): each.name.encode() for each in shares for old in each.former_names}
            self._names_until_s = trio.current_time() + _NAMES_S
        return sorted(self._names[number] for number in granted if number in self._names)


def _is_above_shares(person: Person, path: str) -> bool:
    return not person.rights.all_files and not split_path(path)
