"""Holds closed files in memory until their pack is committed (docs/design/delegated-operations.md).

The node assembles the pack from them, or gives them to the master if their mount dies. A file's name has a
secret of its mount, so no other client can use or release it. Only nodes can read a file, and none can
replace one.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from typing import NoReturn

import trio

from wormfs.core.auth.access import Permission
from wormfs.core.content.packs import FILES_MAX, held_memory_bytes
from wormfs.core.errors import BusyError, ExistsError, InvalidError, NotFoundError
from wormfs.core.limits import HELD_FILE_MAX_BYTES, HELD_SECRET_BYTES, PACK_WAIT_S
from wormfs.node.chunks.forwarding import StripeForwarder
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Answer, DataBuffer, HeapBuffer, Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2, types_pb2
from wormfs.store.buffer_pool import BufferPool

HOLD_S = 60.0
"""A file that nobody releases is dropped after this time. The master fetches it much sooner, or never."""
NEEDED_S = PACK_WAIT_S + 1.0
"""After this time its pack is committed, or the master has fetched it. A clean stop waits no longer."""
ALL_MAX_BYTES = 256 << 20
"""Clients that are bound to shares get only the first half, so they cannot make the node refuse others."""
CLIENT_MAX_BYTES = 64 << 20
"""For one mount, or for all of an identity that is bound to shares. A mount's credit needs less than half."""
RESERVED_BYTES = HELD_FILE_MAX_BYTES
RESERVED_S = 2 * NEEDED_S
"""A mount relies on a reservation for a second, and its file may then be on its way for seconds."""
_LOOK_S = 0.02


@dataclass(slots=True)
class _File:
    data: memoryview
    client: str | bytes  # whose limit it counts against
    since_s: float
    is_fetched: bool = False  # to its end


@dataclass(slots=True)
class _Reservation:
    """Memory for files that a mount may send without waiting for the answer."""

    client: str | bytes
    size_bytes: int
    since_s: float


