"""The file system as a mount, gateway or tool sees it. fuse_client and gRPC are thin layers on top.

FileSystem itself only connects its parts, and lists which part does each operation.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import trio

from wormfs.client.caches.caches import Caches
from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.entries import DirPage, Entry, Handle, KernelCache, NoKernelCache
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.file_reader import FileReader
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.keyring import Keyring
from wormfs.client.content.read_plans import ReadPlans
from wormfs.client.content.shared_packs import PackBatcher, PackBuilder, SharedPacks
from wormfs.client.content.stripe_content import StripeContent
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.delegated.operations import DelegatedOperations
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.leases.reservations import Reservations
from wormfs.client.master.peers import PeerTable
from wormfs.client.master.session import ClientSession
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.options import ClientOptions
from wormfs.client.requests.attributes import AttributeChanges
from wormfs.client.requests.copying import CopyRequests
from wormfs.client.requests.flushing import FlushRequests, UploadPacks
from wormfs.client.requests.known_answers import KnownAnswers
from wormfs.client.requests.known_listings import KnownListings
from wormfs.client.requests.names import NameRequests
from wormfs.client.requests.opening import OpenRequests
from wormfs.client.requests.quick_reading import QuickReader
from wormfs.client.requests.reading import ReadRequests
from wormfs.client.requests.sparse_files import SparseFiles
from wormfs.client.requests.writing import WriteRequests
from wormfs.core.errors import WormError
from wormfs.system.nurseries import plain_nursery

__all__ = ["DirPage", "Entry", "FileSystem", "Handle", "KernelCache", "NoKernelCache", "open_filesystem"]
log = logging.getLogger(__name__)


class FileSystem:
    """Every operation of a mount. Made by `open_filesystem`.

    Operations raise subclasses of WormError, whose `errno` is the reply to the program. Each operation ends
    within the deadlines of the options, unless they say `hard`. Inode 1 is the root.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        nursery: trio.Nursery,
        label: str,
        options: ClientOptions,
        kernel: KernelCache,
        root: ShareRoot,
    ) -> None:
        self._nursery = nursery
        self.start_soon = nursery.start_soon
        self.peers = PeerTable(addresses, nursery, options)
        self.session = session = ClientSession(self.peers, nursery, label, options, root)
        self.now_ns = session.clock.now_ns
        self.caches = caches = Caches(session, kernel, options)
        self.access_times = caches.access_times

        pool = BytesPool(options.cache_bytes + options.dirty_bytes // 2)
        self.keys = keys = Keyring(session)
        stripes = StripeReader(self.peers, pool, options)
        self.stripe_content = StripeContent(stripes, keys, pool, nursery, options)
        self.reader = FileReader(self.stripe_content, options)
        self.plans = ReadPlans(self.peers, stripes, self.reader, options)
        self.maps = FileMaps(session, self.reader, keys)
        self.writer = writer = FileWriter(session, self.maps, pool, nursery, options)
        self.stripe_writer, self.merger, self.commits = writer.stripes, writer.merger, writer.commits
        self.pack_builder = PackBuilder(writer.stripes, keys, pool)
        self.shared_packs = SharedPacks(PackBatcher(self.pack_builder, nursery))

        files = OpenFiles(session, caches, self.maps, writer, kernel, nursery, options)
        session.set_owner(files)
        self.inodes, self.leases, self.pages = files.inodes, files.leases, files.pages
        self.locks, self.losses, self.write_back = files.locks, files.losses, files.write_back
        self.reservations = files.reservations
        self.delegated = DelegatedOperations(files, caches, self.shared_packs.batcher, nursery, options)

        known = KnownAnswers(files, caches, nursery, options)
        uploads = UploadPacks(self.shared_packs, writer)
        self._offer_names(files, known, uploads)
        self._offer_content(files, known, uploads, options)

    # Each operation is described where it is done. Those named `known_...` answer without waiting: None or
    # False means that the master must be asked.

    @property
    def own(self) -> DelegatedOperations:
        """The released name of `delegated`."""
        return self.delegated

    @property
    def credits(self) -> Reservations:
        """The released name of `reservations`."""
        return self.reservations

    def _offer_names(self, files: OpenFiles, known: KnownAnswers, uploads: UploadPacks) -> None:
        """Operations on names and attributes; opening and closing."""
        caches, delegated, nursery = self.caches, self.delegated, self._nursery
        listings = KnownListings(self.session, files.inodes.states, caches, known, nursery)
        attributes = AttributeChanges(files, caches, known, delegated)
        names = NameRequests(files, caches, known, listings, attributes, delegated)
        opening = OpenRequests(files, names, attributes, known, delegated, uploads, nursery)
        self.forget = files.inodes.forget
        self.lookup = names.lookup
        self.resolve = names.resolve
        self.readdir = names.readdir
        self.readlink = names.readlink
        self.make_node = names.make_node
        self.link = names.link
        self.unlink = names.unlink
        self.rmdir = names.rmdir
        self.rename = names.rename
        self.check_publish = names.check_publish
        self.publish = names.publish
        self.getattr = attributes.getattr
        self.setattr = attributes.setattr
        self.getxattr = attributes.getxattr
        self.listxattrs = attributes.listxattrs
        self.setxattr = attributes.setxattr
        self.removexattr = attributes.removexattr
        self.statfs = attributes.statfs
        self.read_changes = attributes.read_changes
        self.create = opening.create
        self.make_unnamed = opening.make_unnamed
        self.open = opening.open
        self.release = opening.release
        self.known_listing = listings.known_listing
        self.known_missing = known.known_missing
        self.known_entry = known.known_entry
        self.known_attributes = known.known_attributes
        self.known_open = known.known_open
        self.known_release = known.known_release

    def _offer_content(
        self, files: OpenFiles, known: KnownAnswers, uploads: UploadPacks, options: ClientOptions
    ) -> None:
        """Operations on the content of open files."""
        quick = QuickReader(files, self.plans, options)
        reading = ReadRequests(files)
        writing = WriteRequests(files, options)
        flushing = FlushRequests(files, self.delegated, uploads, options)
        sparse = SparseFiles(files, writing, options)
        copying = CopyRequests(files, reading, writing, sparse)
        self.read = reading.read
        self.read_now = quick.read_now
        self.write = writing.write
        self.known_write = writing.known_write
        self.next_write = files.writer.next_write
        self.flush = flushing.flush
        self.fsync = flushing.fsync
        self.fsync_directory = flushing.fsync_directory
        self.sync = flushing.sync
        self.allocate = sparse.allocate
        self.seek = sparse.seek
        self.copy_range = copying.copy_range
        self.share_slices = copying.share_slices
        self.known_read = quick.known_read
        self.known_flush = known.known_flush

    async def run(
        self,
        prepare: Callable[[FileSystem], Awaitable[None]] | None = None,
        *,
        task_status: trio.TaskStatus[None],
    ) -> None:
        """Connect, then keep the session and the cluster map fresh until cancelled."""
        if prepare is not None:
            await prepare(self)
        if not (self.peers.map.nodes or self.session.link.awaits_first_session):
            await self.peers.refresh()
        await self._nursery.start(self.session.link.run)
        self._nursery.start_soon(self.inodes.reports.run)
        self._nursery.start_soon(self.access_times.run)
        self._nursery.start_soon(self.peers.keep_fresh, lambda: self.session.link.connection)
        self._nursery.start_soon(self.write_back.run)
        self._nursery.start_soon(self.delegated.grants.run)
        self._nursery.start_soon(self.stripe_content.cache.run)
        task_status.started()


@asynccontextmanager
async def open_filesystem(
    addresses: Sequence[str],
    *,
    label: str,
    options: ClientOptions | None = None,
    kernel: KernelCache | None = None,
    root: ShareRoot | None = None,
    prepare: Callable[[FileSystem], Awaitable[None]] | None = None,
) -> AsyncIterator[FileSystem]:
    """Connect to a cluster through any of `addresses`; everything is committed at the end of the block.

    `root`: for a share as the root. `prepare` runs before the session is opened.
    Raises UnavailableError when the cluster cannot be reached, unless the options say `hard`.
    """
    chosen = options or ClientOptions()
    async with plain_nursery() as nursery:
        filesystem = FileSystem(
            addresses, nursery, label, chosen, kernel or NoKernelCache(), root or ShareRoot()
        )
        try:
            await nursery.start(filesystem.run, prepare)
            yield filesystem
            await filesystem.access_times.tell()
            await filesystem.sync()
        finally:
            with trio.move_on_after(chosen.connect_s, shield=True):
                try:
                    await filesystem.session.link.close()
                except WormError as error:
                    log.info("the session was not closed: %s", error.message)
            nursery.cancel_scope.cancel()
