"""Directories of a cluster, by inode numbers."""

import posixpath
import stat
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Self, TypeVar

from wormfs.core.errors import AccessDeniedError, NotPermittedError, WormError
from wormfs.core.namespace.replacement import Destination
from wormfs.core.times import unpack_time
from wormfs.fs.namespace import Location
from wormfs.fs.replacing import NewFile, check_replaceable, copy_content
from wormfs.fs.tree import PIECE_BYTES, Piece, Tree
from wormfs.fs.trees.directory import Directory, FileContent, TreeEntry, TreeInode
from wormfs.rpc.v1 import types_pb2

_T = TypeVar("_T")


def entry_of(name: bytes, has: types_pb2.Attributes) -> TreeEntry:
    """An entry with the attributes that the cluster has sent."""
    sizes = has.size_bytes, has.allocated_bytes
    times_ns = unpack_time(has.atime_ns), unpack_time(has.mtime_ns), unpack_time(has.ctime_ns)
    return TreeEntry(
        name, has.inode, has.mode, has.uid, has.gid, *sizes, *times_ns, has.share, has.inline_xattrs
    )


class ClusterDirectory(Directory):
    """Start with `above`."""

    is_remote = True

    def __init__(self, parent: Self | None, name: bytes, tree: Tree, inode: int) -> None:
        super().__init__(parent, name)
        self._tree = tree
        self.inode = inode

    @classmethod
    def above(cls, tree: Tree, place: Location) -> Self:
        """The directory that has `place.name`."""
        return cls(None, posixpath.dirname(place.path), tree, place.parent)

    def call(self, name: bytes, request: Callable[[], _T]) -> _T:
        """Make a request about an entry; with an empty name, about the directory.

        A node lets an ordinary user name only the inodes that the user has looked up lately. After a large
        subtree it has forgotten those above, so the path is looked up once more before a refusal counts.
        """

        def ask() -> _T:
            try:
                return request()
            except AccessDeniedError:
                self._tree.locate(self.path(name), follow=False)
                return request()

        with self.naming(name):
            return self.persist(ask)

    def persist(self, step: Callable[[], _T]) -> _T:
        """As Directory."""
        return self._tree.persist(step)

    def listing(self) -> Iterator[tuple[bytes, types_pb2.Attributes]]:
        """The names and their attributes, a page in memory at a time."""
        reader = self._tree.namespace.pages(self.inode)
        while not reader.has_ended:
            yield from self.call(b"", partial(self._tree.run, reader.next_page))

    def inline_xattrs(self) -> bytes:
        """As Directory."""
        ask = partial(self._tree.run, self._tree.backend.getattr, self.inode)
        return self.call(b"", ask).attributes.inline_xattrs

    def entries(self) -> Iterator[TreeEntry]:
        """As Directory."""
        return (entry_of(*each) for each in self.listing())

    def lookup(self, name: bytes) -> TreeEntry | None:
        """As Directory."""
        found = self.call(name, lambda: self._tree.lookup(self.inode, name))
        return None if found is None else entry_of(name, found)

    def below(self, name: bytes, inode: int) -> Self:
        """A directory in this one. There is nothing to close."""
        return type(self)(self, name, self._tree, inode)

    @contextmanager
    def enter(self, entry: TreeEntry) -> Iterator[Self]:
        """As Directory."""
        yield self.below(entry.name, entry.inode)

    @contextmanager
    def changing(self, entry: TreeEntry) -> Iterator[TreeInode]:
        """As Directory."""
        yield _Numbered(self._tree, self, entry.name, entry.inode, (entry.uid, entry.gid))

    def read_link(self, entry: TreeEntry) -> bytes:
        """As Directory."""
        return self.call(entry.name, lambda: self._tree.read_link(entry.inode))

    @contextmanager
    def reading(self, entry: TreeEntry, advance: Callable[[int], None]) -> Iterator[FileContent]:
        """As Directory."""
        with closing(self.pieces(entry, holes=True)) as pieces:
            yield FileContent(entry, pieces, advance, self)

    def pieces(self, entry: TreeEntry, *, holes: bool) -> Generator[Piece]:
        """All of a file, or an error if it was cut meanwhile. The caller closes the generator."""
        holes = holes and entry.allocated_bytes < entry.size_bytes
        copied, failover_count = 0, self._tree.failover_count
        rest: Generator[Piece] | None = None

        def take() -> Piece | None:
            """After an error or a failover, the next call opens the file again where it has stopped."""
            nonlocal rest, failover_count
            before, failover_count = failover_count, self._tree.failover_count
            if rest is not None and before != failover_count:  # while the caller had the last piece
                rest.close()
                rest = None
            pieces = rest or self._tree.read_file(entry.inode, entry.size_bytes, holes=holes, offset=copied)
            rest = None
            piece, rest = next(pieces, None), pieces
            return piece

        with self.naming(entry.name):
            try:
                while (piece := self.call(entry.name, take)) is not None:
                    yield piece
                    copied += len(piece)
            finally:
                if rest is not None:
                    rest.close()
            if copied != entry.size_bytes:
                raise WormError(
                    f"it ended after {copied} of {entry.size_bytes} bytes: "
                    "it was changed while it was read; copy it again"
                )

    def make_directory(self, name: bytes) -> TreeEntry:
        """As Directory."""
        made = self.call(name, lambda: self._tree.make_directory(self.inode, name, stat.S_IRWXU))
        return entry_of(name, made)

    def put_symlink(self, name: bytes, target: bytes) -> TreeEntry:
        """As Directory."""
        return entry_of(name, self.call(name, lambda: self._tree.put_symlink(self.inode, name, target)))

    @contextmanager
    def replacing(self, name: bytes, content: FileContent, *, preserves: bool) -> Iterator[TreeInode]:
        """As Directory. The file is durable before it gets its name."""
        tree, to = self._tree, Destination(self.inode, name, preserves=preserves)
        if content.entry is None or content.entry.size_bytes > PIECE_BYTES:
            self.call(name, lambda: tree.run(check_replaceable, tree.backend, to))
        with ExitStack() as stack:
            new = self.call(name, lambda: stack.enter_context(tree.new_file(to)))
            with self.naming(name):
                self._write(new, content)
                tree.run(tree.backend.flush, new.handle)  # or a later commit would set the mtime again
            yield _Numbered(tree, self, name, new.made.inode, (new.made.uid, new.made.gid))
            self.call(name, lambda: tree.run(new.publish))

    def _write(self, new: NewFile, content: FileContent) -> None:
        tree, source, holder = self._tree, content.entry, content.holder
        if source is None or not isinstance(holder, ClusterDirectory) or holder._tree is not tree:
            tree.write_pieces(new, _counted(content))
            return
        with ExitStack() as stack:
            handle = holder.call(source.name, lambda: stack.enter_context(tree.opened(source.inode)))
            tree.run(copy_content, tree.backend, handle, new.handle, source.size_bytes, content.advance)


def _counted(content: FileContent) -> Iterator[Piece]:
    for piece in content.pieces:
        content.advance(len(piece))
        yield piece


@dataclass(frozen=True, slots=True)
class _Numbered:
    """An inode of the cluster."""

    tree: Tree
    holder: ClusterDirectory
    name: bytes
    inode: int
    owner: tuple[int, int]

    def set_owner(self, uid: int, gid: int) -> bool:
        try:
            self.holder.call(self.name, lambda: self.tree.set_attributes(self.inode, owner=(uid, gid)))
        except NotPermittedError:  # also for root here, whose identity may act as an ordinary user there
            return False
        return True

    def set_mode_and_times(
        self, mode: int | None, times_of: TreeEntry | None, acls: Mapping[bytes, bytes]
    ) -> None:
        times_ns = None if times_of is None else (times_of.atime_ns, times_of.mtime_ns)
        self.holder.call(
            self.name, lambda: self.tree.set_attributes(self.inode, mode=mode, times_ns=times_ns, acls=acls)
        )
