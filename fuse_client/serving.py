"""The life of one mount: connect, mount, serve, unmount, write everything back.

Whatever ends the mount (umount, a signal, an error), the steps are the same: the kernel stops sending
requests, written bytes are committed and made durable within a deadline, the process ends.
For a hard mount with dirty data that deadline begins only with a signal. Its other waits end when their
callers die, and when it is unmounted.
"""

import contextlib
import logging
import math
import os
import signal
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pyfuse3
import trio

from fuse_client import device, interrupts, native, raw_requests, turns
from fuse_client.device import SyncHandlers
from fuse_client.file_sizes import FileSizes
from fuse_client.handlers import MountOperations
from fuse_client.inode_handlers import HoleHandlers, InodeHandlers
from fuse_client.insight import Insight
from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from fuse_client.late_cluster import HardOperations, make_read_only, wait_for_first_session
from fuse_client.lock_handlers import LockHandlers
from fuse_client.notify import KernelNotifier, find_fuse_descriptor
from fuse_client.quick_answers import QuickAnswers
from fuse_client.quick_changes import QuickChanges
from fuse_client.quick_listings import QuickListings
from fuse_client.quick_reads import QuickReads
from fuse_client.reads import FirstPages
from fuse_client.supervised import Supervised
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.options import ClientOptions
from wormfs.client.renewal import remember_servers, renew_when_due
from wormfs.client.tls_migration import follow_closing
from wormfs.core.errors import DeadlineError, UnavailableError, WormError
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.native_link import use_threads
from wormfs.settings.metrics import MetricsConfig
from wormfs.system.mount_channel import Message, Word, is_connected
from wormfs.system.mounts import STATE_XATTR, KernelMount, find_kernel_mount, mount_source, unmount
from wormfs.system.service_manager import tell_stopping
from wormfs.system.waits import Latch, call_after

_log = logging.getLogger(__name__)
_WORKERS_IDLE = 8
_WORKERS_MAX = 96
_FIRST_ANSWER_S = 15.0
_DETACH_S = 10.0  # for the kernel to hand over pages written by mmap
_LAST_ANSWERS_S = 5.0
_GRACE_S = 10.0


_HARD_WORKERS_MAX = 1 << 20
"""One of pyfuse3's workers must always be free: the kernel's interrupts come as requests, too."""
_LOOK_S = 0.5


@dataclass(frozen=True, slots=True)
class MountSettings:
    """The settings of one mount process."""

    point: Path
    cluster: tuple[str, ...]
    options: ClientOptions
    read_only: bool = False
    share: str = ""
    """The share that is the root; empty: as the master decides."""
    flags: tuple[str, ...] = ()
    """Options of mount(8) that the kernel enforces, such as nosuid."""
    identity_folders: tuple[Path, ...] = ()
    """Where this machine's identity may be."""
    metrics: MetricsConfig = field(default_factory=MetricsConfig)
    connect_s: float = 20.0
    stop_s: float = 30.0
    """The limit for writing back after the unmount. Then the process ends in any case."""


async def serve_mount(
    settings: MountSettings, on_ready: Callable[[], None], supervised: Supervised | None = None
) -> None:
    """Mount, and serve until the mount point is unmounted, or until SIGTERM or SIGINT.

    `on_ready` is called when the mount is usable. Raises WormError when it cannot be mounted, or
    when not everything could be written back. A hard mount appears also if its cluster does not answer.
    """
    successor = supervised if supervised and supervised.takes_over else None
    if successor is None:
        device.check_device()
    use_threads(settings.options.data_threads)
    tables = KernelTables()
    root = ShareRoot(settings.share, checks_acls="noacl" not in settings.flags)
    kernel = MountKernelCache(tables, settings.point)
    label = f"{os.uname().nodename}:{os.getpid()}:{settings.point}"
    phase = f"no node of the cluster {','.join(settings.cluster)} answered within {settings.connect_s:.0f} s"
    with _watchdog(settings.stop_s + _GRACE_S) as stopping, trio.CancelScope() as scope:
        if successor is None and not settings.options.hard:  # a successor's supervisor has a deadline
            scope.deadline = trio.current_time() + settings.connect_s
        async with open_filesystem(
            settings.cluster,
            label=label,
            options=settings.options,
            kernel=kernel,
            root=root,
            prepare=partial(supervised.prepare, tables, kernel) if supervised else None,
        ) as filesystem:
            is_late = settings.options.hard and filesystem.session.link.awaits_first_session
            if successor is None and not is_late:
                with trio.move_on_after(settings.options.connect_s if settings.options.hard else math.inf):
                    await filesystem.getattr(ROOT_INODE)  # a refusal is best reported before the mount
            scope.deadline = math.inf
            operations = _attach(filesystem, root, tables, kernel, settings, successor, is_late)
            if successor is not None:
                await successor.resume(filesystem)
            signalled = trio.Event()  # a signal handler may set it, so no task waits for it
            try:
                handlers = _raw_handlers(filesystem, tables, kernel, operations, settings.options)
                maintenance = partial(_maintenance, filesystem, settings, supervised, is_late)
                serve = partial(_serve, is_hard=settings.options.hard, on_signal=signalled.set)
                await serve(settings.point, kernel, on_ready, handlers, maintenance, supervised)
                failure: Exception | None = None
            except Exception as error:  # written bytes are flushed below all the same
                failure = error
            finally:
                tell_stopping()
                phase = (
                    f"the cluster did not confirm within {settings.stop_s:.0f} s that all is written: "
                    "what was never fsynced may be lost"
                )
                stop = partial(_limit_end, scope, settings.stop_s, stopping)
                if settings.options.hard and not signalled.is_set() and has_unwritten(filesystem):
                    filesystem.start_soon(call_at_signal, stop, signalled.is_set)
                else:
                    stop()
            await _write_back(filesystem)
            if failure is not None:
                raise failure
    if scope.cancelled_caught:
        raise DeadlineError(phase)


