"""Has the holder of a pack's files assemble and store the pack, so that they cross this machine's link once.

The mount computes the checksums of all chunks, so each disk checks the holder's work. After any failure the
mount writes the pack itself (stripe_writer.py).
"""

from collections.abc import Sequence
from operator import itemgetter

from wormfs.client.content.pieces import Buffer
from wormfs.client.master.holders import Hold, Holder
from wormfs.core.errors import ProtocolError, WormError
from wormfs.core.limits import FORWARDED_STRIPE_MAX_BYTES, PACK_WAIT_S
from wormfs.rpc.methods import CHUNKS_PUT_PACK
from wormfs.rpc.v1 import chunk_pb2, types_pb2

_ANSWER_SHARE = 1.2
"""A holder gets this multiple of its limit to say that a disk is late. After that it is at fault itself."""


async def put_held_pack(
    files: Sequence[tuple[int, Buffer, Hold | None]],
    stripe: types_pb2.Stripe,
    puts: Sequence[chunk_pb2.PutChunkRequest],
) -> bool:
    """Make all chunks durable. False: no holder can, and nothing was sent. Raises WormError.

    `files`: the offset in the pack, the bytes and the hold of each.
    """
    holds = [hold for _, _, hold in files if hold is not None and hold.is_plain]
    if not holds or not _can_forward(holds[-1].holder, stripe):
        return False
    for hold in holds:
        await hold.ended.wait()
    holder = holds[-1].holder
    held = {hold: hold.number for hold in holds if hold.is_held and hold.holder is holder}
    backoff = holder.holders.assembling
    if holds[-1] not in held or holder.link.ready is None or not backoff.allows():
        return False
    # The mount's own try may meet a disk that hangs, too, and must end before the master stops waiting.
    limit_s, sent = holder.holders.options.straggler_s / 2, []
    request = chunk_pb2.PutPackRequest(
        stripe=chunk_pb2.PutStripeRequest(chunks=puts, limit_ms=round(1000 * limit_s)),
        length_bytes=stripe.k * stripe.chunk_length_bytes,
        secret=holder.holders.secret,
    )
    for offset_bytes, data, own in sorted(files, key=itemgetter(0)):
        number = held.get(own, 0) if own else 0
        request.parts.add(offset_bytes=offset_bytes, length_bytes=len(data), number=number)
        if not number:
            sent.append(data)
    try:
        reply = await holder.link.call(
            CHUNKS_PUT_PACK, request, timeout_s=_ANSWER_SHARE * limit_s, longest_s=PACK_WAIT_S, data=sent
        )
        if reply.message.tickets != [0] * len(puts):
            raise ProtocolError(f"not all {len(puts)} chunks of a pack are confirmed")
    except WormError as error:
        backoff.failed()
        if not error.is_reply:
            holder.failed(error)
        raise
    backoff.worked()
    return True


def _can_forward(holder: Holder, stripe: types_pb2.Stripe) -> bool:
    peers = holder.holders.peers
    return (
        not (stripe.seal or stripe.compressed_bytes)
        and holder.holders.options.server_parity != "never"
        and len(stripe.disks) * stripe.chunk_length_bytes <= FORWARDED_STRIPE_MAX_BYTES
        and not any(peers.likely_down(disk) or peers.owner_of_disk(disk) for disk in stripe.disks)
    )
