"""The values of the log's keys in etcd. They carry a checksum, because etcd's database has none.

A value is a LogBatch whose field `checksum` comes first, and covers all bytes behind it. Releases before
0.6.0 skip that field, and their own values begin with `first_sequence`.
"""

from collections.abc import Sequence
from contextlib import suppress

from google.protobuf.message import DecodeError
from xxhash import xxh3_64_digest

from wormfs.core.errors import DataLossError
from wormfs.metadata.log.port import LogRecord
from wormfs.rpc.v1.replication_pb2 import LogBatch

_UNCHECKED_TAG = b"\x08"


class DamagedBatchError(DataLossError):
    """A value in etcd is not what the master has put there."""


def _checksum_field(rest: bytes) -> bytes:
    return LogBatch(checksum=xxh3_64_digest(rest)).SerializeToString()


_FIELD_BYTES = len(_checksum_field(b""))


def pack_batch(records: Sequence[LogRecord]) -> bytes:
    """The value for these consecutive entries."""
    entries = [record.payload for record in records]
    rest = LogBatch(first_sequence=records[0].sequence, entries=entries).SerializeToString()
    return _checksum_field(rest) + rest


def read_batch(value: bytes) -> LogBatch:
    """Raises DamagedBatchError."""
    if value.startswith((_UNCHECKED_TAG, _checksum_field(value[_FIELD_BYTES:]))):
        with suppress(DecodeError):
            return LogBatch.FromString(value)
    raise DamagedBatchError("a batch of the metadata log in etcd does not match its checksum")