def _attach(
    filesystem: FileSystem,
    root: ShareRoot,
    tables: KernelTables,
    kernel: MountKernelCache,
    settings: MountSettings,
    successor: Supervised | None,
    is_late: bool,
) -> MountOperations:
    """Mount, or take the device of the mount's last process."""
    sizes = FileSizes(filesystem, tables, kernel)
    kind = HardOperations if settings.options.hard else MountOperations
    operations = kind(filesystem, tables, sizes, FirstPages(filesystem, kernel.store), settings.flags)
    share = settings.share or (None if is_late else root.name)  # as it was asked for, if renamed
    device.attach(
        operations,
        Path(f"/dev/fd/{successor.device}") if successor else settings.point,
        source=mount_source(settings.cluster[0], share),
        read_only=settings.read_only or root.read_only,
        flags=settings.flags,
    )
    return operations


def _limit_end(scope: trio.CancelScope, stop_s: float, start_watchdog: Callable[[], None]) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a shutdown may send it again during the flush
    start_watchdog()
    scope.deadline = trio.current_time() + stop_s


def _raw_handlers(
    filesystem: FileSystem,
    tables: KernelTables,
    kernel: MountKernelCache,
    operations: MountOperations,
    options: ClientOptions,
) -> Sequence[object]:
    """Handlers for requests that pyfuse3 does not support, or answers too slowly (raw_requests.py)."""
    handlers: list[object] = [
        HoleHandlers(filesystem, tables, kernel),
        LockHandlers(filesystem.locks, filesystem.pages, tables),
        InodeHandlers(filesystem, tables, operations.sizes),
        SyncHandlers(filesystem),
    ]
    if options.request_reader and native.requests is not None:
        handlers += [
            kind(filesystem, tables, operations) for kind in (QuickAnswers, QuickReads, QuickListings)
        ]
        if not operations.syncs_names:
            handlers.append(QuickChanges(filesystem, tables, operations))
    return handlers


async def _maintenance(
    filesystem: FileSystem,
    settings: MountSettings,
    supervised: Supervised | None,
    is_late: bool,
    mount: KernelMount | None,
) -> None:
    """Until cancelled: get an identity when the cluster is about to be closed, renew it, serve metrics.

    `is_late`: it was mounted before its first session.
    """
    peers = filesystem.peers
    async with trio.open_nursery() as nursery:
        nursery.start_soon(renew_when_due, peers.addresses)
        nursery.start_soon(follow_closing, peers, settings.identity_folders)
        nursery.start_soon(Insight(filesystem, settings.point, settings.metrics, settings, supervised).run)
        if supervised is not None:
            nursery.start_soon(supervised.keep_settings, filesystem)
            nursery.start_soon(supervised.run, filesystem)
        await wait_for_first_session(filesystem, settings.options.connect_s)
        await remember_servers(peers.addresses())
        if is_late and mount is not None and filesystem.session.root.read_only:
            await make_read_only(mount, settings.options.connect_s)


async def _write_back(filesystem: FileSystem) -> None:
    try:
        await filesystem.sync()
    except WormError as error:
        raise type(error)(f"not everything could be written back: {error.message}") from error
    _log.info("everything is written back and durable")


