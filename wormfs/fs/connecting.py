"""Connects the library to a cluster, with the configuration and the identity that commands would use."""

import os
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from wormfs.client.activity import count_activity
from wormfs.client.filesystem import open_filesystem
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.renewal import keep_renewed, show_identity
from wormfs.client.tls_migration import follow_closing
from wormfs.client.user_filesystem import UserFileSystem
from wormfs.core.auth.permissions import User
from wormfs.core.errors import ConfigError, RefusedError
from wormfs.fs.async_file import os_errors
from wormfs.fs.async_filesystem import AsyncFileSystem
from wormfs.fs.backend import CLEANUP_S, Backend
from wormfs.fs.directory_cache import DirectoryCache
from wormfs.fs.event_loop import has_other_calls
from wormfs.fs.namespace import Namespace
from wormfs.fs.nearby import find_again
from wormfs.fs.remote import open_remote
from wormfs.rpc.native_link import use_threads
from wormfs.security.credentials import TlsCredentials, find_identity, own, use
from wormfs.settings.client import ClientConfig, identity_folders, load_client_config
from wormfs.system.processes import current_umask


class _Connections:
    """The open connections of this process."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.lock = threading.Lock()
        self.folders: dict[object, Path | None] = {}  # of each one's identity
        self.before: TlsCredentials | None = None


_connections = _Connections()
os.register_at_fork(after_in_child=_connections.reset)


@dataclass(frozen=True, slots=True)
class ConnectOptions:
    """The arguments of `connect`."""

    cluster: str | None = None
    config: Path | None = None
    share: str = ""
    direct: bool | None = None

    @classmethod
    def of(
        cls,
        cluster: str | Sequence[str] | None,
        config: str | os.PathLike[str] | None,
        share: str,
        direct: bool | None,
    ) -> ConnectOptions:
        """Options that mean the same in a child process with another working directory."""
        addresses = cluster if cluster is None or isinstance(cluster, str) else ",".join(cluster)
        return cls(addresses, None if config is None else Path(config).absolute(), share, direct)


@asynccontextmanager
async def connect_async(
    cluster: str | Sequence[str] | None = None,
    *,
    config: str | os.PathLike[str] | None = None,
    share: str = "",
    direct: bool | None = None,
) -> AsyncIterator[AsyncFileSystem]:
    """As `connect`, for `async with` in asyncio or trio. The end of the block closes all files, and syncs.

    That also holds for a cancelled block; in trio it has 30 seconds for that.
    """
    options = ConnectOptions.of(cluster, config, share, direct)
    if trio.lowlevel.in_trio_task():
        connection = _in_trio(options)
    else:
        from wormfs.fs.for_asyncio import in_thread  # noqa: PLC0415 (other programs need not import asyncio)

        connection = in_thread(partial(open_library, options, has_other_calls))
    async with connection as filesystem:
        yield filesystem


@asynccontextmanager
async def _in_trio(options: ConnectOptions) -> AsyncIterator[AsyncFileSystem]:
    scope, ending, failures = trio.CancelScope(), trio.Event(), list[BaseException]()

    async def keep(task_status: trio.TaskStatus[AsyncFileSystem]) -> None:
        with scope:
            async with open_library(options) as filesystem:
                scope.shield = True  # the connection must outlast a cancelled block, to flush its dirty data
                task_status.started(filesystem)
                await ending.wait()

    try:
        async with trio.open_nursery() as nursery:
            try:
                with os_errors(None):
                    yield await nursery.start(keep)
            except trio.Cancelled:
                scope.relative_deadline = CLEANUP_S
                raise
            finally:
                ending.set()
    except BaseExceptionGroup as group:
        failures += group.exceptions
    if failures:  # the last one, such as that of the flush, and not within the nursery's group
        raise next((each for each in reversed(failures) if not isinstance(each, trio.Cancelled)), failures[0])


@asynccontextmanager
async def open_library(
    options: ConnectOptions, others_wait: Callable[[], bool] | None = None
) -> AsyncIterator[AsyncFileSystem]:
    """As `connect_async`. Raises OSError.

    `others_wait`: whether several calls are under way. Only a caller who owns the event loop passes it: small
    reads may then block the loop.
    """
    with os_errors(None):
        load = partial(load_client_config, cluster=options.cluster, config=options.config)
        config = await trio.to_thread.run_sync(partial(load, find=partial(find_again, wait_s=0.0)))
        async with AsyncExitStack() as stack:
            stack.enter_context(_identity_in_use(config))
            await show_identity(config)
            filesystem = await _open(stack, config, options, others_wait)
            stack.push_async_callback(filesystem.sync)
            stack.push_async_callback(filesystem.close_files)
            yield filesystem


@contextmanager
def _identity_in_use(config: ClientConfig) -> Iterator[None]:
    """All connections of a process show the same certificate.

    After the last one, it has the earlier one again.
    """
    found, key = find_identity(identity_folders(config)), object()
    folder = None if found is None else found.folder
    with _connections.lock:
        if not _connections.folders:
            _connections.before = own()
        elif folder not in _connections.folders.values():
            raise ConfigError("this process is connected with another identity: close that connection first")
        _connections.folders[key] = folder
    try:
        yield
    finally:
        with _connections.lock:
            del _connections.folders[key]
            if not _connections.folders:
                use(_connections.before)


async def _open(
    stack: AsyncExitStack,
    config: ClientConfig,
    options: ConnectOptions,
    others_wait: Callable[[], bool] | None,
) -> AsyncFileSystem:
    share = options.share or config.share
    if options.direct is not False:
        try:
            return await _open_direct(stack, config, share, others_wait)
        except RefusedError:
            if options.direct or share:
                raise
    if share:
        raise ConfigError("only a direct connection can choose a share")
    backend = await stack.enter_async_context(open_remote(config.cluster, config.options.deadline_s))
    return AsyncFileSystem(Namespace(backend, os.geteuid(), os.getegid()), current_umask())


async def _open_direct(
    stack: AsyncExitStack, config: ClientConfig, share: str, others_wait: Callable[[], bool] | None
) -> AsyncFileSystem:
    """A session of this process, as a mount has. The permissions of its user are checked here."""
    cache = DirectoryCache()
    use_threads(config.options.data_threads)
    client = await stack.enter_async_context(
        open_filesystem(
            config.cluster,
            label=f"{os.uname().nodename}:{os.getpid()}:python",
            options=replace(config.options, access_times=False, hard=False),
            kernel=cache,
            root=ShareRoot(share),
        )
    )
    count_activity(client, is_process=True)
    client.start_soon(keep_renewed, client.peers.addresses)
    client.start_soon(follow_closing, client.peers, identity_folders(config))
    user = User(os.geteuid(), os.getegid(), frozenset((os.getegid(), *os.getgroups())))
    backend: Backend = client if user.is_root else UserFileSystem(client, user, None)
    quick_read = None if others_wait is None else partial(client.read_now, others_wait=others_wait)
    return AsyncFileSystem(Namespace(backend, user.uid, user.gid, cache=cache), current_umask(), quick_read)
