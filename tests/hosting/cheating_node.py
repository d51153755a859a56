"""`wormfs-node`, changed by its owner. The file `cheat` beside its disk says how it cheats now."""

import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import trio

from wormfs.cli.node import main
from wormfs.codec.chunk_format import parse_header
from wormfs.core.errors import UnavailableError
from wormfs.hosting import proof_service
from wormfs.hosting.proofs import ANSWER_S, Challenge, answer
from wormfs.node.chunks.service import ChunkService
from wormfs.rpc.chunk_ids import key_from
from wormfs.rpc.v1 import hosts_pb2 as pb
from wormfs.store.chunk_store import ChunkStore

FOLDER = Path(sys.argv[sys.argv.index("--disk") + 1]).parent
answer_honestly, get_honestly = proof_service._answer, ChunkService._get


def cheat() -> str:
    file = FOLDER / "cheat"
    return file.read_text("ascii") if file.exists() else ""


async def answer_cheating(store: ChunkStore, node: str, asked: pb.ChunkChallenge) -> pb.ChunkAnswer:
    if cheat() == "fetches late":
        await trio.sleep(ANSWER_S + 0.5)
    if cheat() != "uses another's copy":
        return await answer_honestly(store, node, asked)
    key = key_from(asked.chunk)
    name = store.chunk_path(asked.disk, replace(key, index=(key.index + 1) % 6)).name
    stored = next(FOLDER.parent.glob(f"**/chunks/**/{name}")).read_bytes()
    challenge = Challenge(
        asked.nonce, asked.offset_bytes, asked.link_count if asked.HasField("link_count") else None
    )
    made = answer(challenge, node, stored[parse_header(stored).header.header_bytes :])
    return pb.ChunkAnswer(sample=made.sample, digest=made.digest)


async def get_cheating(service: ChunkService, *arguments: Any) -> Any:
    if cheat() == "refuses reads":
        raise UnavailableError("no")
    return await get_honestly(service, *arguments)


async def serve_in_no_thread(*_: Any) -> None:
    """The data threads would answer honestly."""


proof_service._answer = answer_cheating
ChunkService._get = get_cheating  # type: ignore[method-assign,assignment]
ChunkService.serve_in_threads = serve_in_no_thread
sys.exit(main())
