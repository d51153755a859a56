"""Reading and writing one chunk of a stripe: for clients, and for the master's background work."""

from collections.abc import Callable, Mapping, Sequence

from wormfs.codec.checksums import block_checksums, verify_blocks
from wormfs.codec.isal import Encoder
from wormfs.core.errors import ChunkSizeError, RefusedError, WormError
from wormfs.rpc.batches import CallBatch, ChunkCall
from wormfs.rpc.methods import CHUNKS_FLUSH_CHUNKS, CHUNKS_GET_CHUNK, CHUNKS_PUT_CHUNK
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import CallReply, Cancel, Done, StreamConnection
from wormfs.rpc.v1 import chunk_pb2, types_pb2


def payload_bytes(stripe: types_pb2.Stripe) -> int:
    """The length of a stripe after compression, and before encryption and coding."""
    return stripe.compressed_bytes or stripe.length_bytes


def get_request(
    inode: int, stripe: types_pb2.Stripe, index: int, start: int, length_bytes: int
) -> chunk_pb2.GetChunkRequest:
    """Asks for a range of one of a stripe's chunks."""
    request = chunk_pb2.GetChunkRequest(
        disk=stripe.disks[index], offset_bytes=start, length_bytes=length_bytes
    )
    chunk = request.chunk  # filled in place: protobuf serializes a message that it is given
    chunk.file, chunk.stripe_id, chunk.index = stripe.file or inode, stripe.stripe_id, index
    if stripe.capability:
        request.capability = stripe.capability
    return request


def get_block_now(
    link: StreamConnection,
    inode: int,
    stripe: types_pb2.Stripe,
    index: int,
    start: int,
    length_bytes: int,
    patience_ms: int,
) -> bytearray | None:
    """Read and check whole checksum blocks while the event loop waits. None on failure: use get_chunk."""
    found = link.call_now(
        CHUNKS_GET_CHUNK, get_request(inode, stripe, index, start, length_bytes), patience_ms, length_bytes
    )
    if found is None:
        return None
    reply, data = found
    sound = len(data) == length_bytes and reply.offset_bytes == start
    return data if sound and block_checksums(data) == reply.checksums else None


async def get_chunk(
    peer: Peer,
    inode: int,
    stripe: types_pb2.Stripe,
    index: int,
    start: int,
    out: memoryview,
    *,
    timeout_s: float,
    longest_s: float = 0.0,
    upkeep: bool = False,
) -> chunk_pb2.GetChunkReply:
    """Read [start, start + len(out)) of a chunk into `out` and check it; `start` at a block border.

    `upkeep`: for background work, not for a user. Raises what the node raises, ChunkSizeError, and
    ChunkCorruptError.
    """
    request = get_request(inode, stripe, index, start, len(out))
    request.upkeep = upkeep
    answer = await peer.call(
        CHUNKS_GET_CHUNK, request, timeout_s=timeout_s, longest_s=longest_s, into=[out], repeatable=True
    )
    return _checked(request, answer, out)


def start_get(
    peer: Peer,
    request: chunk_pb2.GetChunkRequest,
    out: memoryview,
    done: Done[chunk_pb2.GetChunkReply],
    *,
    timeout_s: float,
    longest_s: float,
) -> Cancel:
    """As `get_chunk`; see Peer.start."""
    ended = checking(request, out, done)
    return peer.start(
        CHUNKS_GET_CHUNK,
        request,
        ended,
        timeout_s=timeout_s,
        longest_s=longest_s,
        into=[out],
        repeatable=True,
    )


def checking(
    request: chunk_pb2.GetChunkRequest, out: memoryview, done: Done[chunk_pb2.GetChunkReply]
) -> Done[CallReply[chunk_pb2.GetChunkReply]]:
    """Calls `done` after checking the reply and the bytes in `out`."""

    def ended(answer: CallReply[chunk_pb2.GetChunkReply] | WormError) -> None:
        try:
            result = answer if isinstance(answer, WormError) else _checked(request, answer, out)
        except WormError as error:
            result = error
        done(result)

    return ended


def batch_of_gets(
    peer_of_disk: Callable[[int], Peer],
    request: chunk_pb2.GetChunkRequest,
    disks: Sequence[int],
    wanted: Mapping[int, memoryview],
    *,
    timeout_s: float,
    longest_s: float,
) -> CallBatch | None:
    """Let the data threads make this request for each of a stripe's wanted chunks. None: they cannot."""
    return CallBatch.begin(
        CHUNKS_GET_CHUNK,
        _for_chunks(peer_of_disk, request, disks, wanted),
        timeout_s=timeout_s,
        longest_s=longest_s,
        offset_bytes=request.offset_bytes,
    )


