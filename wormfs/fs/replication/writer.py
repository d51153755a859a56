"""Does to a directory what the records of a snapshot stream say.

Each record may come a second time, after later ones: a receive that was cut off repeats its last seconds. The
stream's paths never leave the directory: no symlink is followed, and `..` is no name.

A mirror's stream first moves each directory that has moved into a holding directory, and later from there to
its new path. Some of its records must not be repeated after later ones: see `needs_barrier`.
"""

import os
import stat
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Protocol

import trio

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.auth.unfinished_copies import first_mode
from wormfs.core.errors import (
    BusyError,
    DataLossError,
    ExistsError,
    IsADirectoryWormError,
    NotDirectoryError,
    NotEmptyError,
    NotFoundError,
    NotPermittedError,
    RetainedError,
    UnavailableError,
    WormError,
)
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import check_name
from wormfs.core.namespace.own_names import SUPERSEDED_NAME, is_set_aside
from wormfs.core.namespace.renaming import RENAME_NOREPLACE
from wormfs.fs.namespace import DirectoryReader
from wormfs.fs.replacing import copy_content
from wormfs.fs.replication.attributes import complete_inode, keeps_rights, narrow_rights, set_xattr
from wormfs.fs.replication.directory_path import DirectoryPath
from wormfs.fs.replication.stream import path_of_record
from wormfs.rpc.v1.metadata_pb2 import FileTimes
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamBytes, StreamChange, StreamHead, StreamRecord
from wormfs.rpc.v1.snapshots_pb2 import PathChange
from wormfs.rpc.v1.types_pb2 import Attributes

_HOLDING = b".wormfs-moving-%d"


class Overrides(Protocol):
    """What a mirror may do beyond a client's rights. Inodes are real ones."""

    async def free(self, parent: int, name: bytes, *, replaces: bool) -> None:
        """Clear the flags of a directory and of its entry. `replaces`: also set a sealed entry aside."""

    async def move(self, parent: int, name: bytes, new_parent: int, new_name: bytes) -> None:
        """Rename a directory, whatever flags and locks it has."""

    async def note_copy(self, path: bytes, base: bytes) -> None:
        """A sealed file is made from one at another path, as when S3 moves a version into the history."""


class Shortcuts(Protocol):
    """What a mirror's master does more cheaply than a client."""

    async def look_up(self, parent: int, name: bytes) -> Attributes:
        """Find a name in a directory."""

    async def rewrite(
        self, found: Attributes, new: Attributes, pieces: Sequence[StreamBytes]
    ) -> Attributes | None:
        """Commit bytes of a short file with its new size and times. None: a client must write them."""


@contextmanager
def _naming(path: bytes) -> Iterator[None]:
    try:
        yield
    except UnavailableError, BusyError:
        raise  # the file is not the cause
    except WormError as error:
        raise type(error)(f"{path.decode(errors='replace') or '.'}: {error.message}") from error


