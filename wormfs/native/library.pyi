from collections.abc import Sequence
from mmap import mmap
from typing import TypeAlias, final

_Buffer: TypeAlias = bytes | bytearray | memoryview | mmap

HEADROOM_BYTES: int

# Start up to so many threads, besides those that read from disks; the last call counts. Raises OSError.
def start(limit: int, /) -> None: ...

# Its content is arbitrary, so the thread that fills it takes the page faults. A long one gets huge pages.
def new_buffer(length_bytes: int, /) -> bytearray: ...

# A GetChunkRequest in its frame, as rpc/frames.py and protobuf make it.
def pack_get_frame(
    method: int,
    request_id: int,
    timeout_ms: int,
    disk: int,
    file: int,
    stripe_id: int,
    index: int,
    offset_bytes: int,
    length_bytes: int,
    capability: bytes,
    /,
) -> bytes: ...

# As codec/checksums.py. Releases the GIL for long data.
def block_checksums(data: _Buffer, /) -> bytes: ...

# Consecutive blocks of security/encryption.py, from the nonce `number` on. Long data releases the GIL.
# False: a tag is wrong, or OpenSSL cannot do it.
def encrypt_blocks(key: bytes, number: int, plain: _Buffer, encrypted: _Buffer, /) -> bool: ...
def decrypt_blocks(key: bytes, number: int, plain: _Buffer, encrypted: _Buffer, /) -> bool: ...

# The disks of one node, for which the threads serve requests (server.h).
@final
class ChunkServer:
    # `methods`: the numbers of GetChunk, PutChunk and ForwardChunk. `parity`: see header_parity.py.
    # `long_bytes`: I/O from this length on bypasses the page cache. `seek_s`, `bytes_s`: see slow_disks.py.
    def __init__(
        self,
        *,
        methods: tuple[int, ...],
        readers_max: int,
        long_bytes: int,
        seek_s: float,
        bytes_s: float,
        bounds_s: tuple[float, ...],
        parity: bytes,
    ) -> None: ...
    # Let the threads read from a disk (reads.h).
    def serve_disk(self, number: int, chunks_path: bytes, cluster_id: str, takes_direct: bool, /) -> None: ...
    # Also stops its DiskWriter. For any thread.
    def stop_disk(self, number: int, /) -> None: ...
    # The number and the secret of each key for capabilities.
    def set_keys(self, keys: list[tuple[int, bytes]], /) -> None: ...
    # Since the last call: the fields of an io_meter.Usage.
    def take_usage(self, number: int, /) -> tuple[float, float]: ...
    # Of methods[index], since the last call: the bytes of chunks, and a Timing's buckets and total.
    def take_counts(self, index: int, /) -> tuple[int, list[int], float]: ...
    # From now on the threads begin to write no chunk of a stripe up to this id.
    def fence(self, stripe_id: int, /) -> None: ...

_Header: TypeAlias = tuple[str, int, int, int, int, int, int, int, int, int, int, bytes]

# Lets the threads write chunks on one disk (writes.h). After `close`, only `stop` and `take_usage` work.
@final
class DiskWriter:
    def __init__(
        self, server: ChunkServer, number: int, chunks_path: bytes, temporary_path: bytes, cluster_id: str, /
    ) -> None: ...
    # The fields of `struct allowance`.
    def allow(
        self, size: int, chunk_bytes: int, series: int, takes_direct: bool, defers: bool, /
    ) -> None: ...
    # Until the next `allow`, Python gets all puts, also those that a thread is writing. For any thread.
    def stop(self) -> None: ...
    # The chunks that were placed: the first fields of a ChunkHeader, whether it is compressed, the descriptor
    # (now the caller's), the path, whether it bypassed the cache, the series, the ticket, whether its client
    # waits for `answer`, and its age in seconds.
    def take(self) -> list[tuple[_Header, bool, int, str, bool, int, int, bool, float]]: ...
    def answer(self, ticket: int, is_durable: bool, /) -> None: ...
    # The keys of the chunks that threads are writing, and for how many seconds the first has done so.
    def running(self) -> tuple[list[tuple[int, int, int]], float]: ...
    # How much of the allowance is used.
    def held_bytes(self) -> int: ...
    # As ChunkServer.take_usage.
    def take_usage(self) -> tuple[float, float]: ...
    # A descriptor that is readable until `take`, once a client waits or half of the allowance is placed.
    def fileno(self) -> int: ...
    def close(self) -> None: ...

