"""The log's file format: segments of checksummed records. Pure functions of bytes.

Segment file `{first_sequence:020d}.log`, little endian:
  64 bytes header: magic "WORMLOG1", u64 first sequence, 16 bytes log id, u32 CRC32 of those, zeros
  records, then zeros (space allocated ahead) or the end of the file
Record: u32 payload length (>= 1), u64 sequence, u64 durable sequence, u32 CRC32 of the payload,
  u32 CRC32 of the 24 bytes before; then the payload, a serialized LogEntry.
"durable sequence": entries up to it were on stable storage when the record was written. So recovery
distinguishes a tail torn by a power loss (may be cut) from damage to durable entries (must not be cut).
"""

import struct
from collections.abc import Iterator
from itertools import takewhile
from typing import NamedTuple
from zlib import crc32

SEGMENT_HEADER_BYTES = 64
_SEGMENT = struct.Struct("<8sQ16s")
_RECORD = struct.Struct("<IQQI")
_CRC = struct.Struct("<I")
_SEARCHED_RECORDS = 1024
_SEARCHED_BYTES = 2 << 20
_MAGIC = b"WORMLOG1"
RECORD_HEADER_BYTES = _RECORD.size + _CRC.size


class ScannedRecord(NamedTuple):
    """A record as found in a file."""

    sequence: int
    durable_sequence: int
    payload: bytes | None  # None: its checksum does not match
    end: int  # offset of the next record


def segment_header(first_sequence: int, log_id: bytes) -> bytes:
    """The first bytes of a segment file."""
    head = _SEGMENT.pack(_MAGIC, first_sequence, log_id)
    return (head + _CRC.pack(crc32(head))).ljust(SEGMENT_HEADER_BYTES, b"\0")


def pack_record(sequence: int, durable_sequence: int, payload: bytes) -> bytes:
    """A record's bytes."""
    head = _RECORD.pack(len(payload), sequence, durable_sequence, crc32(payload))
    return b"".join((head, _CRC.pack(crc32(head)), payload))


def header_matches(data: bytes, first_sequence: int, log_id: bytes) -> bool:
    """Whether a segment file begins as it must."""
    return data[:SEGMENT_HEADER_BYTES] == segment_header(first_sequence, log_id)


def scan(data: bytes, offset: int = SEGMENT_HEADER_BYTES) -> Iterator[ScannedRecord]:
    """Records of a segment file, up to where the framing ends or breaks."""
    end = len(data)
    while offset + RECORD_HEADER_BYTES <= end:
        length, sequence, durable, checksum = _RECORD.unpack_from(data, offset)
        (head_checksum,) = _CRC.unpack_from(data, offset + _RECORD.size)
        if not length or crc32(data[offset : offset + _RECORD.size]) != head_checksum:
            return
        start = offset + RECORD_HEADER_BYTES
        payload = data[start : start + length]
        sound = len(payload) == length and crc32(payload) == checksum
        yield ScannedRecord(sequence, durable, payload if sound else None, start + length)
        offset = start + length


def _is_foreign(data: bytes, first_sequence: int, log_id: bytes) -> bool:
    """Whether a file has the sound header of another segment. A damaged header costs no record."""
    is_sound = data[_SEGMENT.size : _SEGMENT.size + _CRC.size] == _CRC.pack(crc32(data[: _SEGMENT.size]))
    return is_sound and data[: _SEGMENT.size] != _SEGMENT.pack(_MAGIC, first_sequence, log_id)


def _behind_damage(data: bytes, offset: int, lost_sequence: int) -> list[ScannedRecord]:
    """The records behind the place where the framing breaks.

    They must be sound and consecutive up to the file's end: a payload may hold bytes that look like a record.
    """
    if data.count(0, offset) >= len(data) - offset:
        return []
    used_bytes = len(data.rstrip(b"\0"))
    limit = min(used_bytes, offset + _SEARCHED_BYTES)
    for sequence in range(lost_sequence + 1, lost_sequence + _SEARCHED_RECORDS):
        at = offset + RECORD_HEADER_BYTES
        while (at := data.find(sequence.to_bytes(8, "little"), at + 1, limit)) >= 0:
            if not (run := list(scan(data, at - _CRC.size))):
                continue
            is_sound = all(each.payload and each.sequence == due for due, each in enumerate(run, sequence))
            if is_sound and run[-1].end >= used_bytes:
                return run
            at = offset = run[-1].end
    return []


def _all_records(copies: list[bytes], first_sequence: int) -> Iterator[ScannedRecord]:
    """The records of all copies; last come those that had to be searched for."""
    breaks = []
    for copy in copies:
        record = ScannedRecord(first_sequence - 1, 0, None, SEGMENT_HEADER_BYTES)
        for record in scan(copy):
            yield record
        breaks.append((copy, record.end, record.sequence + 1))
    for each in breaks:
        yield from _behind_damage(*each)


def whole_through(data: bytes, first_sequence: int) -> int:
    """The last entry before the first damage of one copy."""
    return first_sequence - 1 + sum(1 for _ in takewhile(lambda record: record.payload, scan(data)))


class MergedSegment(NamedTuple):
    """What several copies of one segment hold together."""

    data: bytes  # header and records, without space allocated ahead
    last_sequence: int  # of the run without gaps; first - 1 when there is none
    durable_sequence: int  # the highest that any copy's records promise
    beyond: int  # the highest sound record behind a gap; 0: none


def merge(copies: list[bytes], first_sequence: int, log_id: bytes, start: int = 0) -> MergedSegment:
    """Put the longest gapless run together, each record from any copy that holds it whole.

    `start`: make a segment that begins with this later entry.
    """
    records: dict[int, bytes] = {}
    durables: dict[int, int] = {}
    promised = 0
    distinct = list(dict.fromkeys(copy for copy in copies if not _is_foreign(copy, first_sequence, log_id)))
    for record in _all_records(distinct, first_sequence):
        promised = max(promised, record.durable_sequence)
        if record.payload is not None and record.sequence not in records:
            records[record.sequence] = record.payload
            durables[record.sequence] = record.durable_sequence
    sequence = start or first_sequence
    parts = [segment_header(sequence, log_id)]
    while sequence in records:
        parts.append(pack_record(sequence, durables[sequence], records[sequence]))
        sequence += 1
    beyond = max((number for number in records if number > sequence), default=0)
    return MergedSegment(b"".join(parts), sequence - 1, promised, beyond)
