"""Paths, listings and file contents over the gRPC FileSystem service, for commands without a mount."""

import os
import posixpath
import stat
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from wormfs.core.errors import (
    AccessDeniedError,
    BadHandleError,
    ExistsError,
    InvalidError,
    NoDataError,
    NotDirectoryError,
    NotFoundError,
    WormError,
)
from wormfs.core.escaping import escaped
from wormfs.core.limits import ROOT_INODE
from wormfs.core.times import pack_time
from wormfs.fs.gateway import Gateway
from wormfs.rpc import methods
from wormfs.rpc.v1 import filesystem_pb2, types_pb2

PIECE_BYTES = 1 << 20
COPY_BYTES = 1 << 30
"""One request copies at most this much, so that progress is seen."""
PIECE_TIMEOUT_S = 180.0
"""The node's time limit for one piece, and for making all pieces durable."""
_LINKS_FOLLOWED_MAX = 40


@dataclass(frozen=True, slots=True)
class Hole:
    """A range of a file that reads as zeros, and takes no space."""

    length_bytes: int

    def __len__(self) -> int:
        return self.length_bytes


Piece = bytes | Hole
"""The next part of a file."""


@dataclass(frozen=True, slots=True)
class Place:
    """A name in a directory; `attributes` is None while nothing has that name."""

    parent: int
    name: bytes
    path: bytes
    attributes: types_pb2.Attributes | None

    def inside(self, name: bytes) -> tuple[int, bytes]:
        """Where to move something of this name: into the directory that is here, or in its place."""
        if self.attributes is not None and is_directory(self.attributes):
            return self.attributes.inode, name
        return self.parent, self.name


def clean_path(path: str | bytes) -> bytes:
    """An absolute path without `.`, `..` and doubled slashes. Raises InvalidError."""
    raw = os.fsencode(path)
    if not raw:
        raise InvalidError("an empty path names nothing; the root is /")
    if b"\0" in raw:
        raise InvalidError("a path holds no NUL")
    return b"/" + posixpath.normpath(b"/" + raw).lstrip(b"/")


def is_directory(attributes: types_pb2.Attributes) -> bool:
    """Whether an inode is a directory."""
    return stat.S_ISDIR(attributes.mode)


def check_target(into: Place, target: str, count: int) -> None:
    """Check that `count` files can be copied to `target`, as it was given. Raises NotDirectoryError."""
    if into.attributes is not None and is_directory(into.attributes):
        return
    if count > 1:
        raise NotDirectoryError(f"{target}: must be a directory to take several files")
    if target.endswith("/"):
        raise NotDirectoryError(f"{target}: no such directory; make it with: wormfs mkdir")


def _is_planted(link: types_pb2.Attributes, directory: types_pb2.Attributes) -> bool:
    """The rule of Linux's fs.protected_symlinks."""
    is_public = directory.mode & stat.S_ISVTX and directory.mode & stat.S_IWOTH
    return bool(is_public) and link.uid not in (os.geteuid(), directory.uid)


