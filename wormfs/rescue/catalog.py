"""Rebuilds the metadata state from the catalog: the newest complete copy, then the records of the log."""

import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import DecodeError

from wormfs.codec import catalog_format
from wormfs.codec.catalog_format import CatalogHead, CatalogKind
from wormfs.core.errors import DataLossError, NewerProgramError, WormError
from wormfs.core.placement.catalog import STRIPE_BYTES
from wormfs.core.types import ChunkKey
from wormfs.metadata.inline_checks import InlineDamageError
from wormfs.metadata.log.segment import SEGMENT_HEADER_BYTES, scan
from wormfs.metadata.state.entries import apply_entry, read_entry
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rescue.disks import Disks
from wormfs.rescue.report import RescueReport
from wormfs.rescue.stripes import Shape, StoredStripe, by_stripe, header_of


@dataclass(frozen=True, slots=True)
class _Series:
    """The stripes that one master wrote, by number."""

    disks: Disks
    chunks: dict[int, list[ChunkKey]]

    def read(self, number: int) -> tuple[CatalogHead, memoryview]:
        """Raises DataLossError."""
        header = header_of(self.disks, self.chunks[number], catalog=True)
        if header is None:
            raise DataLossError(f"stripe {number} of the catalog has no sound chunk")
        stripe = StoredStripe(self.disks, header.file, number, Shape.of(header), catalog=True)
        data = b"".join(stripe.read(0, header.chunk_length_bytes))
        return catalog_format.unpack(memoryview(data)[: header.stripe_length_bytes])

    def heads(self, report: RescueReport) -> dict[int, CatalogHead]:
        """Of the stripes that can be read. The others may be failed attempts, which were repeated."""
        heads = {}
        report.begin("reading the catalog", len(self.chunks), "stripes")
        for number in self.chunks:
            try:
                heads[number] = self.read(number)[0]
            except DataLossError:
                continue
            finally:
                report.advance(1)
        return heads


def load_state(disks: Disks, database: Path, report: RescueReport) -> SqliteState | None:
    """The newest state that the catalog gives, in the file `database`. None: it has no complete copy.

    Raises NewerProgramError, OSError, sqlite3.Error.
    """
    all_series = by_stripe(disks.catalog_keys())
    for number in reversed(all_series):
        series = _Series(disks, all_series[number])
        heads = series.heads(report)
        slices = next(_complete_copies(heads), None)
        if slices is None:
            report.note(f"series {number:016x} of the catalog has no complete copy of the metadata")
            continue
        with database.open("wb") as file:
            for each in slices:
                file.write(series.read(each)[1])
        state = SqliteState.at(database)
        report.catalog_time_ns = heads[slices[0]].time_ns
        first = heads[slices[0]].copy  # older records are in the copy: a failure to read them is no gap
        logs = {each: head for each, head in heads.items() if head.kind == CatalogKind.LOG and each >= first}
        try:
            _replay(series, logs, state, report)
        except BaseException:
            state.close()
            raise
        report.catalog_sequence = state.head.applied
        return state
    return None


def _complete_copies(heads: dict[int, CatalogHead]) -> Iterator[list[int]]:
    """The numbers of the stripes of each complete copy, in the order of its bytes; the newest copy first."""
    copies: dict[tuple[int, int], dict[int, int]] = {}
    for number, head in heads.items():
        if head.kind == CatalogKind.STATE:
            copies.setdefault((head.copy, head.total_bytes), {})[head.offset_bytes] = number
    for (_, total_bytes), slices in sorted(copies.items(), reverse=True):
        offsets = range(0, total_bytes, STRIPE_BYTES)
        if all(offset in slices for offset in offsets):
            yield [slices[offset] for offset in offsets]


def _replay(series: _Series, heads: dict[int, CatalogHead], state: SqliteState, report: RescueReport) -> None:
    """Apply the records behind the state, up to the first that is missing."""
    report.begin("applying the newest changes", len(heads), "stripes")
    for number, head in heads.items():
        try:
            for record in scan(bytes(SEGMENT_HEADER_BYTES) + series.read(number)[1]):
                if record.sequence > state.head.applied:
                    apply_entry(state, read_entry(record.payload or b""))
        except NewerProgramError:
            raise
        except (WormError, DecodeError, ValueError, sqlite3.IntegrityError, InlineDamageError) as error:
            state.rollback()
            report.note(f"the catalog has a gap, and its changes behind the gap are lost: {error}")
            report.catalog_has_gap = True
            return
        state.commit()
        report.catalog_time_ns = max(report.catalog_time_ns, head.time_ns)
        report.advance(1)
