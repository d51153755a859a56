"""Finds the blocks of a file that differ from its base, which a mirror's target has.

Stripes tell too little: compaction and packing store equal bytes anew, and programs rewrite whole files. So
the bytes are compared. That doubles the reads, and saves nothing where a long range has only new bytes. So
after a piece that differs in every block, only the last block of the next pieces is compared. A piece is sent
whole if that block differs.
"""

from collections.abc import Iterator
from contextlib import suppress

from wormfs.core.errors import DataLossError
from wormfs.core.model.records import Span
from wormfs.fs.replication.snapshot_file import SnapshotFile

BLOCK_BYTES = 4096
SAMPLED_PIECES = 31
"""After so many a whole piece is compared again. This limits the equal bytes that are sent."""
Runs = list[tuple[int, int]]
"""The starts and ends of differing blocks, within a piece."""


def _differing(old: bytes, new: bytes) -> Iterator[tuple[int, int]]:
    """Beyond its end `old` counts as zeros."""
    old, start = old.ljust(len(new), b"\0"), None
    for at in range(0, len(new), BLOCK_BYTES) if old != new else ():
        if old[at : at + BLOCK_BYTES] != new[at : at + BLOCK_BYTES]:
            start = at if start is None else start
        elif start is not None:
            yield start, at
            start = None
    if start is not None:
        yield start, len(new)


class BaseFile:
    """Its methods raise WormError, but no DataLossError: the new bytes may replace lost ones."""

    def __init__(self, file: SnapshotFile) -> None:
        self._file = file
        self._samples: dict[int, bytes] = {}  # the last blocks of the next pieces, by their ends
        self._reads_ahead = False
        self._unsampled_until_bytes = 0  # a sample before it is lost, and each try may wait for disks

    async def compare_scattered(self, found: dict[Span, bytes]) -> dict[Span, Runs]:
        """For short pieces, in order. The result lacks those that are to be sent whole."""
        with suppress(DataLossError):
            compared = zip(found.items(), await self._file.read_scattered(list(found)), strict=True)
            return {span: list(_differing(old, new)) for (span, new), old in compared}
        return {}

    async def compare_next(self, span: Span, new: bytes, end_bytes: int) -> Runs:
        """For the next piece of a long range, which ends at `end_bytes`."""
        sample, runs = self._samples.pop(span.end_bytes, None), (whole := [(0, len(new))])
        if sample is not None and not new.endswith(sample):
            return whole
        self._samples.clear()
        with suppress(DataLossError):
            if self._reads_ahead:
                old = await self._file.read(span, end_bytes)
            else:
                (old,) = await self._file.read_scattered([span])
            runs = list(_differing(old, new))
            self._reads_ahead = runs != whole
            if runs == whole and span.end_bytes >= self._unsampled_until_bytes:
                await self._read_samples(span, end_bytes)
        return runs

    async def _read_samples(self, last: Span, end_bytes: int) -> None:
        step_bytes = last.length_bytes
        ends = range(last.end_bytes + step_bytes, end_bytes + 1, step_bytes)[:SAMPLED_PIECES]
        try:
            blocks = await self._file.read_scattered([Span(end - BLOCK_BYTES, BLOCK_BYTES) for end in ends])
        except DataLossError:
            self._unsampled_until_bytes = ends[-1]
            return
        self._samples = {end: each.ljust(BLOCK_BYTES, b"\0") for end, each in zip(ends, blocks, strict=True)}