def batch_of_puts(
    peer_of_disk: Callable[[int], Peer],
    request: chunk_pb2.PutChunkRequest,
    disks: Sequence[int],
    chunks: Sequence[memoryview],
    encoder: Encoder | None,
    *,
    timeout_s: float,
    longest_s: float,
) -> CallBatch | None:
    """As `batch_of_gets`, for all chunks. The threads add the checksums, and with `encoder` the parity."""
    calls = _for_chunks(peer_of_disk, request, disks, dict(enumerate(chunks)))
    return CallBatch.begin(CHUNKS_PUT_CHUNK, calls, timeout_s=timeout_s, longest_s=longest_s, encoder=encoder)


def _for_chunks(
    peer_of_disk: Callable[[int], Peer],
    request: chunk_pb2.GetChunkRequest | chunk_pb2.PutChunkRequest,
    disks: Sequence[int],
    chunks: Mapping[int, memoryview],
) -> list[ChunkCall]:
    calls, chunk_id = [], request.chunk
    for index, chunk in chunks.items():
        disk = request.disk = disks[index]
        chunk_id.index = index
        calls.append((peer_of_disk(disk), request.SerializeToString(), chunk))
    return calls


def _checked(
    request: chunk_pb2.GetChunkRequest, answer: CallReply[chunk_pb2.GetChunkReply], out: memoryview
) -> chunk_pb2.GetChunkReply:
    chunk, start = request.chunk, request.offset_bytes
    if answer.data_bytes != len(out) or answer.message.offset_bytes != start:
        raise ChunkSizeError(
            f"stripe {chunk.stripe_id} chunk {chunk.index}: asked for {len(out)} bytes at {start}, "
            f"got {answer.data_bytes} at {answer.message.offset_bytes}"
        )
    if answer.checksums != answer.message.checksums:
        verify_blocks(out, answer.message.checksums)
    return answer.message


async def put_chunk(
    peer: Peer,
    stripe: types_pb2.Stripe,
    request: chunk_pb2.PutChunkRequest,
    chunk: memoryview,
    *,
    timeout_s: float,
    longest_s: float = 0.0,
) -> chunk_pb2.PutChunkReply:
    """Write a chunk on its disk. It is durable on return, unless the reply has a ticket.

    `request`: from `put_request`, with the chunk's checksums.
    Raises what the node raises, and RefusedError for plain bytes and a hosted node: a file may stop being
    encrypted after its stripe was placed.
    """
    _suit_to_host(peer, stripe, request)
    reply = await peer.call(CHUNKS_PUT_CHUNK, request, timeout_s=timeout_s, longest_s=longest_s, data=[chunk])
    return reply.message


def start_put(
    peer: Peer,
    stripe: types_pb2.Stripe,
    request: chunk_pb2.PutChunkRequest,
    chunk: memoryview,
    done: Done[CallReply[chunk_pb2.PutChunkReply]],
    *,
    timeout_s: float,
    longest_s: float,
) -> Cancel:
    """As `put_chunk`; see Peer.start. It raises that RefusedError itself."""
    _suit_to_host(peer, stripe, request)
    return peer.start(CHUNKS_PUT_CHUNK, request, done, timeout_s=timeout_s, longest_s=longest_s, data=[chunk])


def _suit_to_host(peer: Peer, stripe: types_pb2.Stripe, request: chunk_pb2.PutChunkRequest) -> None:
    if peer.owner and not stripe.seal:
        raise RefusedError(f"stripe {stripe.stripe_id} is not encrypted, so no hosted node may have it")
    if peer.owner:
        request.defer_flush = False


async def flush_chunks(peer: Peer, disk: int, tickets: Sequence[int], *, timeout_s: float) -> None:
    """Make deferred puts durable; without tickets all that the disk has. Raises what the node raises."""
    if not peer.owner:
        request = chunk_pb2.FlushChunksRequest(disk=disk, tickets=tickets)
        await peer.call(CHUNKS_FLUSH_CHUNKS, request, timeout_s=timeout_s)


def put_request(
    inode: int, stripe: types_pb2.Stripe, index: int, cluster_id: str, stripe_size_bytes: int
) -> chunk_pb2.PutChunkRequest:
    """What a node needs to know of a chunk, besides its bytes and their checksums."""
    request = chunk_pb2.PutChunkRequest(
        cluster_id=cluster_id,
        disk=stripe.disks[index],
        k=stripe.k,
        m=stripe.m,
        codec=stripe.codec,
        stripe_index=stripe.index,
        stripe_size_bytes=stripe_size_bytes,
        stripe_length_bytes=payload_bytes(stripe),
        compressed=bool(stripe.compressed_bytes),
    )
    chunk = request.chunk
    chunk.file, chunk.stripe_id, chunk.index = stripe.file or inode, stripe.stripe_id, index
    if stripe.capability:
        request.capability = stripe.capability
    return request