class TreeWriter:
    """Applies the records of a snapshot stream to a directory.

    Its methods raise what the file system does.
    """

    def __init__(
        self, filesystem: FileSystem, top: int, base: int, set_aside: Callable[[bytes], None] | None = None
    ) -> None:
        """`base`: the directory `top` in the snapshot that the stream builds on; 0: there is none.

        `set_aside` gets the path of a sealed file that is in the way. It may block, and raise RetainedError.
        """
        self._set_aside = set_aside
        self._fs = filesystem
        self._top = top
        self._base = base
        self._open: tuple[bytes, Handle] | None = None  # the file that is being written
        self._directory = DirectoryPath(top)  # the one that was used last
        self._overrides: Overrides | None = None
        self._holding = b""
        self._removed: bytes | None = None  # the path of the last record, if that removed it
        self._has_departures = False
        self.shortcuts: Shortcuts | None = None
        self.may_repeat = True
        """False: no earlier receive has followed these records, so new paths are free."""

    def mirror(self, head: StreamHead, overrides: Overrides) -> None:
        """Follow the stream of a mirror."""
        self._overrides, self._holding = overrides, _HOLDING % head.snapshot.taken_ns

    def sibling(self, path: bytes) -> TreeWriter:
        """A writer for one path, beside this one. It raises NotPermittedError for any flag or lock."""
        self._removed, self._has_departures = None, False  # `needs_barrier` looks only at the last record
        self._directory = self._directory.to(path.rpartition(b"/")[0])
        made = TreeWriter(self._fs, self._top, self._base)
        made._directory, made.may_repeat = self._directory, self.may_repeat
        made.shortcuts = self.shortcuts
        return made

    async def repeat(self, records: Iterable[StreamRecord]) -> None:
        """Follow records of which a sibling may have done a part."""
        before, self.may_repeat = self.may_repeat, True
        for record in records:
            await self.follow(record)
        self.may_repeat = before

    def needs_barrier(self, record: StreamRecord) -> bool:
        """Whether the records so far must be durable, and known to be so, before this one is followed.

        Else they could be repeated in a directory that has come to their path meanwhile.
        """
        change = record.begin.change
        departs = bool(change.moved) and not change.HasField("new")
        return not departs and (self._has_departures or (bool(change.moved) and change.path == self._removed))

    async def follow(self, record: StreamRecord) -> None:
        """Do what one record says. An error names the path."""
        change, path = record.begin.change, path_of_record(record)
        with _naming(path):
            try:
                await self._follow(record)
            except NotPermittedError:
                if self._overrides is None:
                    raise
                await self._force(self._overrides, record, path)

        is_gone = record.HasField("begin") and not change.HasField("new")
        self._removed, self._has_departures = path if is_gone else None, is_gone and bool(change.moved)

    async def follow_path(self, records: Sequence[StreamRecord]) -> None:
        """Follow all records of one path. Only for a sibling."""
        begin, finish = records[0].begin, records[-1].finish
        with _naming(finish.path):
            if (found := await self._file_in_place(begin)) is not None:
                records = records[1:]
                if written := await self._rewrite(found, finish.new, [each.content for each in records[:-1]]):
                    return await complete_inode(self._fs, written, finish, is_new=False)
                self._open = finish.path, await self._fs.open(found.inode, os.O_WRONLY)
        for record in records:
            await self.follow(record)

    async def _rewrite(
        self, found: Attributes, new: Attributes, pieces: list[StreamBytes]
    ) -> Attributes | None:
        """Give a file its new bytes without opening it. None: nothing was changed."""
        if self.shortcuts is None or found.flags:
            return None
        return await self.shortcuts.rewrite(found, new, pieces) if pieces else found

    async def _follow(self, record: StreamRecord) -> None:
        if record.begin.change.moved:
            await self._move(record.begin.change)
        elif record.HasField("begin"):
            await self._begin(record.begin)
        elif record.HasField("content"):
            await self._write(record.content)
        elif record.HasField("finish"):
            await self._finish(record.finish)
        elif record.HasField("xattr"):
            await set_xattr(self._fs, await self._find(self._top, record.xattr.path), record.xattr.xattr)
        else:
            raise DataLossError("a record of a newer program: upgrade WormFS")

    async def _force(self, overrides: Overrides, record: StreamRecord, path: bytes) -> None:
        """Follow a record in spite of flags and locks. The end of the stream gives them back."""
        begin = record.begin
        replaces = record.HasField("begin") and not begin.in_place and not begin.change.moved
        await overrides.free(*(await self._place(path) if path else (self._top, b"")), replaces=replaces)
        if begin.link:
            await overrides.free(*await self._place(begin.link), replaces=False)
        if begin.change.moved:
            await overrides.free(self._top, b"", replaces=False)
        try:
            await self._follow(record)
        except NotPermittedError:
            if not begin.in_place:
                raise
            begin.in_place = False  # only this site has the file in compliance mode
            await self._force(overrides, record, path)

    async def _move(self, change: PathChange) -> None:
        """Into the holding directory, or out of it. A directory that is there already has moved before."""
        if self._overrides is None:
            raise DataLossError("the stream is one of a mirror")
        await self.close()
        departs, held = not change.HasField("new"), b"%d" % change.moved
        if departs:
            with suppress(ExistsError):
                await self._fs.make_node(self._top, self._holding, stat.S_IFDIR | 0o700, 0, 0)
        holding, is_held = 0, False
        with suppress(NotFoundError):
            holding = await self._find(self._top, self._holding)
            is_held = bool(await self._find(holding, held))
        if is_held != departs:
            places = await self._place(change.path), (holding, held)
            (parent, name), (new_parent, new_name) = places if departs else places[::-1]
            if not departs:
                await self._narrow_held(self._overrides, holding, held, change)
            try:
                await self._fs.rename(parent, name, new_parent, new_name, RENAME_NOREPLACE)
            except NotPermittedError:
                await self._overrides.move(parent, name, new_parent, new_name)
        self._directory = DirectoryPath(self._top)

    async def _narrow_held(self, overrides: Overrides, holding: int, name: bytes, change: PathChange) -> None:
        if (found := await self._look_up(holding, name)).flags:
            await overrides.free(holding, name, replaces=False)
        await narrow_rights(self._fs, found, change)

    async def sync(self) -> None:
        """Make durable what the records so far have done."""
        if self._open is not None:
            await self._fs.fsync(self._open[1])
        await self._fs.sync()

    async def remove_superseded(self) -> None:
        """Remove the files that earlier receives have set aside, and whose locks have ended."""
        with suppress(NotFoundError, NotDirectoryError, NotEmptyError):
            directory, is_ours = await self._find(self._top, SUPERSEDED_NAME), False
            async for page in DirectoryReader(self._fs, directory):
                for name, found in page:
                    if is_set_aside(name, found.inode) and not found.flags & SEALED:
                        with suppress(RetainedError):
                            await self._fs.unlink(directory, name)
                            is_ours = True
            if is_ours:  # else it has come with a stream
                await self._fs.rmdir(self._top, SUPERSEDED_NAME)

    async def _unlink(self, path: bytes) -> None:
        try:
            await self._fs.unlink(*await self._place(path))
        except RetainedError:
            if self._set_aside is None:
                raise
            await trio.to_thread.run_sync(self._set_aside, path)

    async def _look_up(self, parent: int, name: bytes) -> Attributes:
        if self.shortcuts is not None:
            return await self.shortcuts.look_up(parent, name)
        return (await self._fs.lookup(parent, name)).attributes

    async def _find(self, top: int, path: bytes) -> int:
        for name in path.split(b"/") if path else ():
            check_name(name)
            top = (await self._fs.lookup(top, name)).attributes.inode
        return top

    async def _place(self, path: bytes) -> tuple[int, bytes]:
        above, _, name = path.rpartition(b"/")
        check_name(name)
        return (await self._directory_at(above)).inode, name

    async def _directory_at(self, path: bytes) -> Attributes:
        self._directory = self._directory.to(path)
        return await self._directory.attributes(self._look_up)

    async def close(self) -> None:
        """Flush and release the file that is being written."""
        if self._open is not None:
            async with self._closing():
                pass

    @asynccontextmanager
    async def _closing(self) -> AsyncIterator[Handle]:
        """The block runs between the flush and the release of the file that is being written."""
        assert self._open is not None
        (_, handle), self._open = self._open, None
        try:
            await self._fs.flush(handle)
            yield handle
        finally:
            handle.state.final_times = None
            await self._fs.release(handle)

    async def _begin(self, begin: StreamChange) -> None:
        change, new, fs = begin.change, begin.change.new, self._fs
        await self.close()
        if not change.HasField("new"):
            with suppress(NotFoundError, NotDirectoryError, IsADirectoryWormError):  # removed before
                await (
                    fs.rmdir(*await self._place(change.path)) if change.leaves else self._unlink(change.path)
                )
            self._directory = DirectoryPath(self._top)
            return
        if stat.S_ISDIR(new.mode) or not change.path:
            return await self._begin_directory(change)
        parent, name = await self._place(change.path)
        if (found := await self._file_in_place(begin)) is not None:
            self._open = change.path, await fs.open(found.inode, os.O_WRONLY)
            return
        if change.HasField("old") or self.may_repeat:
            with suppress(NotFoundError):
                await self._unlink(change.path)
        if begin.link:
            await fs.link(await self._find(self._top, begin.link), parent, name)
        elif stat.S_ISREG(new.mode):
            await self._make_file(begin, parent, name)
        else:
            mode = await self._first_mode(change)
            await fs.make_node(parent, name, mode, new.uid, new.gid, rdev=new.rdev, target=change.target)

    async def _first_mode(self, change: PathChange) -> int:
        above = await self._directory_at(change.path.rpartition(b"/")[0])
        return first_mode(above, change.new.mode, change.new.gid)

    async def _begin_directory(self, change: PathChange) -> None:
        if change.path:
            with suppress(ExistsError):
                mode, new = await self._first_mode(change), change.new
                await self._fs.make_node(*await self._place(change.path), mode, new.uid, new.gid)
                return
        await narrow_rights(self._fs, await self._directory_at(change.path), change)

    async def _make_file(self, begin: StreamChange, parent: int, name: bytes) -> None:
        change, new = begin.change, begin.change.new
        mode, uid = await self._first_mode(change) & 0o777, new.uid  # no set-id bits before it is whole
        if begin.base and (begin.base != change.path or not keeps_rights(change)):
            mode, uid = mode & stat.S_IRWXU, 0  # the bytes of the base were for other users
        _, handle = await self._fs.create(parent, name, mode, uid, new.gid, os.O_WRONLY | os.O_EXCL)
        self._open = change.path, handle
        if begin.base:
            await self._copy_base(begin.base, handle, new.size_bytes)
        if self._overrides is not None and new.flags & SEALED and begin.base not in (b"", change.path):
            await self._overrides.note_copy(change.path, begin.base)

    async def _file_in_place(self, begin: StreamChange) -> Attributes | None:
        """The file that the following records change, ready for them. None if they make a new one."""
        if not begin.in_place:
            return None
        parent, name = await self._place(begin.change.path)
        if not await self._has_base(parent, name, begin.base):
            return None
        return await narrow_rights(self._fs, await self._look_up(parent, name), begin.change)

    async def _has_base(self, parent: int, name: bytes, base: bytes) -> bool:
        """An earlier receive may have begun to replace the file, and then it can lack bytes of the base."""
        if not self.may_repeat:
            return True
        try:
            inode = await self._find(parent, name)
        except NotFoundError:
            return False
        return not base or inode == real_inode(await self._find(self._base, base))

    async def _copy_base(self, path: bytes, handle: Handle, size_bytes: int) -> None:
        source = await self._fs.open(await self._find(self._base, path), os.O_RDONLY)
        try:
            await copy_content(self._fs, source, handle, min(size_bytes, source.state.size_bytes))
        finally:
            await self._fs.release(source)

    async def _write(self, content: StreamBytes) -> None:
        if self._open is None or self._open[0] != content.path:  # the receive is resumed within this file
            await self.close()
            self._open = (
                content.path,
                await self._fs.open(await self._find(self._top, content.path), os.O_WRONLY),
            )
        handle, offset = self._open[1], content.offset_bytes
        if content.zero_bytes and offset < handle.state.size_bytes:
            await self._fs.allocate(handle, KEEP_SIZE | PUNCH_HOLE, offset, content.zero_bytes)
        data = content.data
        while data:
            written = await self._fs.write(handle, offset, data)
            offset, data = offset + written, data[written:]

    async def _close_and_stat(self, change: PathChange) -> Attributes:
        path, new = change.path, change.new
        if self._open is None or self._open[0] != path:
            await self.close()
            if path:
                return await self._look_up(*await self._place(path))
            return (await self._fs.getattr(self._top)).attributes
        self._open[1].state.final_times = FileTimes(atime_ns=new.atime_ns, mtime_ns=new.mtime_ns)
        async with self._closing() as handle:  # not by its name, which a user may have given to another file
            return (await self._fs.getattr(handle.inode)).attributes  # no request while the file is open

    async def _finish(self, change: PathChange) -> None:
        is_new = self._open is not None and not change.HasField("old")
        found = await self._close_and_stat(change)
        if self._overrides is not None and not change.path:
            with suppress(NotFoundError):
                await self._fs.rmdir(self._top, self._holding)
        await complete_inode(self._fs, found, change, is_new=is_new)
