"""Messages as JSON, and sizes and tables for people.

JSON keeps the proto field names; numbers are numbers (64-bit ones too), enum values their names in
small letters without the prefix, and names of files text, in which a byte that is no UTF-8 stands
as Python's surrogateescape does it (os.fsencode gives the bytes back).
"""

import json
import os
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, TypeVar

from google.protobuf.message import Message

from wormfs.core.escaping import escaped
from wormfs.core.times import unpack_time

_M = TypeVar("_M", bound=Message)


def to_plain(message: Message) -> dict[str, Any]:
    """Every field of a message as JSON knows it, unset ones with their default."""
    plain: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.is_repeated:
            plain[field.name] = [_plain_value(field, item) for item in value]
        else:
            plain[field.name] = _plain_value(field, value)
    return plain


def _plain_value(field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return to_plain(value)
    if field.enum_type is not None:
        return enum_name(field.enum_type, value)
    return os.fsdecode(value) if isinstance(value, bytes) else value


def from_plain(kind: type[_M], plain: Mapping[str, Any]) -> _M:
    """The reverse of `to_plain`, for messages without bytes. Numbers of 64 bits may be strings.

    Leaves out the fields and enum values that only a newer program knows.
    """
    return kind(**_fields(kind.DESCRIPTOR, plain))


def _fields(message: Any, plain: Mapping[str, Any]) -> dict[str, Any]:
    given = [field for field in message.fields if plain.get(field.name) is not None]
    return {field.name: _field_value(field, plain[field.name]) for field in given}


def _field_value(field: Any, value: Any) -> Any:
    if isinstance(value, list):
        return [_field_value(field, each) for each in value]
    if field.message_type is not None:
        return _fields(field.message_type, value)
    if (enum := field.enum_type) is not None:
        return next((number for number in enum.values_by_number if enum_name(enum, number) == value), 0)
    return int(value) if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64) else value


def enum_name(enum: Any, number: int) -> str:
    """`DISK_STATE_ONLINE` of enum DiskState is `online`."""
    # Descriptors have two unrelated classes, one of them private: so `Any`.
    known = enum.values_by_number.get(number)
    if known is None:
        return str(number)
    zero: str = enum.values_by_number[0].name
    name: str = known.name
    return name.removeprefix(zero.removesuffix("UNSPECIFIED")).lower()


def print_json(plain: object) -> None:
    """One JSON document on standard output."""
    json.dump(plain, sys.stdout, indent=2, ensure_ascii=True)
    sys.stdout.write("\n")


def time_text(ns: int) -> str:
    """Format a packed time (core.times) in this machine's time zone."""
    seconds = unpack_time(ns) // 10**9
    try:
        return datetime.fromtimestamp(seconds, UTC).astimezone().strftime("%Y-%m-%d %H:%M:%S")
    except (ValueError, OverflowError):  # Python supports the years 1 to 9999 only
        return f"year {1970 + seconds // 31_556_952}"


def printable(name: bytes) -> str:
    """A file's name for a terminal: control characters and bytes that are no UTF-8 are escaped."""
    return escaped(os.fsdecode(name))


def table(header: list[str], rows: list[list[str]], *, right: frozenset[int] = frozenset()) -> str:
    """Columns padded to their widest cell; the columns of `right` end flush right. Cells are escaped."""
    lines = [[escaped(cell) for cell in line] for line in (header, *rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(header))]
    return "\n".join(
        "  ".join(
            cell.rjust(width) if column in right else cell.ljust(width)
            for column, (cell, width) in enumerate(zip(line, widths, strict=True))
        ).rstrip()
        for line in lines
    )
