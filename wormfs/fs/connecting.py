"""Connects the library to a cluster, with the configuration and the identity that commands would use."""

import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from wormfs.client.filesystem import open_filesystem
from wormfs.client.going_over import follow_closing
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.renewal import keep_renewed, show_identity
from wormfs.client.user_filesystem import UserFileSystem
from wormfs.core.auth.permissions import User
from wormfs.core.errors import ConfigError, RefusedError
from wormfs.fs.async_file import os_errors
from wormfs.fs.async_filesystem import AsyncFileSystem
from wormfs.fs.backend import Backend
from wormfs.fs.directory_cache import DirectoryCache
from wormfs.fs.namespace import Namespace
from wormfs.fs.nearby import find_again
from wormfs.fs.remote import open_remote
from wormfs.security.credentials import find_identity, own
from wormfs.settings.client import ClientConfig, identity_folders, load_client_config
from wormfs.system.processes import current_umask

_open_connections: set[object] = set()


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
    ) -> "ConnectOptions":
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
    """As `connect`, for `async with` in trio. The end of the block closes all files, and syncs."""
    async with open_library(ConnectOptions.of(cluster, config, share, direct)) as filesystem:
        yield filesystem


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
        _check_identity(config)
        await show_identity(config)
        async with AsyncExitStack() as stack:
            _open_connections.add(stack)
            stack.callback(_open_connections.discard, stack)
            filesystem = await _open(stack, config, options, others_wait)
            stack.push_async_callback(filesystem.sync)
            stack.push_async_callback(filesystem.close_files)
            yield filesystem


def _check_identity(config: ClientConfig) -> None:
    """All connections of a process show the same certificate."""
    folders = {each and each.folder for each in (find_identity(identity_folders(config)), own())}
    if _open_connections and len(folders) > 1:
        raise ConfigError("this process is connected with another identity: close that connection first")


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
    client = await stack.enter_async_context(
        open_filesystem(
            config.cluster,
            label=f"{os.uname().nodename}:{os.getpid()}:python",
            options=replace(config.options, access_times=False),
            kernel=cache,
            root=ShareRoot(share),
        )
    )
    client.start_soon(keep_renewed, client.peers.addresses)
    client.start_soon(follow_closing, client.peers, identity_folders(config))
    user = User(os.geteuid(), os.getegid(), frozenset((os.getegid(), *os.getgroups())))
    backend: Backend = client if user.is_root else UserFileSystem(client, user, None)
    quick_read = None if others_wait is None else partial(client.read_now, others_wait=others_wait)
    return AsyncFileSystem(Namespace(backend, user.uid, user.gid, cache=cache), current_umask(), quick_read)


os.register_at_fork(after_in_child=_open_connections.clear)
