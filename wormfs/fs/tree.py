"""A blocking view of a cluster by inode numbers, for commands and for copies between it and this machine."""

import os
import posixpath
import stat
from collections.abc import Awaitable, Callable, Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, TypeVar

from wormfs.client.calls import Target
from wormfs.client.content.entries import DirPage
from wormfs.core.errors import (
    BadHandleError,
    ExistsError,
    InvalidError,
    NoDataError,
    NotDirectoryError,
    UnavailableError,
    WormError,
)
from wormfs.core.limits import LISTING_PAGE_DEFAULT
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.namespace.paths import split_path
from wormfs.core.namespace.replacement import Destination
from wormfs.core.times import pack_time
from wormfs.fs.backend import Handle
from wormfs.fs.event_loop import EventLoopThread
from wormfs.fs.namespace import Location, Namespace, is_directory
from wormfs.fs.remote import FailoverBackend, RemoteBackend, open_remote
from wormfs.fs.replacing import NewFile
from wormfs.rpc.v1.types_pb2 import Attributes

T = TypeVar("T")
PIECE_BYTES = 1 << 20


class Runner(Protocol):
    """Calls an async function, and waits for its result."""

    def __call__(self, function: Callable[..., Awaitable[T]], /, *arguments: Any) -> T:
        """Raises what the function raises."""


@dataclass(frozen=True, slots=True)
class Hole:
    """A range of a file that reads as zeros, and takes no space."""

    length_bytes: int

    def __len__(self) -> int:
        return self.length_bytes


Piece = bytes | Hole
"""The next part of a file."""


def absolute_path(path: str | bytes) -> bytes:
    """A path from the root, without `.` and doubled slashes. Raises InvalidError."""
    if not path:
        raise InvalidError("an empty path names nothing; the root is /")
    return b"/" + b"/".join(split_path(os.fsencode(path)))


def clean_path(path: str | bytes) -> bytes:
    """As `absolute_path`, and each `..` cancels the name before it. For paths that may not exist any more."""
    return posixpath.normpath(absolute_path(path))


def check_target(into: Location, target: str, count: int) -> None:
    """Check that `count` files can be copied to `target`, as it was given. Raises NotDirectoryError."""
    if is_directory(into.attributes):
        return
    if count > 1:
        raise NotDirectoryError(f"{target}: must be a directory to take several files")
    if target.endswith("/"):
        raise NotDirectoryError(f"{target}: no such directory; make it with: wormfs mkdir")


