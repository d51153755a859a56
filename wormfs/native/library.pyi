from collections.abc import Sequence
from mmap import mmap
from typing import TypeAlias, final

_Buffer: TypeAlias = bytes | bytearray | memoryview | mmap

HEADROOM_BYTES: int

# Start up to so many threads, besides those that read from disks; the last call counts. Raises OSError.
def start(limit: int, /) -> None: ...

# As codec/checksums.py. Releases the GIL for long data.
def block_checksums(data: _Buffer, /) -> bytes: ...

# The disks of one node, from which the threads serve GetChunk (reads.h).
@final
class ChunkServer:
    # `long_bytes`: reads from this length on bypass the page cache. `seek_s`, `bytes_s`: see slow_disks.py.
    def __init__(
        self,
        *,
        method: int,
        readers_max: int,
        long_bytes: int,
        seek_s: float,
        bytes_s: float,
        bounds_s: tuple[float, ...],
    ) -> None: ...
    def serve_disk(self, number: int, chunks_path: bytes, cluster_id: str, takes_direct: bool, /) -> None: ...
    def stop_disk(self, number: int, /) -> None: ...
    # The number and the secret of each key for capabilities.
    def set_keys(self, keys: list[tuple[int, bytes]], /) -> None: ...
    # Since the last call: the fields of an io_meter.Usage.
    def take_usage(self, number: int, /) -> tuple[float, float]: ...
    # Since the last call: the bytes that were served, and a Timing's buckets and total.
    def take_counts(self) -> tuple[int, list[int], float]: ...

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
    # Let the threads answer GetChunk. With an `identity` they want a capability for one of the shares.
    def serve_reads(self, server: ChunkServer, identity: str | None, shares: tuple[int, ...], /) -> None: ...
    def stop_reads(self) -> None: ...
    # Then no thread uses the socket or pinned memory. Returns as `reap`.
    def close(self) -> list[int]: ...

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
    # A descriptor that is readable while `take` has a plan.
    def fileno(self) -> int: ...
