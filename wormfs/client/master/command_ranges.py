"""Serializes a delegated command with the bytes of a file, and copies these only once.

protobuf would copy them into its message, and twice more to serialize that. A parser merges all occurrences
of a field that holds one message, so the ranges can follow a command that was serialized without them.
"""

from collections.abc import Sequence
from typing import NamedTuple

from wormfs.rpc.v1.metadata_pb2 import CommitWriteRequest, OwnCommand, TellOwnRequest
from wormfs.rpc.v1.types_pb2 import Extent

_LENGTH_DELIMITED = 2


class SplitRange(NamedTuple):
    """An inline range: its message without the data, and the data."""

    extent: Extent
    data: bytes


def split_off_data(extent: Extent) -> SplitRange:
    """Takes the data out of the message."""
    data = extent.data
    extent.ClearField("data")
    return SplitRange(extent, data)


def serialized_with(request: TellOwnRequest, ranges: Sequence[SplitRange]) -> bytes:
    """A request with one command, as if its `commit_write` had these ranges."""
    if not ranges:
        return request.SerializeToString()
    extents: list[bytes] = []
    for extent, data in ranges:
        whole = [extent.SerializeToString(), *_field(Extent.DATA_FIELD_NUMBER, [data])]
        extents += _field(CommitWriteRequest.EXTENTS_FIELD_NUMBER, whole)
    (command,) = request.commands
    parts = [command.SerializeToString(), *_field(OwnCommand.COMMIT_WRITE_FIELD_NUMBER, extents)]
    head = TellOwnRequest(session_id=request.session_id, acknowledged=request.acknowledged)
    return b"".join([head.SerializeToString(), *_field(TellOwnRequest.COMMANDS_FIELD_NUMBER, parts)])


def _field(number: int, parts: list[bytes]) -> list[bytes]:
    return [_varint(number << 3 | _LENGTH_DELIMITED) + _varint(sum(map(len, parts))), *parts]


def _varint(value: int) -> bytes:
    low = []
    while value > 127:
        low.append(value & 127 | 128)
        value >>= 7
    return bytes([*low, value])
