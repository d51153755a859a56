"""Converts messages to and from the values of JSON.

JSON keeps the proto field names. Numbers are numbers, also those of 64 bits. Enum values are their names in
lower case, without the prefix. Names of files are text; bytes that are not UTF-8 use surrogateescape, so
os.fsencode gives them back.
"""

import os
from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message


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


def from_plain[M: Message](kind: type[M], plain: Mapping[str, Any]) -> M:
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
