"""The stream protocol's frames: packing and parsing of headers. No I/O.

A frame is a header of 32 bytes, then the protobuf message, then the raw data::

    offset size  field (big endian)
         0    2  magic "WF"
         2    1  version, 1
         3    1  kind, see FrameKind
         4    4  method: Method.number of a request, number of the message of a push; of a reply or an
                 error 1 (HELD_BACK) when its handler waited, else 0
         8    8  request id: chosen by the client, counts up; 0 for a push
        16    4  timeout of a request in milliseconds; of a reply or an error the microseconds in the
                 handler, 0 from older programs
        20    4  length of the message
        24    4  length of the raw data
        28    4  CRC32 of bytes 0 to 27

The message is the request, the reply, an ErrorReply or the pushed message. The header's CRC detects a peer
with another protocol, and a stream that is out of step. The bytes of chunks have their own checksums, and the
transport protects the rest.
"""

import struct
import zlib
from enum import IntEnum
from typing import NamedTuple, TypeAlias

from wormfs.core.errors import ProtocolError

Buffer: TypeAlias = bytes | bytearray | memoryview

MAGIC = b"WF"
VERSION = 1
HEADER_BYTES = 32
MESSAGE_MAX_BYTES = 48 << 20
DATA_MAX_BYTES = 36 << 20
TIMEOUT_MAX_MS = (1 << 32) - 1

_FIELDS = struct.Struct("!2sBBIQIII")
_HEADER = struct.Struct("!2sBBIQIIII")
_CRC = struct.Struct("!I")
_CHECKED_BYTES = _FIELDS.size


class FrameKind(IntEnum):
    """What a frame is."""

    REQUEST = 1  # client to server
    REPLY = 2  # server to client
    ERROR = 3  # server to client, instead of a reply
    PUSH = 4  # server to client, unasked
    CANCEL = 5  # client to server: nobody waits for this request any more
    NOTICE = 6  # client to server: a request without a reply, served before all later frames


KIND_REQUEST = int(FrameKind.REQUEST)
KIND_REPLY = int(FrameKind.REPLY)
KIND_ERROR = int(FrameKind.ERROR)
KIND_PUSH = int(FrameKind.PUSH)
KIND_CANCEL = int(FrameKind.CANCEL)
KIND_NOTICE = int(FrameKind.NOTICE)
HELD_BACK = 1
"""The reply may be older than pushes that arrive before it."""
_WITH_DATA = (KIND_REQUEST, KIND_REPLY)


class FrameHeader(NamedTuple):
    """A checked header. `kind` is a FrameKind's number (a plain int: this is made for every frame)."""

    kind: int
    method: int
    request_id: int
    timeout_ms: int
    message_bytes: int
    data_bytes: int


def timeout_ms_of(timeout_s: float) -> int:
    """A request's time limit, as its header has it."""
    return min(int(timeout_s * 1000) + 1, TIMEOUT_MAX_MS)


def pack_frame(
    kind: int, method: int, request_id: int, timeout_ms: int, message: bytes, data_bytes: int
) -> bytes:
    """Header and message of a frame; `data_bytes` of raw data must follow on the wire.

    Raises ProtocolError for lengths past the limits.
    """
    if len(message) > MESSAGE_MAX_BYTES or data_bytes > DATA_MAX_BYTES:
        raise ProtocolError(f"a message of {len(message)} bytes with {data_bytes} bytes of data is too large")
    head = _FIELDS.pack(MAGIC, VERSION, kind, method, request_id, timeout_ms, len(message), data_bytes)
    return b"%b%b%b" % (head, _CRC.pack(zlib.crc32(head)), message)


def parse_header(buffer: Buffer, offset: int) -> FrameHeader:
    """The header at `offset`, HEADER_BYTES of which must be there.

    Raises ProtocolError for anything that pack_frame would not have made.
    """
    magic, version, kind, method, request_id, timeout_ms, message_bytes, data_bytes, crc = (
        _HEADER.unpack_from(buffer, offset)
    )
    if zlib.crc32(buffer[offset : offset + _CHECKED_BYTES]) != crc or magic != MAGIC:
        raise ProtocolError("this is no WormFS frame")
    if version != VERSION:
        raise ProtocolError(f"the peer speaks stream protocol version {version}, not {VERSION}")
    if not KIND_REQUEST <= kind <= KIND_NOTICE:
        raise ProtocolError(f"a frame of unknown kind {kind}")
    if message_bytes > MESSAGE_MAX_BYTES or data_bytes > DATA_MAX_BYTES:
        raise ProtocolError(f"a frame of {message_bytes} + {data_bytes} bytes is too large")
    if data_bytes and kind not in _WITH_DATA:
        raise ProtocolError(f"a frame of kind {FrameKind(kind).name} with raw data")
    return tuple.__new__(FrameHeader, (kind, method, request_id, timeout_ms, message_bytes, data_bytes))