class HeldFiles:
    """Serves HoldFile, PutPack, ReleaseFiles and FetchFile. `run` must be running for files to expire."""

    def __init__(self, forwarder: StripeForwarder, pool: BufferPool) -> None:
        self._forwarder = forwarder
        self._pool = pool
        self._files: dict[tuple[bytes, int], _File] = {}  # by secret and number; the oldest first
        self._reservations: dict[bytes, _Reservation] = {}  # by secret
        self._reserved_bytes = 0
        self._by_client = Counter[str | bytes]()  # bytes of memory, held or reserved
        self.held_bytes = 0
        """Of memory."""
        self._is_stopping = False

    def register(self, registry: Registry) -> None:
        """Add the handlers."""
        permission = Permission.MOUNT | Permission.WRITE
        registry.add(m.CHUNKS_HOLD_FILE, self._hold, permission=permission, allocate=HeapBuffer)
        registry.add(m.CHUNKS_PUT_PACK, self._put_pack, permission=permission, allocate=HeapBuffer)
        registry.add(m.CHUNKS_RELEASE_FILES, self._release, permission=permission)
        registry.add(m.CHUNKS_FETCH_FILE, self._fetch)

    async def run(self) -> NoReturn:
        """Drop the files that nobody has released in time, until cancelled."""
        while True:
            await trio.sleep(HOLD_S / 4)
            self._expire(trio.current_time() - HOLD_S)
            for secret, reservation in list(self._reservations.items()):
                if reservation.since_s <= trio.current_time() - RESERVED_S:
                    self._unreserve(secret)

    def _expire(self, since_s: float) -> None:
        for name in list(takewhile(lambda each: self._files[each].since_s <= since_s, self._files)):
            self._drop(name)

    async def finish(self, patience_s: float) -> None:
        """Send mounts elsewhere, and wait until no file is needed any more, at most `patience_s`."""
        self._is_stopping = True
        with trio.move_on_after(min(patience_s, NEEDED_S)):
            while self._has_needed():  # noqa: ASYNC110 - files also age
                await trio.sleep(_LOOK_S)

    def _has_needed(self) -> bool:
        since_s = trio.current_time() - NEEDED_S
        return any(each.since_s > since_s and not each.is_fetched for each in self._files.values())

    def _drop(self, name: tuple[bytes, int]) -> None:
        if (file := self._files.pop(name, None)) is not None:
            size_bytes = held_memory_bytes(len(file.data))
            self.held_bytes -= size_bytes
            self._count(file.client, -size_bytes)

    def _unreserve(self, secret: bytes) -> int:
        """Returns the bytes that were reserved."""
        if (reservation := self._reservations.pop(secret, None)) is None:
            return 0
        self._reserved_bytes -= reservation.size_bytes
        self._count(reservation.client, -reservation.size_bytes)
        return reservation.size_bytes

    def _reserve(self, secret: bytes, client: str | bytes, size_bytes: int) -> None:
        if size_bytes:
            self._reservations[secret] = _Reservation(client, size_bytes, trio.current_time())
            self._reserved_bytes += size_bytes
            self._count(client, size_bytes)

    def _count(self, client: str | bytes, added_bytes: int) -> None:
        self._by_client[client] += added_bytes
        if not self._by_client[client]:
            del self._by_client[client]

    def _file(self, secret: bytes, number: int) -> _File:
        if (file := self._files.get((secret, number))) is None:
            raise NotFoundError(f"this node does not hold file {number} of the mount")
        return file

    async def _hold(
        self, context: RequestContext, request: chunk_pb2.HoldFileRequest, data: DataBuffer | None
    ) -> chunk_pb2.HoldFileReply:
        """It must not wait: the connection of a mount that has died is closed behind its last request."""
        content, principal = memoryview(request.data) if data is None else data.data, context.principal
        name = request.secret, request.number
        if len(request.secret) != HELD_SECRET_BYTES or not 0 < len(content) <= HELD_FILE_MAX_BYTES:
            raise InvalidError(
                f"a held file has 1 to {HELD_FILE_MAX_BYTES} bytes, and a secret of {HELD_SECRET_BYTES}"
            )
        if name in self._files:
            raise ExistsError(f"this node holds file {request.number} of the mount already")
        is_bound = principal.grants is not None
        client = principal.short if is_bound else request.secret
        all_max_bytes = ALL_MAX_BYTES // 2 if is_bound else ALL_MAX_BYTES

        def fill(added_bytes: int) -> float:
            of_all = (self.held_bytes + self._reserved_bytes + added_bytes) / all_max_bytes
            return max(of_all, (self._by_client[client] + added_bytes) / CLIENT_MAX_BYTES)

        size_bytes, left_bytes = held_memory_bytes(len(content)), self._unreserve(request.secret)
        if size_bytes > left_bytes and fill(size_bytes) > 1:
            raise BusyError("this node has no memory for more closed files")
        self._files[name] = _File(content, client, trio.current_time())
        self._count(client, size_bytes)
        self.held_bytes += size_bytes
        takes_more = not self._is_stopping and fill(RESERVED_BYTES) <= 1
        # Reservations take half of the memory at most, so further mounts can still wait for an answer.
        renews = takes_more and fill(RESERVED_BYTES) <= 0.5
        reserved_bytes = RESERVED_BYTES if renews else max(0, left_bytes - size_bytes)
        self._reserve(request.secret, client, reserved_bytes)
        return chunk_pb2.HoldFileReply(takes_more=takes_more, reserved_bytes=reserved_bytes * renews)

    async def _release(
        self, _: RequestContext, request: chunk_pb2.ReleaseFilesRequest, __: DataBuffer | None
    ) -> types_pb2.Empty:
        for number in request.numbers:
            self._drop((request.secret, number))
        return types_pb2.Empty()

    async def _fetch(
        self, _: RequestContext, request: chunk_pb2.FetchFileRequest, __: DataBuffer | None
    ) -> Answer[chunk_pb2.FetchFileReply]:
        file, end_bytes = (
            self._file(request.secret, request.number),
            request.offset_bytes + request.length_bytes,
        )
        file.is_fetched |= end_bytes >= len(file.data)
        return Answer(chunk_pb2.FetchFileReply(), (file.data[request.offset_bytes : end_bytes],))

    async def _put_pack(
        self, context: RequestContext, request: chunk_pb2.PutPackRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutStripeReply:
        sent = memoryview(request.data) if data is None else data.data
        _check_parts(request.parts, request.length_bytes, len(sent))
        assembled = partial(self._assembled, request, sent)
        return await self._forwarder.store(context.principal, request.stripe, request.length_bytes, assembled)

    @contextmanager
    def _assembled(self, request: chunk_pb2.PutPackRequest, sent: memoryview) -> Iterator[memoryview]:
        """The data chunks of a pack. Their disks check them against the mount's checksums."""
        buffer = self._pool.acquire(request.length_bytes)
        try:
            pack, end = buffer.data, 0
            for part in request.parts:
                if part.number:
                    content = self._file(request.secret, part.number).data
                else:
                    content, sent = sent[: part.length_bytes], sent[part.length_bytes :]
                if len(content) != part.length_bytes:
                    raise InvalidError(
                        f"file {part.number} has {len(content)} bytes, not {part.length_bytes}"
                    )
                pack[end : part.offset_bytes] = bytes(part.offset_bytes - end)  # it has others' bytes
                end = part.offset_bytes + len(content)
                pack[part.offset_bytes : end] = content
            pack[end:] = bytes(len(pack) - end)
            yield pack
        finally:
            buffer.release()


def _check_parts(parts: Sequence[chunk_pb2.PackPart], pack_bytes: int, sent_bytes: int) -> None:
    """Raises InvalidError."""
    if len(parts) > FILES_MAX:
        raise InvalidError(f"a pack has at most {FILES_MAX} parts")
    ends = [0, *[part.offset_bytes + part.length_bytes for part in parts]]
    starts = [*[part.offset_bytes for part in parts], pack_bytes]
    if any(end > start for end, start in zip(ends, starts, strict=True)):
        raise InvalidError("the parts of a pack must lie within it, and follow each other")
    if sum([part.length_bytes for part in parts if not part.number]) != sent_bytes:
        raise InvalidError(f"{sent_bytes} bytes are not the parts that this node does not hold")
