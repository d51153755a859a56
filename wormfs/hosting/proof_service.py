"""The Proofs service: this node shows that it has chunks (hosting/proofs.py)."""

from collections.abc import Callable
from functools import partial

import trio

from wormfs.core.errors import ChunkError, InvalidError, NotFoundError, UnavailableError
from wormfs.hosting.proofs import SAMPLE_BYTES, Challenge, answer, answer_with_sample
from wormfs.rpc import methods as m
from wormfs.rpc.chunk_ids import key_from
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import hosts_pb2 as pb
from wormfs.store.chunk_store import ChunkStore

CHALLENGES_MAX = 1000


def register_proofs(registry: Registry, store: Callable[[], ChunkStore | None]) -> None:
    """Add the handler; it answers trusted nodes only. `store`: as for ChunkService."""
    registry.add(m.PROOFS_PROVE, partial(_prove, store))


async def _prove(
    get_store: Callable[[], ChunkStore | None],
    _: RequestContext,
    request: pb.ProveRequest,
    __: DataBuffer | None,
) -> pb.ProveReply:
    store = get_store()
    if len(request.challenges) > CHALLENGES_MAX:
        raise InvalidError(f"at most {CHALLENGES_MAX} chunks can be proved at once")
    if store is None or not all(store.serves(each.disk) for each in request.challenges):
        raise UnavailableError("this node does not serve all of these disks now")
    return pb.ProveReply(answers=[await _answer(store, request.node, each) for each in request.challenges])


async def _answer(store: ChunkStore, node: str, asked: pb.ChunkChallenge) -> pb.ChunkAnswer:
    is_whole = asked.HasField("link_count")
    challenge = Challenge(asked.nonce, asked.offset_bytes, asked.link_count if is_whole else None)
    wanted = (0, 0) if is_whole else (asked.offset_bytes, SAMPLE_BYTES)
    try:
        key = key_from(asked.chunk)
        store.forget(asked.disk, key)  # only a chunk that outlives this process counts
        found = await store.get(asked.disk, key, *wanted)
    except ChunkError, NotFoundError, InvalidError:  # the last: it is too short
        return pb.ChunkAnswer()
    try:
        if is_whole:
            made = await trio.to_thread.run_sync(answer, challenge, node, found.data)
        else:
            sample = bytes(found.data[asked.offset_bytes - found.offset_bytes :][:SAMPLE_BYTES])
            made = answer_with_sample(challenge, node, sample)
    finally:
        found.release()
    return pb.ChunkAnswer(sample=made.sample, digest=made.digest)