class Tree:
    """The namespace as seen through one node."""

    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway

    def resolve(self, path: str | bytes, *, follow: bool = True) -> types_pb2.Attributes:
        """The inode at a path. With `follow`, a symlink at the end is followed.

        Raises NotFoundError, NotDirectoryError with the path.
        """
        place = self.place(path, follow=follow)
        if place.attributes is None:
            raise NotFoundError(f"{os.fsdecode(clean_path(path))}: no such file or directory")
        return place.attributes

    def place(self, path: str | bytes, *, follow: bool = True, to_write: bool = False) -> Place:
        """The directory and name that a path means, whether or not something is there.

        `to_write`: raise AccessDeniedError for another user's symlink in a directory like /tmp.
        """
        todo = [part for part in clean_path(path).split(b"/") if part]
        shown = escaped(os.fsdecode(clean_path(path)))
        here = self._attributes(ROOT_INODE)
        place = Place(ROOT_INODE, b".", b"/", here)
        walked: list[bytes] = []
        links = 0
        while todo:
            name = todo.pop(0)
            if place.attributes is None:
                raise NotFoundError(f"{shown}: no such directory: {escaped(os.fsdecode(place.path))}")
            if not is_directory(place.attributes):
                raise NotDirectoryError(f"{shown}: {escaped(os.fsdecode(place.path))} is not a directory")
            parent = place.attributes.inode
            try:
                found = self.lookup(parent, name)
            except AccessDeniedError:
                raise AccessDeniedError(f"{shown}: permission denied") from None
            if found is not None and stat.S_ISLNK(found.mode) and (follow or todo):
                if to_write and _is_planted(found, place.attributes):
                    raise AccessDeniedError(
                        f"{shown}: not following another user's symlink in a sticky directory"
                    )
                links += 1
                if links > _LINKS_FOLLOWED_MAX:
                    raise InvalidError(f"{shown}: too many symbolic links")
                target = self.read_link(found.inode)
                base = b"/" if target.startswith(b"/") else b"/" + b"/".join(walked)
                todo = [part for part in clean_path(base + b"/" + target).split(b"/") if part] + todo
                walked = []
                place = Place(ROOT_INODE, b".", b"/", here)
                continue
            walked.append(name)
            place = Place(parent, name, b"/" + b"/".join(walked), found)
        return place

    def lookup(self, parent: int, name: bytes) -> types_pb2.Attributes | None:
        """An entry's inode; None when there is none."""
        try:
            reply = self.gateway.call(
                methods.FILESYSTEM_LOOKUP, filesystem_pb2.LookupRequest(parent=parent, name=name)
            )
        except NotFoundError:
            return None
        return reply.attributes

    def _attributes(self, inode: int) -> types_pb2.Attributes:
        request = filesystem_pb2.GetAttrRequest(inode=inode)
        return self.gateway.call(methods.FILESYSTEM_GET_ATTR, request).attributes

    def read_link(self, inode: int) -> bytes:
        """A symlink's target."""
        request = filesystem_pb2.ReadLinkRequest(inode=inode)
        return self.gateway.call(methods.FILESYSTEM_READ_LINK, request).target

    def entries(self, inode: int, *, attributes: bool = True) -> Iterator[filesystem_pb2.DirEntry]:
        """A directory's entries in byte order, a page in memory at a time."""
        after = b""
        while True:
            page = self.page(inode, after, attributes=attributes)
            yield from page.entries
            if page.end or not page.entries:
                return
            after = page.entries[-1].name

    def page(self, inode: int, after: bytes, *, attributes: bool) -> filesystem_pb2.ReadDirReply:
        """The next entries of a directory after a name."""
        request = filesystem_pb2.ReadDirRequest(inode=inode, after=after, want_attributes=attributes)
        return self.gateway.call(methods.FILESYSTEM_READ_DIR, request)

    def make_directory(self, parent: int, name: bytes, mode: int) -> types_pb2.Attributes:
        """A new directory, the caller's. Raises ExistsError."""
        return self._make(parent, name, stat.S_IFDIR | mode)

    def make_symlink(self, parent: int, name: bytes, target: bytes) -> types_pb2.Attributes:
        """A new symlink, the caller's. Raises ExistsError."""
        return self._make(parent, name, stat.S_IFLNK | 0o777, target)

    def put_symlink(self, parent: int, name: bytes, target: bytes) -> types_pb2.Attributes:
        """A new symlink, in the place of what has the name; a directory stays: IsADirectoryWormError."""
        try:
            return self.make_symlink(parent, name, target)
        except ExistsError:
            self.unlink(parent, name)
            return self.make_symlink(parent, name, target)

    def _make(self, parent: int, name: bytes, mode: int, target: bytes = b"") -> types_pb2.Attributes:
        request = filesystem_pb2.MakeNodeRequest(
            parent=parent,
            name=name,
            mode=mode,
            uid=os.getuid(),
            gid=os.getgid(),
            target=target,
            exclusive=True,
        )
        return self.gateway.call(methods.FILESYSTEM_MAKE_NODE, request).attributes

    def set_attributes(
        self,
        inode: int,
        *,
        mode: int | None = None,
        owner: tuple[int, int] | None = None,
        times_ns: tuple[int, int] | None = None,
    ) -> None:
        """Change permission bits, (uid, gid) and (atime, mtime), those given."""
        request = filesystem_pb2.SetAttrRequest(inode=inode, mode=mode)
        if times_ns is not None:
            request.atime_ns, request.mtime_ns = map(pack_time, times_ns)
        if owner is not None:
            request.uid, request.gid = owner
        self.gateway.call(methods.FILESYSTEM_SET_ATTR, request)

    def rename(self, parent: int, name: bytes, new_parent: int, new_name: bytes, *, replace: bool) -> None:
        """Move an entry. Raises ExistsError when not to replace and the new name is taken."""
        request = filesystem_pb2.RenameRequest(
            parent=parent, name=name, new_parent=new_parent, new_name=new_name, flags=0 if replace else 1
        )
        self.gateway.call(methods.FILESYSTEM_RENAME, request)

    def unlink(self, parent: int, name: bytes) -> None:
        """Remove anything but a directory."""
        self.gateway.call(methods.FILESYSTEM_UNLINK, filesystem_pb2.UnlinkRequest(parent=parent, name=name))

    def remove_directory(self, parent: int, name: bytes) -> None:
        """Remove an empty directory."""
        request = filesystem_pb2.RemoveDirRequest(parent=parent, name=name)
        self.gateway.call(methods.FILESYSTEM_REMOVE_DIR, request)

    def sync(self) -> None:
        """Return when all that was answered is durable."""
        self.gateway.call(methods.FILESYSTEM_FSYNC, filesystem_pb2.FsyncRequest(handle=0))

    def open_file(self, inode: int) -> int:
        """A handle for reading, to be released."""
        request = filesystem_pb2.OpenRequest(inode=inode, flags=os.O_RDONLY)
        return self.gateway.call(methods.FILESYSTEM_OPEN, request).handle

    def read_file(self, inode: int, size_bytes: int, *, holes: bool = False) -> Generator[Piece, None, None]:
        """A file in pieces, in order; up to the size or the end, whichever comes first.

        `holes`: find them, instead of reading their zeros.
        """
        handle = self.open_file(inode)
        try:
            yield from (
                self._read_sparse(inode, handle, size_bytes) if holes else self._read(handle, 0, size_bytes)
            )
        finally:
            with suppress(BadHandleError):  # idle for the node, while the last bytes were on their way
                self.release(handle)

    def _read(self, handle: int, offset: int, end: int) -> Iterator[bytes]:
        # In one call: the node keeps the handle for as long, however slow the reader is.
        request = filesystem_pb2.ReadRequest(handle=handle, offset_bytes=offset, length_bytes=end - offset)
        for reply in self.gateway.stream(methods.FILESYSTEM_READ_STREAM, request, timeout_s=PIECE_TIMEOUT_S):
            yield reply.data

    def _read_sparse(self, inode: int, handle: int, size_bytes: int) -> Iterator[Piece]:
        def seek(offset: int, *, hole: bool) -> int:
            request = filesystem_pb2.SeekRequest(handle=handle, offset_bytes=offset, hole=hole)
            return min(size_bytes, self.gateway.call(methods.FILESYSTEM_SEEK, request).offset_bytes)

        offset = 0
        while offset < size_bytes:
            try:
                start = seek(offset, hole=False)
                end = seek(start, hole=True)
            except NoDataError:  # a hole up to the end, which is earlier if the file was cut meanwhile
                yield Hole(max(0, min(size_bytes, self._attributes(inode).size_bytes) - offset))
                return
            yield Hole(start - offset)
            yield from self._read(handle, start, end)
            offset = end

    def copy_file(
        self, source: int, size_bytes: int, parent: int, name: bytes, mode: int, copied: Callable[[int], None]
    ) -> types_pb2.Attributes:
        """Copy the open file `source`, durably; the copy shares its stripes where it can. Raises ExistsError.

        `copied` is called with the number of bytes that were copied since its last call.
        """
        with self._created(parent, name, mode) as made:
            offset = 0
            while offset < size_bytes:
                request = filesystem_pb2.CopyRangeRequest(
                    source=source,
                    source_offset_bytes=offset,
                    target=made.handle,
                    target_offset_bytes=offset,
                    length_bytes=min(COPY_BYTES, size_bytes - offset),
                )
                reply = self.gateway.call(methods.FILESYSTEM_COPY_RANGE, request, timeout_s=PIECE_TIMEOUT_S)
                if not reply.copied_bytes:
                    raise WormError("its source was cut while it was copied; copy it again")
                offset += reply.copied_bytes
                copied(reply.copied_bytes)
        return made.attributes

    def write_file(
        self, parent: int, name: bytes, mode: int, pieces: Iterable[Piece]
    ) -> types_pb2.Attributes:
        """Make a file, write it, and return when it is durable. Raises ExistsError."""
        with self._created(parent, name, mode) as made:
            self._write(made, pieces)
        return made.attributes

    @contextmanager
    def _created(self, parent: int, name: bytes, mode: int) -> Iterator[filesystem_pb2.OpenReply]:
        """A new file, open for writing; what the body wrote is durable at its end."""
        request = filesystem_pb2.CreateRequest(
            parent=parent,
            name=name,
            mode=mode,
            uid=os.getuid(),
            gid=os.getgid(),
            flags=os.O_WRONLY | os.O_CREAT | os.O_EXCL,
        )
        opened = self.gateway.call(methods.FILESYSTEM_CREATE, request)
        try:
            yield opened
            self.gateway.call(
                methods.FILESYSTEM_FSYNC,
                filesystem_pb2.FsyncRequest(handle=opened.handle),
                timeout_s=PIECE_TIMEOUT_S,
            )
        finally:
            self.release(opened.handle)

    def _write(self, made: filesystem_pb2.OpenReply, pieces: Iterable[Piece]) -> None:
        """All pieces in one call: a source that is slow may take any time between two of them."""
        size_bytes = written_to = 0

        def requests() -> Iterator[filesystem_pb2.WriteRequest]:
            nonlocal size_bytes, written_to
            # Send the handle at once: the node keeps a handle open while a call writes to it.
            yield filesystem_pb2.WriteRequest(handle=made.handle)
            for piece in pieces:
                if isinstance(piece, bytes) and piece:
                    yield filesystem_pb2.WriteRequest(handle=made.handle, offset_bytes=size_bytes, data=piece)
                    written_to = size_bytes + len(piece)
                size_bytes += len(piece)

        self.gateway.send(methods.FILESYSTEM_WRITE_STREAM, requests(), timeout_s=PIECE_TIMEOUT_S)
        if size_bytes > written_to:  # it ends with a hole
            request = filesystem_pb2.SetAttrRequest(inode=made.attributes.inode, size_bytes=size_bytes)
            self.gateway.call(methods.FILESYSTEM_SET_ATTR, request, timeout_s=PIECE_TIMEOUT_S)

    def release(self, handle: int) -> None:
        """Close a handle."""
        self.gateway.call(methods.FILESYSTEM_RELEASE, filesystem_pb2.ReleaseRequest(handle=handle))
