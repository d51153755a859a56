"""The library's file system for ordinary, blocking programs."""

import codecs
import os
import posixpath
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, ClassVar, Concatenate, Literal, ParamSpec, Self, TypeVar, overload
from weakref import WeakSet, WeakValueDictionary

from wormfs.fs import at_exit
from wormfs.fs.async_file import AsyncFile, os_errors
from wormfs.fs.async_filesystem import AsyncFileSystem, flags_of
from wormfs.fs.blocking_file import BinaryFile, Loop, PickledFile, RawFile, TextFile, buffered, with_wrappers
from wormfs.fs.blocking_iterators import Items, Watch
from wormfs.fs.connecting import ConnectOptions, open_library
from wormfs.fs.entries import DirEntry
from wormfs.fs.event_loop import EventLoopThread, has_other_calls
from wormfs.fs.iterators import PathLike
from wormfs.fs.tree import Tree
from wormfs.fs.trees.transfers import copy_in_cluster, download, upload

if TYPE_CHECKING:
    from _typeshed import OpenBinaryMode, OpenTextMode

P = ParamSpec("P")  # a released name
T = TypeVar("T")
_CLOSED = "I/O operation on a closed WormFS connection"


@dataclass(slots=True)
class _Connection:
    """What one process has of a BlockingFileSystem."""

    lock: threading.Lock = field(default_factory=threading.Lock)
    loop: Loop | None = None
    files: WeakValueDictionary[int, Any] = field(default_factory=WeakValueDictionary)


def _blocking[**P, T](
    method: Callable[Concatenate[AsyncFileSystem, P], Awaitable[T]],
) -> Callable[Concatenate[BlockingFileSystem, P], T]:
    """The blocking form of a method, with its signature and its docstring."""

    @wraps(method, assigned=("__name__", "__doc__"))
    def call(self: BlockingFileSystem, /, *arguments: P.args, **named: P.kwargs) -> T:
        return self._call(partial(method, self._loop().value, *arguments, **named))

    return call