# Frames on one socket (link.h). The threads must have been started.
# In the child of a fork, `close` and `reap` do nothing, and the other methods raise OSError.
@final
class Link:
    # `transport`: from a TLS connection's Records, or None. `received`: what was read from it already.
    def __init__(
        self, descriptor: int, transport: object, received: bytes, *, is_server: bool, message_max_bytes: int
    ) -> None: ...
    # No thread uses the socket before this.
    def start(self) -> None: ...
    # Queue a copy of `head`, and then `data`, which is pinned until `reap` returns its ticket.
    # `signals`: signal when that is so.
    def enqueue(
        self, head: bytes, data: Sequence[_Buffer] = ..., ticket: int = ..., signals: bool = ..., /
    ) -> None: ...
    # Have the queue sent. `now`: by this thread, if it is short.
    def flush(self, now: bool, /) -> None: ...
    # Let the next `reap` return the ticket. False: none of its frame was or will be sent.
    def withdraw(self, ticket: int, /) -> bool: ...
    def reap(self) -> list[int]: ...
    # The bytes and the frames in the queue; the errno with which sending has failed, or 0.
    def output(self) -> tuple[int, int, int]: ...
    # The raw data of the first reply to this request goes into `targets`, which are pinned until `forget`.
    def expect(self, request_id: int, targets: Sequence[_Buffer], /) -> None: ...
    def forget(self, request_id: int, /) -> None: ...
    # The next frame: its header, its message, and three values about raw data.
    # - Of a request: memory with HEADROOM_BYTES before the data, and the rest of a page behind it.
    # - Of a reply: how many bytes the targets got, and the checksums of each target in turn.
    # Of a frame that breaks the protocol it returns only the header. Raises EOFError or OSError at the end.
    def take(self) -> tuple[bytes, bytes, bytearray | None, int, bytes | None] | None: ...
    # A descriptor that is readable from a signal until `acknowledge`. Frames and failures are signalled.
    def fileno(self) -> int: ...
    # Returns whether `take` has a frame, or raises.
    def acknowledge(self) -> bool: ...
    # Signal when more of the queue is sent, until the next `acknowledge`. False: the queue is empty.
    def signal_progress(self) -> bool: ...
    # Let the threads answer those of the server's methods that the client may call. With an `identity` they
    # want a capability for one of the shares. Each share comes with whether it may be written.
    def serve_chunks(
        self,
        server: ChunkServer,
        may_call: tuple[bool, ...],
        identity: str | None,
        shares: tuple[tuple[int, bool], ...],
        /,
    ) -> None: ...
    def stop_serving(self) -> None: ...
    # Then no thread uses the socket or pinned memory. Returns as `reap`.
    def close(self) -> list[int]: ...

# Calls for the chunks of one stripe (batches.h), which are pinned until `close`.
@final
class Batch:
    # `calls`: the link, the request's id and its message, for each chunk. `offset_bytes`: where gets begin;
    # None: they are puts, whose messages get the checksums. `encoder`: see codec/isal.py.
    # Raises OSError if a link takes no calls; nothing is sent then.
    def __init__(
        self,
        method: int,
        timeout_ms: int,
        calls: Sequence[tuple[Link, int, bytes]],
        chunks: Sequence[_Buffer],
        offset_bytes: int | None,
        encoder: tuple[int, bytes, int] | None,
        /,
    ) -> None: ...
    # For each call that has succeeded: the message of its reply, and its seconds.
    def replies(self) -> list[tuple[bytes, float] | None]: ...
    # Let `Link.take` return the reply to this call.
    def hand_over(self, index: int, /) -> None: ...
    # Requests that are not begun are not sent any more.
    def close(self) -> None: ...

# Answers to READ requests of one FUSE device (plans.h). The threads must have been started.
# `unique` names a request, and its plan. Its memory is pinned until `take` returns it.
@final
class Plans:
    def __init__(self, device: int, /) -> None: ...
    def answer(self, unique: int, content: _Buffer, /) -> None: ...
    # Send `frame`, a GetChunk for `blocks` from `offset_bytes` on, and answer with blocks[start:end].
    # The plan fails at `link.forget` and `link.close`, and at a reply that is not sound: `link.take` gets it.
    def fetch(
        self,
        unique: int,
        link: Link,
        request_id: int,
        frame: bytes,
        offset_bytes: int,
        blocks: bytearray,
        start: int,
        end: int,
        /,
    ) -> None: ...
    # A plan that has ended: `unique`, whether it was answered, the bytes of a sound reply, and its seconds.
    def take(self) -> tuple[int, bool, int, float] | None: ...
    # Wait for all plans that wait for no reply.
    def finish(self) -> None: ...
    # Signal when the plans so far end, also with success.
    def signal_ends(self) -> None: ...
    # A descriptor that is readable from a signal until `take` has no plan. Failures are always signalled.
    def fileno(self) -> int: ...