async def _serve(
    point: Path,
    kernel: MountKernelCache,
    on_ready: Callable[[], None],
    raw_handlers: Sequence[object] = (),
    meanwhile: Callable[[KernelMount | None], Awaitable[object]] | None = None,
    supervised: Supervised | None = None,
    *,
    is_hard: bool = False,
    on_signal: Callable[[], None] = lambda: None,
) -> None:
    """Answer the kernel until the mount ends. The mount point is free afterwards, in any case."""
    mount = find_kernel_mount(point)
    takes_over = supervised is not None and supervised.takes_over
    if mount is not None and supervised is not None and takes_over and not supervised.serves(mount):
        mount = None
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(_stop_on_signal, mount, kernel, nursery.cancel_scope, on_signal)
            if takes_over:
                kernel.note_max_background(device.max_background(point))
                nursery.start_soon(_announce_takeover, on_ready)
            else:
                nursery.start_soon(_announce, point, kernel, on_ready, is_hard)
            if meanwhile is not None:
                nursery.start_soon(meanwhile, mount)
            raw_requests.install(raw_handlers, nursery)
            if is_hard:
                nursery.start_soon(watch_callers, find_fuse_descriptor(), nursery.cancel_scope)
            workers_max = _HARD_WORKERS_MAX if is_hard else _WORKERS_MAX
            await pyfuse3.main(min_tasks=_WORKERS_IDLE, max_tasks=workers_max)
            _log.info("%s is unmounted", point)
            nursery.cancel_scope.cancel()
    except* WormError as group:
        raise group.exceptions[0] from None
    finally:
        if mount is not None and find_kernel_mount(point) == mount:
            with contextlib.suppress(WormError):
                unmount(point, lazy=True, force=mount.has_block_device)
        if supervised is not None:
            supervised.channel.send(Message(Word.ENDING))
        kernel.attach(None)
        turns.stop_reading()
        pyfuse3.close(unmount=False)  # requests without a reply get an error now


async def _announce(
    point: Path, kernel: MountKernelCache, on_ready: Callable[[], None], is_hard: bool
) -> None:
    """When the kernel has sent its first request, set its limits, and report that the mount is usable."""
    kernel.attach(KernelNotifier(find_fuse_descriptor()))
    # stat also gives the kernel the root's attributes, but in a hard mount it may wait for the cluster.
    ask = partial(os.getxattr, point, STATE_XATTR) if is_hard else partial(os.stat, point)
    try:
        with trio.fail_after(_FIRST_ANSWER_S):
            await trio.to_thread.run_sync(ask, abandon_on_cancel=True)
    except (trio.TooSlowError, OSError) as error:
        raise UnavailableError(f"{point} is mounted but does not answer: {error}") from error
    await trio.to_thread.run_sync(device.tune, point)
    kernel.note_max_background(device.max_background(point))
    on_ready()


async def _announce_takeover(on_ready: Callable[[], None]) -> None:
    """Report it, even if the mount ends at once. Programs must not wait until the record is on its disk."""
    with trio.CancelScope(shield=True):
        await trio.to_thread.run_sync(on_ready)


async def _stop_on_signal(
    mount: KernelMount | None,
    kernel: MountKernelCache,
    serving: trio.CancelScope,
    on_signal: Callable[[], None],
    *,
    task_status: trio.TaskStatus[None],
) -> None:
    signal.signal(signal.SIGTERM, lambda *_: on_signal())  # in force again when the receiver closes
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        task_status.started()
        async for number in signals:
            _log.info("%s: unmounting %s", signal.Signals(number).name, mount.point if mount else "it")
            on_signal()
            break
        if mount is not None and find_kernel_mount(mount.point) == mount:
            await _detach(mount.point, kernel)
        pyfuse3.terminate()  # for programs that still have files open here
        await trio.sleep(_LAST_ANSWERS_S)
        _log.warning("requests that are still without an answer are given up")
        serving.cancel()


async def _detach(point: Path, kernel: MountKernelCache) -> None:
    """Make the kernel write back pages changed through mmap, then unmount lazily."""
    detach = partial(trio.to_thread.run_sync, _unmount_lazily, point, abandon_on_cancel=True)
    for step in (kernel.write_all_pages, detach):
        with trio.move_on_after(_DETACH_S) as waiting:
            try:
                await step()
            except (OSError, WormError) as error:
                _log.warning("%s: %s", point, error)
        if waiting.cancelled_caught:
            _log.warning("the kernel is not done with %s after %.0f s; going on", point, _DETACH_S)


def _unmount_lazily(point: Path) -> None:
    if find_kernel_mount(point) is not None:
        unmount(point, lazy=True)


@contextlib.contextmanager
def _watchdog(limit_s: float) -> Iterator[Callable[[], None]]:
    """Yield a function that starts the watchdog: then the process ends within `limit_s`, whatever hangs."""

    def give_up() -> None:
        _log.critical("still not done %.0f s after the unmount: ending now", limit_s)
        os._exit(1)

    is_done = Latch()
    try:
        yield partial(call_after, limit_s, give_up, unless=is_done)
    finally:
        is_done.set()


async def watch_callers(device: int, serving: trio.CancelScope) -> None:
    """Release dead callers. After the unmount cancel `serving`: pyfuse3 would wait for all its handlers."""
    waiting: set[int] = set()
    while is_connected(device):
        waiting = interrupts.release_dead_callers(waiting)
        await trio.sleep(_LOOK_S)
    await trio.sleep(_LOOK_S)
    serving.cancel()


def has_unwritten(filesystem: FileSystem) -> bool:
    """Whether changes could be lost with this process."""
    return bool(filesystem.writer.held()) or filesystem.session.link.keeps_changes


async def call_at_signal(stop: Callable[[], None], has_come: Callable[[], bool]) -> None:
    """Wait for SIGTERM or SIGINT unless one has come, and call `stop`."""
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        if not has_come():
            await anext(signals)
    stop()