class BlockingFileSystem:
    """A cluster's files. Made by `wormfs.connect`, and closed by `with` or `close`.

    Methods behave like the functions of `os` with the same names, and raise the same subclasses of OSError.
    A relative path starts at the root. A change is visible to all clients when its method returns, and
    durable after `sync`. Threads may share one BlockingFileSystem. After a fork or a pickle it connects again
    by itself.
    """

    def __init__(self, options: ConnectOptions) -> None:
        self._options = options
        # By process id. A child never touches its parent's connection, not even to free it.
        self._connections: dict[int, _Connection] = {}
        self.closed = False

    def __reduce__(self) -> tuple[Callable[[ConnectOptions], BlockingFileSystem], tuple[ConnectOptions]]:
        return _unpickled, (self._options,)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _connection(self) -> _Connection:
        pid = os.getpid()
        return self._connections.get(pid) or self._connections.setdefault(pid, _Connection())

    def _loop(self) -> Loop:
        connection = self._connection()
        if (loop := connection.loop) is not None:
            return loop
        with connection.lock:
            if self.closed:
                raise ValueError(_CLOSED)
            if connection.loop is None:
                if sys.is_finalizing():  # a new thread would never run
                    raise ValueError("Python is shutting down, so WormFS cannot connect: use atexit instead")
                connection.loop = EventLoopThread(partial(open_library, self._options, has_other_calls))
                at_exit.add(self.close)
            return connection.loop

    def _call(self, function: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        with os_errors(None):
            return self._loop().call(function, *arguments)

    def close(self) -> None:
        """Close all open files, make all changes durable, and end the connection of this process."""
        connection = self._connection()
        at_exit.discard(self.close)
        with ExitStack() as steps:  # each step runs, also after an error
            steps.callback(self._disconnect, connection)
            for file in with_wrappers(connection.files.values()):
                steps.callback(_close, file)

    def _disconnect(self, connection: _Connection) -> None:
        with connection.lock:
            loop, connection.loop, self.closed = connection.loop, None, True
        if loop is not None:
            loop.close()

    # --- content --------------------------------------------------------------------------------

    @overload
    def open(
        self,
        path: PathLike,
        mode: OpenTextMode = "r",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
        *,
        permissions: int = 0o666,
    ) -> TextFile: ...
    @overload
    def open(  # type: ignore[overload-overlap]
        self, path: PathLike, mode: OpenBinaryMode, buffering: Literal[0], *, permissions: int = 0o666
    ) -> RawFile: ...
    @overload
    def open(
        self, path: PathLike, mode: OpenBinaryMode, buffering: int = -1, *, permissions: int = 0o666
    ) -> BinaryFile: ...
    def open(
        self,
        path: PathLike,
        mode: str = "r",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
        *,
        permissions: int = 0o666,
    ) -> TextFile | BinaryFile | RawFile:
        """As Python's `open`, but text is UTF-8 by default. The file also has `fsync`, and no `fileno`.

        `permissions`: of a new file, before the umask.
        """
        _check_open(mode, buffering, encoding, errors, newline)
        binary = mode if "b" in mode else mode.replace("t", "") + "b"
        file = self._call(partial(self._loop().value.open, path, binary, permissions=permissions))
        return self._wrap(file, mode, buffering, encoding, errors, newline)

    def _reopen(self, name: str, inode: int, how: tuple[Any, ...], position: int) -> object:
        is_binary = "b" in how[0]
        file = self._wrap(PickledFile(name, inode, position * is_binary), *how)
        if position and not is_binary:  # it includes the state of the decoder
            file.seek(position)
        return file

    def _wrap(
        self,
        file: AsyncFile | PickledFile,
        mode: str,
        buffering: int,
        encoding: str | None,
        errors: str | None,
        newline: str | None,
    ) -> TextFile | BinaryFile | RawFile:
        raw = RawFile(file, self._loop, mode)
        raw.reopen = partial(
            self._reopen, file.name, file.inode, (mode, buffering, encoding, errors, newline)
        )
        wrapped: TextFile | BinaryFile | RawFile
        if "b" in mode:
            wrapped = buffered(raw, buffering) if buffering else raw
        else:
            wrapped = TextFile(
                buffered(raw, buffering), encoding or "utf-8", errors, newline, line_buffering=buffering == 1
            )
        raw.outermost = id(wrapped)
        self._close_at_end(wrapped)
        return wrapped

    def _close_at_end(self, file: object) -> None:
        self._connection().files[id(file)] = file

    @contextmanager
    def replacing(
        self, path: PathLike, *, if_match: str | None = None, overwrite: bool = True
    ) -> Iterator[BinaryFile]:
        """A new binary file that gets the path, atomically and durably, if the block ends without an error.

        It gets owner, group, mode and ACL of the file that it replaces, which the user must be allowed to
        write. `if_match`: raise FileChangedError unless that file still has this `version`.
        `overwrite=False`: raise FileExistsError if there is one. Of several writers with the same condition,
        exactly one succeeds.
        """
        replacement = self._call(self._loop().value.begin_replacement, path, if_match, overwrite)
        try:
            with buffered(RawFile(replacement.file, self._loop, "w+b"), -1) as file:
                yield file
            self._call(replacement.commit)
        finally:
            if not replacement.owner.is_parent:
                self._call(replacement.aclose)

    read_bytes = _blocking(AsyncFileSystem.read_bytes)
    write_bytes = _blocking(AsyncFileSystem.write_bytes)
    copyfile = _blocking(AsyncFileSystem.copyfile)
    truncate = _blocking(AsyncFileSystem.truncate)
    sync = _blocking(AsyncFileSystem.sync)

    # --- names and attributes -------------------------------------------------------------------

    stat = _blocking(AsyncFileSystem.stat)
    lstat = _blocking(AsyncFileSystem.lstat)
    version = _blocking(AsyncFileSystem.version)
    exists = _blocking(AsyncFileSystem.exists)
    isdir = _blocking(AsyncFileSystem.isdir)
    isfile = _blocking(AsyncFileSystem.isfile)
    readlink = _blocking(AsyncFileSystem.readlink)
    realpath = _blocking(AsyncFileSystem.realpath)
    listdir = _blocking(AsyncFileSystem.listdir)
    disk_usage = _blocking(AsyncFileSystem.disk_usage)
    mkdir = _blocking(AsyncFileSystem.mkdir)
    makedirs = _blocking(AsyncFileSystem.makedirs)
    symlink = _blocking(AsyncFileSystem.symlink)
    link = _blocking(AsyncFileSystem.link)
    rename = replace = _blocking(AsyncFileSystem.rename)
    remove = unlink = _blocking(AsyncFileSystem.remove)
    rmdir = _blocking(AsyncFileSystem.rmdir)
    rmtree = _blocking(AsyncFileSystem.rmtree)
    chmod = _blocking(AsyncFileSystem.chmod)
    chown = _blocking(AsyncFileSystem.chown)
    utime = _blocking(AsyncFileSystem.utime)
    getxattr = _blocking(AsyncFileSystem.getxattr)
    listxattr = _blocking(AsyncFileSystem.listxattr)
    setxattr = _blocking(AsyncFileSystem.setxattr)
    removexattr = _blocking(AsyncFileSystem.removexattr)

    def scandir(self, path: PathLike = "/") -> Items[DirEntry]:
        """The entries of a directory, in byte order. One page is in memory at a time."""
        return Items(self._loop, self._loop().value.scandir(path))

    def watch(self, path: PathLike = "/", since: str | None = None, *, follow: bool = True) -> Watch:
        """The changes below a directory, at any depth and by any client. The iterator waits for the next one.

        `since`: the `cursor` of the last change that was handled; by default now. `follow=False`: end when
        all changes so far are delivered. OSError with ESTALE: the changes after `since` are not kept any
        more.
        """
        changes = self._call(partial(self._loop().value.watch, path, since, follow=follow))
        watch = Watch(self._loop, changes)
        watch.since = changes.since
        return watch

    # --- trees ----------------------------------------------------------------------------------

    def walk(self, top: PathLike = "/") -> Iterator[tuple[str, list[str], list[str]]]:
        """As os.walk from the top down, but a symbolic link counts as a file, and errors are raised."""
        left, is_top = [os.fsdecode(top)], True
        while left:
            path = left.pop()
            try:
                entries = list(self.scandir(path))
            except FileNotFoundError:
                if is_top:
                    raise
                continue  # removed since its parent was listed
            directories, is_top = [each.name for each in entries if each.is_dir()], False
            yield path, directories, [each.name for each in entries if not each.is_dir()]
            left += [posixpath.join(path, name) for name in reversed(directories)]

    def upload(self, local: PathLike, path: PathLike) -> None:
        """Copy a file or a tree of this machine to exactly this path, as `wormfs put -r` does."""
        self._transfer(upload, local, path)

    def download(self, path: PathLike, local: PathLike) -> None:
        """Copy a file or a tree to exactly this path on this machine, as `wormfs get -r` does."""
        self._transfer(download, path, local)

    def copytree(self, source: PathLike, target: PathLike) -> None:
        """Copy a file or a tree within the cluster, as `wormfs cp -r` does. The copies share their data."""
        self._transfer(copy_in_cluster, source, target)

    def _transfer(self, copy: Callable[[Tree, str, str], None], source: PathLike, target: PathLike) -> None:
        loop, paths = self._loop(), (os.fsdecode(source), os.fsdecode(target))
        with os_errors(*paths, prefers_own=True):
            copy(Tree(loop.value.namespace, loop.call), *paths)


@dataclass(slots=True)
class _Shared:
    filesystem: BlockingFileSystem
    users: WeakSet[SharedFileSystem] = field(default_factory=WeakSet)
    stays: bool = False


class SharedFileSystem(BlockingFileSystem):
    """One of many with the same options and variables, which share a connection until all are closed.

    fsspec makes one for each thread, and a process pool unpickles one for each task. Neither closes any.
    """

    _all: ClassVar[dict[object, _Shared]] = {}
    _locks: ClassVar[dict[int, threading.Lock]] = {}  # by process

    def __init__(self, options: ConnectOptions, stays: bool = False) -> None:
        """`stays`: keep the connection until exit, for the next task."""
        super().__init__(options)
        self._key = options, frozenset(each for each in os.environ.items() if each[0].startswith("WORMFS_"))
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            self._shared = self._all.setdefault(self._key, _Shared(BlockingFileSystem(options)))
            self._shared.users.add(self)
            self._shared.stays |= stays
        self._owner = self._shared.filesystem

    def _loop(self) -> Loop:
        if self.closed:
            raise ValueError(_CLOSED)
        return self._owner._loop()

    def _close_at_end(self, file: object) -> None:
        super()._close_at_end(file)
        self._owner._close_at_end(file)

    def _disconnect(self, connection: _Connection) -> None:
        super()._disconnect(connection)
        shared = self._shared
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            shared.users.discard(self)
            is_last = not (shared.users or shared.stays)
            if is_last and self._all.get(self._key) is shared:
                del self._all[self._key]
        if is_last:
            self._owner.close()
        elif self._owner._connection().loop is not None:
            self._owner.sync()


def _unpickled(options: ConnectOptions) -> BlockingFileSystem:
    return SharedFileSystem(options, stays=True)


def _close(file: Any) -> None:
    with suppress(ValueError):  # detached
        file.close()


def _check_open(
    mode: str, buffering: int, encoding: str | None, errors: str | None, newline: str | None
) -> None:
    """Refuse wrong arguments before a file is truncated. Raises ValueError, LookupError."""
    flags_of(mode)
    if "b" in mode and (encoding, errors, newline) != (None, None, None):
        raise ValueError("binary mode takes no encoding, errors or newline")
    if "b" not in mode and not buffering:
        raise ValueError("can't have unbuffered text I/O")
    if newline not in (None, "", "\n", "\r", "\r\n"):
        raise ValueError(f"illegal newline value: {newline!r}")
    codecs.lookup(encoding or "utf-8")


def connect(
    cluster: str | Sequence[str] | None = None,
    *,
    config: str | os.PathLike[str] | None = None,
    share: str = "",
    direct: bool | None = None,
) -> BlockingFileSystem:
    """Connect to a cluster. Raises OSError: ConnectionError or TimeoutError if no node answers.

    `cluster`: the addresses of one or more nodes. `config`: a client.yaml. Without them the cluster is found
    as by the commands: WORMFS_CLUSTER, ~/.config/wormfs/client.yaml, /etc/wormfs/client.yaml.
    `share`: the share that is the root. `direct`: True talks to the disks as a mount does, False leaves that
    to a node, and None talks to the disks if this user may.
    """
    filesystem = BlockingFileSystem(ConnectOptions.of(cluster, config, share, direct))
    filesystem._loop()
    return filesystem
