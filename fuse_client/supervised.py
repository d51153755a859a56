"""The mount process's side of its supervisor: the journal, a takeover, and leaving for an upgrade.

docs/design/mount.md has the steps, and wormfs/system/mount_supervisor.py the other side. Lookup counts are
not kept: an invalidation fails with ENOENT if the kernel lacks the inode, and that is all the mount needs.

Most requests that the last process has read and not answered are simply served again. A request whose change
was made already gets its reply without a second change. The structs are those of linux/fuse.h.
"""

import errno
import logging
import os
import socket
import struct
from contextlib import suppress
from typing import NoReturn

import trio

from fuse_client import interrupts, native, turns
from fuse_client.file_sizes import FileSizes
from fuse_client.kept_settings import KeptSettings
from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from fuse_client.listings import OpenDirectory
from fuse_client.notify import KernelNotifier, find_fuse_descriptor
from fuse_client.opcodes import RESENT, Opcode
from fuse_client.tables import OpenFile
from wormfs.client.content.entries import locked_for_writing
from wormfs.client.filesystem import FileSystem
from wormfs.client.journal.records import Journal, JournalKind, JournalRecord
from wormfs.client.restoring import RestoreResult, restore
from wormfs.core.errors import DataLossError, DeadlineError, NotSupportedError, UnavailableError, WormError
from wormfs.rpc.v1.cluster_pb2 import ClusterMap
from wormfs.system import linux
from wormfs.system.mount_channel import LEAVE_S, Channel, Message, Word, is_connected, resend_requests
from wormfs.system.mounts import KernelMount
from wormfs.system.retry import retry

_log = logging.getLogger(__name__)
REPEATS_MAX = 20
"""A request that so many processes did not survive may be what kills them."""
_HEADER = struct.Struct("=IIQ20s4x")  # length, opcode, unique; inode and caller
_NUMBER = struct.Struct("=Q")
_FLAGS = struct.Struct("=I")
_WRITE_SIZE = struct.Struct("=16xI")
_WRITE_OUT = struct.Struct("=I4x")
_NAME_OFFSETS: dict[int, int] = {Opcode.MKNOD: 16, Opcode.MKDIR: 8, Opcode.SYMLINK: 0, Opcode.LINK: 8}
"""The requests that have the same reply as a LOOKUP of their name."""
_WITH_EMPTY_REPLY = frozenset(
    (Opcode.UNLINK, Opcode.RMDIR, Opcode.RENAME, Opcode.RENAME2, Opcode.SETXATTR, Opcode.REMOVEXATTR)
)

FORMAT = struct.pack("=Q", 1)
"""The first bytes of a journal."""
JOURNAL_BYTES = 1 << 30
"""Only the pages in use take memory."""
_COPIES_VARIABLE = "FUSE_CLIENT_COPIES_REQUESTS"  # for tests: behave as on a kernel before Linux 6.9
_FULL = "the mount's journal has overflowed; unmount, and mount again"
_LOOK_S = 0.05
_SERVERS_LOOK_S = 1.0
_MASTER_S, _MASTER_PAUSE_S = 15.0, 0.2


class Repeats:
    """`opens`: the records of the files and directories that earlier processes have opened."""

    def __init__(
        self, filesystem: FileSystem, tables: KernelTables, journal: Journal, opens: list[JournalRecord]
    ) -> None:
        self._filesystem = filesystem
        self._tables = tables
        self._journal = journal
        self._opens = {each.request: each for each in opens}
        earlier = journal.take(JournalKind.REPEATED)
        self._counts = {each.key: each.value for each in earlier}
        journal.drop(*[each.slot for each in earlier])

    def receive(self, request: bytes) -> bytes | tuple[int, bytes]:
        """Return the request to serve in the place of this one, or its reply: an errno and a body."""
        _, opcode, unique, caller = _HEADER.unpack_from(request)
        number, body = unique & ~RESENT, request[_HEADER.size :]
        self._close_unanswered(number)
        if number in self._journal.done:
            if opcode in _WITH_EMPTY_REPLY:
                return 0, b""
            if opcode == Opcode.WRITE:  # with O_SYNC the kernel sends an FSYNC next
                return 0, _WRITE_OUT.pack(*_WRITE_SIZE.unpack_from(body))
            if opcode in _NAME_OFFSETS:
                name = body[_NAME_OFFSETS[opcode] :].partition(b"\0")[0] + b"\0"
                return _HEADER.pack(_HEADER.size + len(name), Opcode.LOOKUP, unique, caller) + name
            if opcode == Opcode.CREATE:
                flags = _FLAGS.unpack_from(body)[0] & ~os.O_EXCL
                return request[: _HEADER.size] + _FLAGS.pack(flags) + body[_FLAGS.size :]
        if opcode in (Opcode.RELEASE, Opcode.RELEASEDIR):
            table = self._tables.files if opcode == Opcode.RELEASE else self._tables.listings
            return request if table.has(*_NUMBER.unpack_from(body)) else (0, b"")
        if opcode not in (Opcode.SETLKW, Opcode.INIT) and self._count(number) > REPEATS_MAX:
            _log.error("a program got EIO: %d processes ended during its request %d", REPEATS_MAX, opcode)
            return errno.EIO, b""
        return request

    def _count(self, request: int) -> int:
        count = self._counts.get(request, 0) + 1
        self._journal.keep(JournalKind.REPEATED, request, count, 0, b"")
        return count

    def _close_unanswered(self, request: int) -> None:
        """Close what the request has opened the last time: the kernel never got that handle."""
        opened = self._opens.pop(request, None)
        if opened is not None and opened.kind == JournalKind.FILE:
            self._filesystem.start_soon(
                self._filesystem.release, self._tables.files.remove(opened.key).handle
            )
        elif opened is not None:
            self._tables.listings.remove(opened.key)


