"""Decides when small files are fetched before a program asks for them: whole packs, and short stripes. Pure.

A single packed file costs one request for its blocks. A program gets the whole pack after its first files if
it reads them in order, as `tar` does, and later if it reads them in any order. Only files that are read whole
count, and they also pay for all that is fetched ahead.
"""

from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.lru import SizedLru

FETCH_SCORE = 16
NEXT_SCORE = 8
"""A file that begins where the last one of its pack ended counts so much."""
SHORT_SCORE = 4
"""Any other file counts so much, divided by the number of REQUEST_BYTES that it reaches into. So a long one
counts nothing: by the time its pack were due, most of it would have been read."""
REQUEST_BYTES = 2 * CHECKSUM_BLOCK_BYTES
"""What a saved request is worth. Each file earns this and its own length."""
CREDIT_MAX_BYTES = 12 << 20
"""A client begins with so much credit, and never saves more."""
LONG_READ_BYTES = 384 << 10
"""Such files do not count for their pack: fetching them again would cost more than the saved requests."""
PACKS_MAX = 1024
_UNFINISHED_MAX = 4
"""Each file that is begun counts 1, and takes back 2 when it is read whole. Here files count as sampled."""


class PacksAhead:
    """Scores for as many packs as fit into `limit_bytes`: more would be evicted before they have paid."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._unfinished = 0
        self._credit_bytes = CREDIT_MAX_BYTES
        # By stripe id: the pack's length, its score, and where its last file ended.
        self._packs = SizedLru[int, tuple[int, int, int]](limit_bytes, lambda each: each[0], PACKS_MAX)

    @property
    def reads_whole_files(self) -> bool:
        """Whether programs have lately read most of the small files whole that they began."""
        return self._unfinished < _UNFINISHED_MAX

    def begun(self) -> None:
        """A program has begun to read a small file from its start."""
        self._unfinished = min(self._unfinished + 1, _UNFINISHED_MAX)

    def earn(self, file_bytes: int) -> None:
        """A program has read a whole file."""
        self._unfinished = max(0, self._unfinished - 2)
        self._credit_bytes = min(self._credit_bytes + file_bytes + REQUEST_BYTES, CREDIT_MAX_BYTES)

    def spend(self, length_bytes: int) -> bool:
        """Whether so many bytes may be fetched ahead. If so, they are paid for."""
        if self._credit_bytes <= 0:
            return False
        self._credit_bytes -= length_bytes
        return True

    def is_due(self, stripe_id: int, pack_bytes: int, start_bytes: int, file_bytes: int) -> bool:
        """Count a file that was read whole, from a pack that is not cached. True: the pack is worth it."""
        if file_bytes >= LONG_READ_BYTES or pack_bytes > self.limit_bytes:
            return False
        _, score, end_bytes = self._packs.pop(stripe_id) or (0, 0, -1)
        score += NEXT_SCORE if start_bytes == end_bytes else SHORT_SCORE // (1 + file_bytes // REQUEST_BYTES)
        if score < FETCH_SCORE:
            self._packs.put(stripe_id, (pack_bytes, score, start_bytes + file_bytes))
        return score >= FETCH_SCORE
