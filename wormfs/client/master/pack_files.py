"""Closed files that wait for their pack or for the flush of their stripes, and when these are due. No I/O."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from math import exp
from typing import NamedTuple, Protocol, Self

import trio

from wormfs.client.master.holders import Hold
from wormfs.core.content.packs import FILE_MIN_BYTES
from wormfs.core.errors import WormError
from wormfs.rpc.v1 import metadata_pb2, types_pb2

LINGER_S = 0.15
"""A pack that is not full is written when its first file has waited so long."""
BURST_FILES = 32
COUNTED_LINGERS = 4
"""So many files within so many LINGER_S are a burst, however short they are: each pack gets eight or more."""
LONG_LINGER = 2
"""Long files come more slowly, so they wait so many times as long for others."""
BURST_BYTES = 256 << 10
"""A pack costs about as much as so many bytes in the log, which every etcd member and replica stores."""


class Burst:
    """Decides whether files that fit the metadata come so fast that packs cost less."""

    def __init__(self) -> None:
        self._recent_bytes = 0.0  # about those of the last LINGER_S
        self._recent_count = 0.0
        self._last_s = 0.0

    def takes(self, size_bytes: int, now_s: float) -> bool:
        """Count a closed file. True: it is a part of a burst."""
        if size_bytes < FILE_MIN_BYTES:
            return False
        lingers = max(0.0, now_s - self._last_s) / LINGER_S
        before_bytes = self._recent_bytes * exp(-lingers)
        count = self._recent_count * exp(-lingers / COUNTED_LINGERS)
        self._recent_bytes, self._recent_count, self._last_s = before_bytes + size_bytes, count + 1, now_s
        return before_bytes >= BURST_BYTES or count >= BURST_FILES

    def end(self) -> None:
        """Somebody waits for the files so far, so later ones cannot share their pack."""
        self._recent_bytes = self._recent_count = 0.0


class PackKind(NamedTuple):
    """What the files of a pack have in common."""

    policy: int  # its number
    share: int
    k: int
    stripe_size_bytes: int
    compress: bool
    has_parity: bool = True
    for_objects: bool = False  # the master makes their files later
    replaces: int = 0  # the id of a stripe that it frees, and whose disks it takes although they are full


@dataclass(slots=True, eq=False)
class PackFile:
    """The bytes of a file, from its flush until the master has committed them."""

    kind: PackKind
    inode: int
    data: bytes | bytearray | memoryview
    due_s: float  # when its pack is written, even if that is not full
    is_awaited: bool = (
        True  # by its writer; else the file is closed, and the master or a holder has its bytes
    )
    is_tried: bool = False  # its pack is written, or has failed
    error: WormError | None = None
    stripe: types_pb2.Stripe | None = None  # the pack
    offset_bytes: int = 0
    is_tail: bool = False  # `data` follows the file's own stripes
    hold: Hold | None = None  # None: no node holds its bytes

    @classmethod
    def closed(cls, kind: PackKind, inode: int, data: bytes, now_s: float, *, is_tail: bool = False) -> Self:
        """A file that a mount has closed."""
        due_s = now_s + LINGER_S * (LONG_LINGER if is_tail else 1)
        return cls(kind, inode, data, due_s, is_awaited=False, is_tail=is_tail)


class StripeUnderWay(Protocol):
    """A stripe whose chunks are written; see client/content/deferred_flushes.py."""

    durable: types_pb2.Stripe | None
    ended: trio.Event
    confirmed: trio.Event

    def hurry(self) -> None:
        """Have it flushed now."""


@dataclass(slots=True, eq=False)
class LongFile:
    """The stripes of a file, from its close until the master has confirmed its command."""

    inode: int
    stripes: Sequence[types_pb2.Stripe]  # as the command names them
    deferrals: Sequence[StripeUnderWay]  # of each; none if an earlier process of the mount wrote them
    since_s: float
    is_tried: bool = False  # they are durable, or in `failed`
    failed: dict[int, types_pb2.Stripe | None] = field(default_factory=dict)  # their replacements, by id

    def is_due(self, now_s: float) -> bool:
        """Whether to flush them although no pack is written, and nobody waits."""
        return now_s - self.since_s >= LONG_LINGER * LINGER_S


def pack_messages(files: Sequence[tuple[int, PackFile]]) -> Iterable[metadata_pb2.OwnPack]:
    """The written packs of these files, each with the number of its command."""
    packs: dict[int, metadata_pb2.OwnPack] = {}
    for operation, file in files:
        if file.stripe is not None:
            if file.stripe.stripe_id not in packs:
                packs[file.stripe.stripe_id] = metadata_pb2.OwnPack(stripe=file.stripe)
            packs[file.stripe.stripe_id].operations.append(operation)
            packs[file.stripe.stripe_id].offsets_bytes.append(file.offset_bytes)
    return packs.values()
