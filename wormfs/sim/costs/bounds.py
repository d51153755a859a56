"""What work may cost. No I/O.

A write needs its bytes once with parity, a read its bytes once, and a file at rest its live data with parity.
Each bound is a multiple of that, plus fixed costs. The bounds repeat no constant of the code under test.
"""

from collections.abc import Iterable
from dataclasses import astuple, dataclass

K, M = 4, 2
PARITY = (K + M) / K

LINK_WRITE_FACTOR = 2.2
"""A byte may be sent as a patch, and once more when its stripe is merged."""
READ_FACTOR = 2.0
"""On the link and on the disks."""
DISK_WRITE_FACTOR = 4.0
"""With compaction: a byte may be stored by its writer twice, and by the master twice."""
DISK_REREAD_FACTOR = 3.0
"""Merges and compaction may read each written byte so often."""
SPACE_FACTOR = 1.5

REQUEST_BYTES = 512
"""On the link and in the log, for each operation of a program, and each recall of its leases."""
FLUSH_LINK_BYTES = 4096
"""The messages that allocate, store and commit a stripe."""
SMALL_FLUSH_BYTES = 512 << 10
"""A flush of less may become inline data, which travels with the file's map."""
SHARED_CROSSINGS = 2 + PARITY
"""So often the bytes of a small flush may cross the link of another client that then uses the file: as an
entry that it keeps, in the map, and in a patch that replaces them."""
HEADERS_BYTES = (K + M) * (4096 + 64)
"""The headers and the padding of a stripe's chunks: written by each flush, and at rest for each file."""
SEEK_BYTES = 2 * 16384
"""A read that does not continue the previous one may fetch a needless checksum block at each end."""
SECOND_BYTES = 1024
"""A session is renewed, and its map of the cluster refreshed."""


@dataclass
class AskedWork:
    """What programs have asked for."""

    written_bytes: int = 0
    read_bytes: int = 0
    requests: int = 0
    seeks: int = 0
    flushes: int = 0
    """How often a file's dirty data had to be stored: for a sync or close, for another client, or by age."""
    shared_bytes: int = 0
    """Of the small flushes that other clients have made to files before this one used them."""
    kept_bytes: int = 0
    """Of its own small flushes without a sync. They come back in the log entries that it keeps."""
    seconds: float = 0.0

    @staticmethod
    def total(parts: Iterable[AskedWork]) -> AskedWork:
        """The sum of each field."""
        return AskedWork(*map(sum, zip(*map(astuple, parts), strict=True)))


@dataclass(frozen=True)
class Cost:
    """One count, and its bound."""

    what: str
    counted_bytes: int
    needed_bytes: float
    scaled_bytes: float  # the part of the bound that grows with the needed bytes
    fixed_bytes: float

    @property
    def holds(self) -> bool:
        """Whether the count is within its bound."""
        return self.counted_bytes <= self.scaled_bytes + self.fixed_bytes

    @property
    def ratio(self) -> float:
        """The count beyond the fixed costs, as a multiple of what the work needs."""
        return max(self.counted_bytes - self.fixed_bytes, 0) / max(self.needed_bytes, 1)

    def __str__(self) -> str:
        limit = self.scaled_bytes / max(self.needed_bytes, 1)
        ratio = f"{self.ratio:8.2f}, at most {limit:.2f}" if self.needed_bytes else "only fixed costs"
        counts = (
            f"{self.counted_bytes:,} counted, {self.needed_bytes:,.0f} needed, {self.fixed_bytes:,.0f} fixed"
        )
        return f"{self.what:24}{ratio:>22}  ({counts}){'' if self.holds else '  TOO HIGH'}"


def link_cost(what: str, counted_bytes: int, work: AskedWork) -> Cost:
    """For the bytes that one client has sent and received."""
    written = PARITY * work.written_bytes
    fixed = work.requests * REQUEST_BYTES + work.flushes * FLUSH_LINK_BYTES + work.seeks * SEEK_BYTES
    fixed += work.kept_bytes + round(work.shared_bytes * SHARED_CROSSINGS)
    scaled = LINK_WRITE_FACTOR * written + READ_FACTOR * work.read_bytes
    return Cost(what, counted_bytes, written + work.read_bytes, scaled, fixed + work.seconds * SECOND_BYTES)


def disk_write_cost(counted_bytes: int, work: AskedWork) -> Cost:
    """For the chunks that were written, and the entries of the log."""
    needed = PARITY * work.written_bytes
    fixed = work.requests * REQUEST_BYTES + work.flushes * HEADERS_BYTES
    return Cost("written to disks", counted_bytes, needed, DISK_WRITE_FACTOR * needed, fixed)


def disk_read_cost(counted_bytes: int, work: AskedWork) -> Cost:
    """For the bytes of chunks that were read. Whoever merges what a flush has stored needs a seek for it."""
    scaled = READ_FACTOR * work.read_bytes + DISK_REREAD_FACTOR * work.written_bytes
    fixed = (work.seeks + work.flushes) * SEEK_BYTES
    return Cost("read from disks", counted_bytes, work.read_bytes + work.written_bytes, scaled, fixed)


def space_cost(counted_bytes: int, live_bytes: int, files: int) -> Cost:
    """For the chunk files that are left after compaction."""
    needed = PARITY * live_bytes
    return Cost("space at rest", counted_bytes, needed, SPACE_FACTOR * needed, files * HEADERS_BYTES)
