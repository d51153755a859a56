"""The bytes between `wormfs snapshot send` and `receive`.

After MAGIC come frames: the length of a StreamRecord (4 bytes, big endian), the record, and a checksum
(XXH3, 16 bytes) of the checksum before, the length and the record. So a frame that is changed, missing or out
of its place is found before the receiver uses it.
"""

import re
from collections.abc import Iterator
from typing import IO, BinaryIO

import xxhash
from google.protobuf.message import DecodeError, Message

from wormfs.core.errors import DataLossError, InvalidError
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamPlace, StreamRecord

MAGIC = b"WormFS snapshot stream 1\n"
RETENTION_MAGIC = b"WormFS snapshot stream 2\n"
"""Begins only streams with rules or locks. Release 0.4.0, which would drop these, refuses them."""
DATA_BYTES = 4 << 20
OWN_XATTR = b"trusted.wormfs.received"
"""Of the directory that receives: how far it is. No stream carries this attribute."""
_RECORD_MAX_BYTES = 64 << 20
_LENGTH_BYTES, _SUM_BYTES = 4, 16


def _checksum(before: bytes, length: bytes, record: bytes) -> bytes:
    total = xxhash.xxh3_128(before + length)
    total.update(record)
    return total.digest()


class StreamWriter:
    """Writes frames. Blocks; raises OSError."""

    def __init__(self, out: BinaryIO) -> None:
        self._out = out
        self._sum = b""

    def write(self, records: list[StreamRecord]) -> None:
        """Write records, and flush."""
        for record in records:
            packed = record.SerializeToString()
            length = len(packed).to_bytes(_LENGTH_BYTES)
            start = b"" if self._sum else RETENTION_MAGIC if record.head.has_retention else MAGIC
            self._sum = _checksum(self._sum, length, packed)
            self._out.writelines((start, length, packed, self._sum))
        self._out.flush()


class StreamReader:
    """Reads frames. Blocks."""

    def __init__(self, source: BinaryIO) -> None:
        self._source = source
        self._sum = b""
        self.read_bytes = 0

    def read(self) -> StreamRecord:
        """The next record. Raises DataLossError if the stream is damaged or ends, InvalidError, OSError."""
        if not self.read_bytes:
            if self._source.read(len(MAGIC)) not in (MAGIC, RETENTION_MAGIC):
                raise InvalidError("the input is no stream of `wormfs snapshot send`")
            self.read_bytes = len(MAGIC)
        damaged = DataLossError(f"the stream is damaged after byte {self.read_bytes}")
        length = self._take(_LENGTH_BYTES)
        if int.from_bytes(length) > _RECORD_MAX_BYTES:
            raise damaged
        packed = self._take(int.from_bytes(length))
        self._sum = _checksum(self._sum, length, packed)
        if self._take(_SUM_BYTES) != self._sum:
            raise damaged
        try:
            return StreamRecord.FromString(packed)
        except DecodeError as error:
            raise damaged from error

    def _take(self, length_bytes: int) -> bytes:
        taken = self._source.read(length_bytes)
        self.read_bytes += len(taken)
        if len(taken) < length_bytes:
            raise DataLossError(f"the stream ends too early, after byte {self.read_bytes}")
        return taken


def spool_message(spool: IO[bytes], message: Message) -> None:
    """Append a message to a temporary file."""
    packed = message.SerializeToString()
    spool.write(len(packed).to_bytes(_LENGTH_BYTES) + packed)


def spooled(spool: IO[bytes]) -> Iterator[bytes]:
    """All messages of such a file."""
    spool.seek(0)
    while length := spool.read(_LENGTH_BYTES):
        yield spool.read(int.from_bytes(length))


def order_of(place: StreamPlace) -> tuple[int, int]:
    """A place, for comparisons."""
    return place.change, place.offset_bytes


def path_of_record(record: StreamRecord) -> bytes:
    """The path that a record changes; empty for the top, and for records without one."""
    return record.begin.change.path or record.content.path or record.finish.path or record.xattr.path


def token_of(since: int, snapshot: int, place: StreamPlace) -> str:
    """What `send --resume` takes: the times of both snapshots, and a place."""
    return f"{since}-{snapshot}-{place.change}-{place.offset_bytes}"


def place_in(token: str, since: int, snapshot: int) -> StreamPlace:
    """The place in a token. Raises InvalidError unless the token is for these snapshots."""
    found = re.fullmatch(rf"{since}-{snapshot}-([0-9]{{1,18}})-([0-9]{{1,18}})", token)
    if found is None:
        raise InvalidError(
            f"{token!r} is no token for these snapshots: `snapshot receive --token` prints one"
        )
    return StreamPlace(change=int(found[1]), offset_bytes=int(found[2]))
