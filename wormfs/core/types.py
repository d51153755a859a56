"""Types that several layers share: names that carry meaning instead of bare ints and tuples."""

from dataclasses import dataclass
from enum import IntEnum
from typing import NewType

InodeId = NewType("InodeId", int)
StripeId = NewType("StripeId", int)
SessionId = NewType("SessionId", int)
DiskNumber = NewType("DiskNumber", int)
NodeNumber = NewType("NodeNumber", int)


class Codec(IntEnum):
    """Erasure codes; the numbers are those of proto/wormfs/v1/types.proto and of chunk headers."""

    UNSPECIFIED = 0
    ZFEC = 1
    ISAL_CAUCHY = 2


@dataclass(frozen=True, slots=True)
class Cold:
    """How cold files are spread (core/cold_files.py). With an `after_s` of 0, age makes no file cold."""

    k: int
    m: int
    disk_class: str = ""
    after_s: int = 0


@dataclass(frozen=True, slots=True)
class Policy:
    """How data is spread: any `m` of a stripe's `k + m` chunks may be lost."""

    k: int
    m: int
    chunk_size_bytes: int
    codec: Codec = Codec.UNSPECIFIED
    disk_class: str = ""
    """Chunks go to disks of this class while these suffice (core/placement/new_stripes.py); empty: to any."""
    cold: Cold | None = None
    is_cold: bool = False
    """It is what `cooled` returns. Only files have such a policy."""

    def cooled(self) -> Policy:
        """The policy of cold files; this one if it names none."""
        if (cold := self.cold) is None:
            return self
        return Policy(cold.k, cold.m, self.chunk_size_bytes, self.codec, cold.disk_class, is_cold=True)

    @property
    def stripe_size_bytes(self) -> int:
        """File bytes that one full stripe covers."""
        return self.k * self.chunk_size_bytes

    def __str__(self) -> str:
        return f"{self.k}+{self.m}@{self.disk_class}" if self.disk_class else f"{self.k}+{self.m}"


@dataclass(frozen=True, slots=True, order=True)
class ChunkKey:
    """Names one chunk for ever: the inode it was written for, its stripe, its index in 0..k+m-1."""

    file: int
    stripe_id: int
    index: int