def new_journal() -> int:
    """The descriptor of an empty journal. Raises OSError."""
    descriptor = linux.memfd_create("wormfs-journal")
    os.ftruncate(descriptor, JOURNAL_BYTES)
    os.pwrite(descriptor, FORMAT, 0)
    return descriptor


class Supervised:
    """Made from descriptors. `device`: the FUSE device if this process takes a mount over, else -1."""

    def __init__(self, channel: int, journal: int, device: int = -1) -> None:
        self.channel = Channel(socket.socket(fileno=channel))
        self._descriptor = journal
        self.settings = KeptSettings(journal, JOURNAL_BYTES)
        self.device = device
        self.takes_over = device >= 0
        self.history = Message(Word.GO)
        """What the supervisor has told of the mount's earlier processes."""
        self._has_supervisor = True
        self._restored: RestoreResult | None = None
        self._has_copies = False
        self._repeats: Repeats

    @property
    def is_protected(self) -> bool:
        """Whether another process would take over if this one were killed."""
        return self._has_supervisor and native.requests is not None and not native.requests.has_overflowed()

    @property
    def lost_files(self) -> int:
        """How many files have lost dirty data with a process, since the mount began."""
        return self.history.lost_files + (self._restored.lost_files if self._restored else 0)

    async def prepare(self, tables: KernelTables, kernel: MountKernelCache, filesystem: FileSystem) -> None:
        """Open the journal, and restore what it has. Call this before the session is opened."""
        if self.takes_over:
            filesystem.peers.learn(self.settings.servers)
            # In an upgrade, programs need not wait for the handshakes. An election may be under way.
            if not self.settings.has_no_servers:
                await retry(filesystem.session.link.connect_ahead, pause_s=_MASTER_PAUSE_S, limit_s=_MASTER_S)
            await self._wait_for_turn()
        journal = self._open_journal()
        files, directories = journal.take(JournalKind.FILE), journal.take(JournalKind.DIRECTORY)
        self._restored = restore(filesystem, journal, files)
        handles, sizes = self._restored.handles, FileSizes(filesystem, tables, kernel)
        tables.files.keep_in(journal, [(each, OpenFile.restored(each, handles[each.key])) for each in files])
        tables.listings.keep_in(journal, OpenDirectory.restored(journal, directories))
        tables.acls.keep_in(journal)
        for handle in handles.values():
            sizes.opened(handle.inode)
        self._repeats = Repeats(filesystem, tables, journal, files + directories)
        # The oldest copy is the kernel's: later ones may be rewritten.
        copies = {each.key: each.data for each in reversed(journal.take(JournalKind.REQUEST))}
        turns.repeated += [each.data for each in journal.take(JournalKind.INIT)]
        turns.repeated += [copies[unique] for unique in sorted(copies)]
        if self.takes_over:
            kernel.attach(KernelNotifier(self.device))  # the master may push recalls at once
            tables.lookups.ask_kernel = kernel.has_inode
            filesystem.start_soon(tables.acls.drop_outdated)

    async def _wait_for_turn(self) -> None:
        if native.requests is None:
            raise NotSupportedError("the compiled extension is missing: install WormFS again")
        if os.pread(self._descriptor, len(FORMAT), 0) != FORMAT:
            raise NotSupportedError("this release cannot read the mount's journal: unmount, and mount again")
        self.channel.send(Message(Word.PREPARED))
        told = await self._receive()
        if told is None:
            raise UnavailableError("the mount's supervisor has ended")
        self.history = told

    def _open_journal(self) -> Journal:
        extension = native.requests
        generation, rows, done, self._has_copies = extension.open_journal(
            self._descriptor, self.device, _COPIES_VARIABLE in os.environ
        )
        if extension.has_overflowed():
            raise DataLossError(_FULL)
        journal = Journal(
            extension.keep, extension.drop, extension.note_done, interrupts.current_request, generation
        )
        journal.done.update(memoryview(done).cast("Q"))
        for record in map(JournalRecord._make, sorted(rows)):
            journal.left.setdefault(record.kind, []).append(record)
        return journal

    async def resume(self, filesystem: FileSystem) -> None:
        """Finish what the last process had begun. The kernel's unanswered requests are read next."""
        if self._restored is None or not self.takes_over:
            return
        await filesystem.session.finish_left_commands()
        for handle in self._restored.closing:
            filesystem.start_soon(filesystem.release, handle)
        self._restored.serving_begins()
        native.requests.repeat(turns.repeated, self._repeats.receive)
        if not self._has_copies:
            resend_requests(self.device)

    def serves(self, mount: KernelMount) -> bool:
        """After a takeover: False if the mount point was unmounted meanwhile, and has another mount now."""
        return mount.device == self.history.text and is_connected(self.device)

    def tell_serving(self, *, is_hard: bool = False) -> None:
        """The mount is usable. From now on the supervisor keeps the device, if a takeover can work."""
        gives_device = not self.takes_over and native.requests is not None
        serving = Message(Word.SERVING, lost_files=self.lost_files, is_hard=is_hard)
        self.channel.send(serving, [find_fuse_descriptor()] if gives_device else [])

    async def keep_settings(self, filesystem: FileSystem) -> None:
        """Keep the settings and the current servers for the next process, until cancelled."""
        while True:
            has_session = not filesystem.session.link.awaits_first_session
            with suppress(OSError):  # no memory: the next round tries again
                self.settings.keep(filesystem.peers.map if has_session else ClusterMap())
            await trio.sleep(_SERVERS_LOOK_S)

    async def run(self, filesystem: FileSystem) -> None:
        """Leave when the supervisor has another process ready."""
        while await self._receive() is not None:
            try:
                await self._leave(filesystem)
            except WormError as error:
                _log.warning("the mount is not upgraded: %s", error.message)
                self.channel.send(Message.of_error(error))
        self._has_supervisor = False
        _log.warning("the mount's supervisor has ended: the mount will end with this process")

    async def _receive(self) -> Message | None:
        await trio.lowlevel.wait_readable(self.channel.fileno())
        return self.channel.receive()

    async def _leave(self, filesystem: FileSystem) -> None:
        """End the process at a moment when the journal has all dirty data. Raises WormError."""
        assert self._restored is not None  # the supervisor has the device
        writes, link = self._restored.writes, filesystem.session.link
        if link.awaits_first_session:  # it has no dirty data, and no session to hand over
            self._exit(filesystem)
        writes.keeps_all = True
        try:
            with trio.move_on_after(LEAVE_S):
                while writes.unkept.slots or not (link.is_connected and link.lease_left_s() > 0):
                    await _flush_one(filesystem, list(writes.unkept.slots))
                if native.requests.has_overflowed():
                    raise NotSupportedError(_FULL)
                if not link.outlives_process:
                    raise NotSupportedError(
                        "the master runs an older program; upgrade WormFS on the nodes first"
                    )
                self._exit(filesystem)
            raise DeadlineError(f"the cluster took no dirty data within {LEAVE_S:.0f} s; see `wormfs status`")
        finally:
            writes.keeps_all = False

    def _exit(self, filesystem: FileSystem) -> NoReturn:
        filesystem.plans.stop()
        turns.stop_reading()
        self.channel.send(Message(Word.LEFT))
        os._exit(0)


async def _flush_one(filesystem: FileSystem, inodes: list[int]) -> None:
    """Flush the first of these files. Without any, only pause."""
    state = filesystem.inodes.states.get(inodes[0]) if inodes else None
    if state is None or not state.has_dirty:
        await trio.sleep(_LOOK_S)
        return
    with suppress(DataLossError):  # the file's next fsync or close reports it
        async with locked_for_writing(state):
            await filesystem.leases.flush(state)
