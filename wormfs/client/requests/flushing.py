"""Flushes written bytes: close commits them, fsync makes them durable, and both report losses.

An *upload* is a file without a name that a command, REST or the library writes, or a new file of a mirror's
target. The packs of delegated operations serve only mounts. Short uploads go into shared packs instead, while
many of them are under way.
"""

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from wormfs.client.content.entries import Handle, locked_for_writing
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.flush_plan import Reason, SmallForm, plan_new_file
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.shared_packs import PackPlace, SharedPacks
from wormfs.client.delegated.operations import DelegatedOperations
from wormfs.client.journal.files import damage_error
from wormfs.client.leases.lost_changes import LOST
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.master.pack_files import PackKind
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DataLossError, SessionExpiredError, StaleError, WormError
from wormfs.core.limits import DELEGATED_PART_MAX_BYTES
from wormfs.core.model.patches import PACK_NUMBER, pack
from wormfs.rpc.v1 import metadata_pb2, types_pb2


def _offered_kind(reply: metadata_pb2.FileMapReply) -> PackKind | None:
    """The kind of pack that the master offers for a new file."""
    if not reply.HasField("packs"):
        return None
    offer, file = reply.packs, reply.attributes
    shape = offer.k, file.stripe_size_bytes
    return PackKind(offer.policy, file.share, *shape, offer.compress, offer.has_parity, for_objects=True)


def _fits(state: InodeState, kind: PackKind) -> bool:
    """Whether a file goes into a pack, if others share it."""
    if state.kernel_attributes is not None or not state.leases.can_write or state.unanswered:
        return False
    return plan_new_file(state, Reason.COMMIT, kind, is_crowded=True) is SmallForm.PACK


class UploadPacks:
    """The first flush of uploads."""

    def __init__(self, packs: SharedPacks, writer: FileWriter) -> None:
        self._packs = packs
        self._commits = writer.commits
        self._writer = writer

    def begin(self, state: InodeState, reply: metadata_pb2.FileMapReply) -> None:
        """Note a new upload, with the reply that has made it."""
        state.upload_kind = _offered_kind(reply)
        if state.upload_kind is not None:
            self._packs.expect(state.inode)

    def end(self, state: InodeState) -> None:
        """A file is flushed or closed: no later flush puts it into a pack."""
        state.upload_kind = None
        self._packs.forget(state.inode)

    async def flush(self, state: InodeState, flush: Callable[[InodeState], Awaitable[bool | None]]) -> bool:
        """Commit the dirty bytes as a part of a pack, or else by `flush`. The caller holds the lock.

        True if `flush` has returned True. Raises what it raises.
        """
        kind = state.upload_kind
        self.end(state)
        if kind is None or not _fits(state, kind):
            return bool(await flush(state))
        result: bool | None = None

        async def find_kind() -> PackKind:
            return kind

        async def commit(place: PackPlace | None) -> None:
            nonlocal result
            if place is None:
                result = await flush(state)
            else:
                await self._commit(state, kind, place)

        spans = [span for _, span in state.dirty[0].spans()]
        data = spans[0] if len(spans) == 1 else b"".join(spans)
        await self._packs.store(data, state.inode, find_kind, commit, only_shared=True)
        return bool(result)

    async def _commit(self, state: InodeState, kind: PackKind, place: PackPlace) -> None:
        if not _fits(state, kind):
            raise StaleError(f"inode {state.inode}: its write lease has ended")
        patch = types_pb2.RangePatches(packed=pack([(0, state.size_bytes, PACK_NUMBER, place.offset_bytes)]))
        try:
            await self._commits.send(state, [place.stripe], [], [patch])
        except SessionExpiredError as error:
            raise StaleError(error.message) from error
        state.drop_map()  # a reader needs the pack as the master describes it, with a capability to read
        self._writer.committed_inline(state, 0, ())