class Tree:
    """Blocking calls to a Namespace and its backend. Only errors of methods that take a path name it."""

    def __init__(self, namespace: Namespace, run: Runner) -> None:
        self.namespace = namespace
        self.backend = namespace.backend
        self.run = run

    @property
    def failover_count(self) -> int:
        """When it changes, all open files are gone."""
        return self.backend.failover_count if isinstance(self.backend, FailoverBackend) else 0

    def persist(self, step: Callable[[], T]) -> T:
        """Do a step. If the tree fails over meanwhile and the step fails, do it again."""
        backend = self.backend
        if not isinstance(backend, FailoverBackend):
            return step()
        while True:
            count = backend.failover_count
            try:
                return step()
            except WormError as error:
                if not self.run(backend.has_failed_over, count, error):
                    raise

    def resolve(self, path: str | bytes, *, follow: bool = True) -> Attributes:
        """As Namespace."""
        return self.run(partial(self.namespace.resolve, absolute_path(path), follow=follow))

    def locate(self, path: str | bytes, *, follow: bool = True, to_write: bool = False) -> Location:
        """As Namespace."""
        locate = partial(self.namespace.locate, absolute_path(path), follow=follow, to_write=to_write)
        return self.persist(partial(self.run, locate))

    def entry(self, path: str | bytes) -> Location:
        """As Namespace."""
        return self.run(self.namespace.entry, absolute_path(path))

    def lookup(self, parent: int, name: bytes) -> Attributes | None:
        """As Namespace."""
        return self.run(self.namespace.lookup, parent, name)

    def read_link(self, inode: int) -> bytes:
        """A symlink's target."""
        return self.run(self.backend.readlink, inode)

    def page(self, inode: int, after: bytes) -> DirPage:
        """The next entries of a directory after a name."""
        return self.run(self.backend.readdir, inode, after, LISTING_PAGE_DEFAULT)

    def make_directory(self, parent: int, name: bytes, mode: int) -> Attributes:
        """A new directory, the caller's. Raises ExistsError."""
        return self._make(parent, name, stat.S_IFDIR | mode)

    def put_symlink(self, parent: int, name: bytes, target: bytes) -> Attributes:
        """A new symlink, in the place of what has the name; a directory stays: IsADirectoryWormError."""
        with suppress(ExistsError):
            return self._make(parent, name, stat.S_IFLNK | 0o777, target)
        self.run(self.backend.unlink, parent, name)
        return self._make(parent, name, stat.S_IFLNK | 0o777, target)

    def _make(self, parent: int, name: bytes, mode: int, target: bytes = b"") -> Attributes:
        make = partial(self.backend.make_node, target=target)
        return self.run(make, parent, name, mode, self.namespace.uid, self.namespace.gid).attributes

    def set_attributes(
        self,
        inode: int,
        *,
        mode: int | None = None,
        owner: tuple[int, int] | None = None,
        times_ns: tuple[int, int] | None = None,
        acls: Mapping[bytes, bytes] | None = None,
    ) -> None:
        """Change permission bits, (uid, gid), (atime, mtime) and ACLs by their names, those given."""
        fields: dict[str, Any] = {"mode": mode}
        fields |= {INLINE_FIELDS[name]: value for name, value in (acls or {}).items()}
        if times_ns is not None:
            fields["atime_ns"], fields["mtime_ns"] = map(pack_time, times_ns)
        if owner is not None:
            fields["uid"], fields["gid"] = owner
        self.run(partial(self.namespace.set_attributes, inode, **fields))

    def sync(self) -> None:
        """Return when all that was answered is durable."""
        self.persist(partial(self.run, self.backend.sync))

    @contextmanager
    def _released(self, handle: Handle) -> Iterator[Handle]:
        try:
            yield handle
        finally:
            with suppress(UnavailableError, BadHandleError):  # its node is lost, and nothing was written
                self.run(self.backend.release, handle)

    @contextmanager
    def opened(self, inode: int) -> Iterator[Handle]:
        """A file that is open for reading."""
        with self._released(self.run(self.backend.open, inode, os.O_RDONLY)) as handle:
            yield handle

    def read_file(
        self, inode: int, size_bytes: int, *, holes: bool = False, offset: int = 0
    ) -> Generator[Piece]:
        """A file from `offset` on in pieces, in order; up to the size or the end, whichever comes first.

        `holes`: find them, instead of reading their zeros.
        """
        with self.opened(inode) as handle:
            yield from (
                self._read_sparse(inode, handle, offset, size_bytes)
                if holes
                else self._read(handle, offset, size_bytes)
            )

    def _read(self, handle: Handle, offset: int, end: int) -> Iterator[bytes]:
        async def read() -> bytes:
            return bytes(await self.backend.read(handle, offset, min(PIECE_BYTES, end - offset)))

        while offset < end and (piece := self.run(read)):
            offset += len(piece)
            yield piece

    def _read_sparse(self, inode: int, handle: Handle, offset: int, size_bytes: int) -> Iterator[Piece]:
        def seek(offset: int, *, hole: bool) -> int:
            return min(size_bytes, self.run(partial(self.backend.seek, handle, offset, hole=hole)))

        while offset < size_bytes:
            try:
                start = seek(offset, hole=False)
                end = seek(start, hole=True)
            except NoDataError:  # a hole up to the end, which is earlier if the file was cut meanwhile
                now_bytes = self.run(self.backend.getattr, inode).attributes.size_bytes
                yield Hole(max(0, min(size_bytes, now_bytes) - offset))
                return
            yield Hole(start - offset)
            yield from self._read(handle, start, end)
            offset = end

    @contextmanager
    def new_file(self, to: Destination) -> Iterator[NewFile]:
        """A file without a name that only its owner may use. The block may publish it."""
        new = self.run(NewFile.begin, self.backend, to, 0o600, (self.namespace.uid, self.namespace.gid))
        try:
            yield new
        finally:
            with suppress(WormError):  # the connection is closed
                self.run(new.aclose)

    def write_pieces(self, new: NewFile, pieces: Iterable[Piece]) -> None:
        """Write all of an empty file."""
        size_bytes = written_to = 0
        for piece in pieces:
            if isinstance(piece, bytes) and piece:
                written_to = size_bytes + self.run(self.backend.write, new.handle, size_bytes, piece)
            size_bytes += len(piece)
        if size_bytes > written_to:  # it ends with a hole
            self.run(partial(self.backend.setattr, new.made.inode, size_bytes=size_bytes))

    def write_file(self, parent: int, name: bytes, pieces: Iterable[Piece]) -> Attributes:
        """Make a whole file that only its owner may use, durably. Raises ExistsError."""
        with self.new_file(Destination(parent, name, is_exclusive=True)) as new:
            self.write_pieces(new, pieces)
            made = self.run(new.publish)
        self.sync()
        return made


@contextmanager
def open_tree(target: Target, *, fails_over: bool = False) -> Iterator[Tree]:
    """The cluster as a node shows it to the user of this process. Raises UnavailableError.

    `fails_over`: copies go on through the next master if that node is lost.
    """
    kind = FailoverBackend if fails_over else RemoteBackend
    loop = EventLoopThread(partial(open_remote, target.addresses, target.deadline_s, kind))
    try:
        yield Tree(Namespace(loop.value, os.getuid(), os.getgid()), loop.call)
    finally:
        with suppress(WormError):
            loop.close()
