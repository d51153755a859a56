"""Faults of chunk files, and the ledger that says whether each of them was mended."""

import os
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.storm.plan import Fault, Kind, M
from wormfs.core.types import ChunkKey
from wormfs.store import layout


class Chunk(NamedTuple):
    node: int
    key: ChunkKey
    path: Path


class Damage:
    """The damage of one wave. `disks`: the folder of each node's disk.

    Only stripes that were `committed` are hurt: nobody has to mend the leftovers of a write that failed.
    """

    def __init__(
        self, disks: Mapping[int, Path], victims: Collection[int], committed: Collection[int]
    ) -> None:
        self._disks = disks
        self._victims = victims
        self._unhurt = [chunk for chunk in self._chunks() if chunk.key.stripe_id in committed]
        self._others: defaultdict[int, int] = defaultdict(int)  # by stripe: faults that are not on victims
        self._hurt: dict[Chunk, tuple[Kind, bytes | None]] = {}  # with the bytes that the fault left

    def inflict(self, fault: Fault, nodes: Collection[int]) -> bool:
        """Hurt a chunk on one of these nodes. False if none is left that may be hurt."""
        random = Random(fault.seed)
        while chunks := self._take(random, nodes, 2 if fault.kind is Kind.SWAP else 1):
            try:
                left = _hurt(fault.kind, [chunk.path for chunk in chunks], random)
            except FileNotFoundError:
                continue  # garbage that was collected meanwhile
            self._hurt |= {chunk: (fault.kind, content) for chunk, content in zip(chunks, left, strict=True)}
            return True
        return False

    def unmended(self) -> list[str]:
        """A line for each hurt chunk whose stripe is still on the disks, and has no other copy of it."""
        stripes: defaultdict[int, list[Chunk]] = defaultdict(list)
        for chunk in self._chunks():
            stripes[chunk.key.stripe_id].append(chunk)
        for chunk, (_, left) in list(self._hurt.items()):
            there = stripes[chunk.key.stripe_id]
            if not there or any(
                each.key == chunk.key and _read(each.path) not in (left, None) for each in there
            ):
                del self._hurt[chunk]
        return [f"{kind} of {chunk.key} on node {chunk.node}" for chunk, (kind, _) in self._hurt.items()]

    def _take(self, random: Random, nodes: Collection[int], count: int) -> list[Chunk]:
        """Choose chunks of one disk, and count them against their stripes."""
        allowed: defaultdict[int, list[Chunk]] = defaultdict(list)
        for chunk in self._unhurt:
            has_space = self._others[chunk.key.stripe_id] + len(self._victims) < M
            if chunk.node in nodes and (has_space or chunk.node in self._victims):
                allowed[chunk.node].append(chunk)
        choices = [chunks for chunks in allowed.values() if len(chunks) >= count]
        taken = random.sample(random.choice(choices), count) if choices else []
        for chunk in taken:
            self._unhurt.remove(chunk)
            self._others[chunk.key.stripe_id] += chunk.node not in self._victims
        return taken

    def _chunks(self) -> list[Chunk]:
        found = []
        for node, disk in self._disks.items():
            for folder, _, names in os.walk(disk / layout.CHUNKS_NAME):
                keys = {name: layout.parse_chunk_name(os.path.basename(folder), name) for name in names}
                found += [Chunk(node, key, Path(folder, name)) for name, key in keys.items() if key]
        return sorted(found)


def _read(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


def _hurt(kind: Kind, paths: list[Path], random: Random) -> list[bytes | None]:
    """Returns what the files hold afterwards. Never makes a file: a new one would belong to nobody."""
    old = [path.read_bytes() for path in paths]
    if kind is Kind.DELETE:
        paths[0].unlink()
        return [None]
    if kind is Kind.SWAP:
        new = old[::-1]
    elif kind is Kind.TRUNCATE:
        new = [old[0][: random.choice((0, len(old[0]) - 1, random.randrange(len(old[0]))))]]
    else:
        new = [_corrupted(old[0], random)]
    with paths[0].open("r+b") as first, paths[-1].open("r+b") as last:
        return [_put(file.fileno(), content) for file, content in zip((first, last), new, strict=False)]


def _put(descriptor: int, content: bytes) -> bytes:
    """Replace a file's bytes. A full disk takes only as many as the file had; returns those it took."""
    count = os.pwrite(descriptor, content[: os.fstat(descriptor).st_size], 0)
    with suppress(OSError):
        count += os.pwrite(descriptor, content[count:], count)
    os.ftruncate(descriptor, count)
    return content[:count]


def _corrupted(content: bytes, random: Random) -> bytes:
    """One flipped bit, or a run of wrong bytes; now and then in the header."""
    changed = bytearray(content)
    at = random.randrange(64 if random.random() < 0.2 else len(content))
    for place in range(at, min(len(content), at + random.choice((1, 1, 16, 512)))):
        changed[place] ^= 1 << random.randrange(8)
    return bytes(changed)