class FlushRequests:
    """The operations flush, fsync and sync."""

    def __init__(
        self,
        files: OpenFiles,
        delegated: DelegatedOperations,
        uploads: UploadPacks,
        options: ClientOptions,
    ) -> None:
        self._is_heard = files.kernel.is_heard  # a loss is reported once, so never to a caller that is gone
        self._session = files.session
        self._inodes = files.inodes
        self._leases = files.leases
        self._locks = files.locks
        self._losses = files.losses
        self._dirty_files = files.writer.held
        self._delegated = delegated
        self._pages = files.pages
        self._uploads = uploads
        self._options = options

    async def flush(self, handle: Handle) -> None:
        """Commit what was written: every other mount sees it afterwards.

        A read-only handle commits nothing and reports no loss, so that the error reaches the writer.
        """
        if not handle.writable:
            await self._send_changes()
            return
        state = handle.state
        state.end_append(handle)
        self._forget_refused_pages(handle)
        failure = state.failure
        lately = trio.current_time() - state.failed_s < self._options.suspect_s
        if failure is not None and state.has_dirty and lately:
            # Fail at once: else a process that closes many files after an error would wait a deadline for
            # each.
            raise failure.copy() from failure
        await self._commit_dirty(state)
        await self._send_changes()
        if not self._is_heard():
            return
        self._report_loss(state)
        if handle.number in self._locks.damaged.writers.get(state.inode, ()):
            raise damage_error(state.inode)

    async def _send_changes(self) -> None:
        """Send the delegated operations, and wait until the master knows of released locks."""
        if not self._session.delegated.is_sent:
            await self._session.send_delegated()
        await self._locks.wait_reported()

    def _forget_refused_pages(self, handle: Handle) -> None:
        """A writer's close or fsync has arrived, so an earlier call has reported the refused pages.

        The kernel keeps the error of a writeback, and fails the next msync, fsync or close with it. It does
        not pass that call on to the mount.
        """
        state = handle.state
        if state.has_refused_pages and handle.writable:
            state.has_refused_pages = False
            if state.lost is None:  # else another loss waits for its report
                self._losses.forget_dropped(state.inode)

    def _report_loss(self, state: InodeState) -> None:
        """Raise the error of lost bytes or changes, once."""
        error = state.take_loss()
        if error is not None:
            self._inodes.loss_reported(state.inode)
            raise error.copy()

    async def _commit_dirty(self, state: InodeState, *, sync: bool = False) -> bool:
        """Commit dirty data. True if the commit has also done the work of a Sync, as `sync` allows."""
        # A synced file gets a pack to itself, so sending a long one to the master would gain nothing.
        if self._delegated.can_commit(state) and not (sync and state.size_bytes > DELEGATED_PART_MAX_BYTES):
            commit = partial(self._delegated.commit, state, synced=sync)
            await self._delegated.attempt(commit, file_bytes=state.size_bytes)
        elif not sync and state.has_dirty:
            await self._delegated.commit_long(state)
        if not state.has_dirty:
            return False
        async with locked_for_writing(state):
            is_synced = False
            try:
                flush = self._leases.flush_durably if sync else self._leases.flush
                is_synced = await self._uploads.flush(state, flush)
            except WormError as error:
                if not self._is_heard():
                    raise
                if error is state.lost:  # the bytes are dropped, and this error reports it
                    state.lost = state.failure = None
                    self._inodes.loss_reported(state.inode)
                    if sync:  # programs often ignore an error of close: it does not count for lost changes
                        self._losses.take(state.inode)
                else:
                    state.failure, state.failed_s = error, trio.current_time()
                raise
            state.failure = None
            return is_synced

    async def fsync(self, handle: Handle, data_only: bool = False) -> None:
        """Make written bytes durable. After an error they are kept, and the next attempt may succeed."""
        handle.state.end_append(handle)
        self._forget_refused_pages(handle)
        is_synced = await self._commit_dirty(handle.state, sync=True)
        # A master whose queue is full commits stripes before the mount knows whether they are durable.
        if not is_synced or self._session.delegated.waits_for_flush(handle.inode):
            await self._session.sync(handle.inode)
        if not self._is_heard():
            return
        if handle.inode in self._locks.damaged.writers:
            self._losses.take(handle.inode)
            self._locks.damaged.told(handle.inode, handle.number)
            raise damage_error(handle.inode)
        self._locks.check(handle)
        changes = self._losses.take(handle.inode)
        self._report_loss(handle.state)
        if changes:
            raise DataLossError.at(handle.inode, LOST)

    async def fsync_directory(self, inode: int) -> None:
        """Make all changes of names so far durable, and all written bytes.

        DataLossError: changes in this or another directory are lost; reported once.
        """
        take_losses = partial(self._losses.take_for_directory, inode)
        await self._flush_all(take_losses)
        await self._session.sync()
        if self._is_heard() and take_losses():
            raise DataLossError.at(inode, LOST)

    async def sync(self, *, keeps_losses: bool = False) -> None:
        """Make everything written and answered so far durable.

        `keeps_losses`: a later call reports lost changes again, because sync(2) shows no error to anybody.
        """
        take_losses = self._losses.has_any if keeps_losses else self._losses.take_any
        await self._flush_all(take_losses)
        await self._session.sync()
        if self._is_heard() and take_losses():
            raise DataLossError(LOST)

    async def _flush_all(self, take_losses: Callable[[], bool]) -> None:
        """Commit all dirty data. An error about dropped bytes reports the lost changes, too."""
        failed: WormError | None = None
        is_loss = False
        for state in dict.fromkeys([*self._dirty_files(), *self._pages.with_leftovers()]):
            for step in (self._pages.wait_for_leftovers, self._flush_file):
                try:
                    await step(state)
                except WormError as error:  # all other bytes are written nevertheless
                    if failed is None:
                        failed, is_loss = error, error is state.lost
        if failed is not None:
            if is_loss and self._is_heard():
                take_losses()
            raise failed

    async def _flush_file(self, state: InodeState) -> None:
        if state.has_dirty:
            async with locked_for_writing(state):
                await self._leases.flush(state)
