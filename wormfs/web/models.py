"""Typed JSON models, made from the protobuf messages of admin operations: each field is described once.

64-bit numbers are decimal strings, because JavaScript rounds numbers above 2^53; requests may use numbers,
too. Enum values are small letters without their prefix. Names of files are text: see `name_text`.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Annotated, Any, Literal

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    PlainSerializer,
    WithJsonSchema,
    create_model,
)

from wormfs.core.limits import NUMBER_MAX
from wormfs.core.wording import name_bytes, name_text
from wormfs.rpc.plain import enum_name
from wormfs.rpc.v1.comments import COMMENTS
from wormfs.web.typed_values import (
    AS_CHUNK_SIZE,
    AS_SECONDS,
    AS_SIZE,
    AS_TIME,
    NUMBER_OR_TEXT,
    PolicyText,
    policy_fields,
)

Int64 = Annotated[int, PlainSerializer(str), WithJsonSchema({"type": "string", "pattern": "^-?[0-9]+$"})]
"""In replies."""
Count = Annotated[
    int,
    Field(ge=0, le=NUMBER_MAX),
    WithJsonSchema({"type": ["integer", "string"], "minimum": 0, "pattern": "^[0-9]{1,19}$"}),
]
"""A 64-bit number in requests."""
_Amount = Annotated[int, Field(ge=0, le=NUMBER_MAX)]
Size = Annotated[_Amount, AS_SIZE, NUMBER_OR_TEXT]
"""In requests: bytes, or a text such as `2TiB`."""
Seconds = Annotated[_Amount, AS_SECONDS, NUMBER_OR_TEXT]
"""In requests: seconds, or a text such as `30 days`."""
TimeNs = Annotated[_Amount, AS_TIME, NUMBER_OR_TEXT]
"""In requests: nanoseconds since 1970 UTC, or a text such as `2h` or `2026-01-31`."""
Text = Annotated[str, Field(max_length=4096)]
"""In requests. pydantic refuses lone surrogates in a text with a limit; protobuf could not carry them."""

_WIDE = (FieldDescriptor.CPPTYPE_INT64, FieldDescriptor.CPPTYPE_UINT64)
_SIMPLE: dict[int, Any] = {
    FieldDescriptor.CPPTYPE_BOOL: bool,
    FieldDescriptor.CPPTYPE_DOUBLE: float,
    FieldDescriptor.CPPTYPE_FLOAT: float,
    FieldDescriptor.CPPTYPE_INT32: int,
    FieldDescriptor.CPPTYPE_UINT32: Annotated[int, Field(ge=0, lt=1 << 32)],
}
_TYPED: dict[str, Any] = {
    "chunk_size_bytes": Annotated[int, Field(ge=0, lt=1 << 32), AS_CHUNK_SIZE, NUMBER_OR_TEXT],
    "bytes_max": Size,
    "valid_s": Seconds,
    "period_s": Seconds,
    "quiet_s": Seconds,
    "keep_s": Seconds,
    "after_s": Annotated[int, Field(ge=0, lt=1 << 32), AS_SECONDS, NUMBER_OR_TEXT],
    "until_ns": TimeNs,
}
"""Fields of requests that also take the forms of docs/reference/values.md."""
_HIDDEN = frozenset({"password_hash", "secret_hash", "marks", "capability", "seal"})


class Input(BaseModel):
    """The base of all request bodies. A misspelled field is an error."""

    model_config = ConfigDict(extra="forbid")


# Descriptors have two unrelated classes, one of them private: so `Any`.


@cache
def reply_model(message: Any) -> type[BaseModel]:
    """The model of what `to_json` makes of messages with this descriptor."""
    fields: dict[str, Any] = {
        field.name: (_type(field, asked=False), Field(description=comment_of(field)))
        for field in _shown(message)
    }
    return create_model(message.name, __doc__=COMMENTS.get(message.name), **fields)


@cache
def request_model(
    message: Any, without: frozenset[str] = frozenset(), required: frozenset[str] = frozenset()
) -> type[Input]:
    """The model of a request body. Fields that are left out or null keep protobuf's default."""
    fields: dict[str, Any] = {
        field.name: (request_type(field), Field(description=comment_of(field)))
        if field.name in required
        else (request_type(field) | None, Field(None, description=comment_of(field)))
        for field in _shown(message)
        if field.name not in without
    }
    name = f"{message.name.removesuffix('Request')}Input"
    return create_model(name, __base__=Input, __doc__=COMMENTS.get(message.name), **fields)


def request_type(field: Any) -> Any:
    """The type of a field in requests."""
    return _type(field, asked=True)


def comment_of(field: Any) -> str | None:
    """What the .proto file says about a field."""
    return COMMENTS.get(f"{field.containing_type.name}.{field.name}")


def _shown(message: Any) -> Iterable[Any]:
    return (field for field in message.fields if field.name not in _HIDDEN)


def _type(field: Any, *, asked: bool) -> Any:
    kind: Any
    if asked and field.name in _TYPED:
        kind = _TYPED[field.name]
    elif asked and field.message_type is not None and field.message_type.name == "Policy":
        model = request_model(field.message_type)
        kind = Annotated[model, BeforeValidator(policy_fields, json_schema_input_type=model | PolicyText)]
    elif field.message_type is not None:
        kind = request_model(field.message_type) if asked else reply_model(field.message_type)
    elif field.enum_type is not None:
        # No request has the value 0, but that of a codec: it means the fastest one.
        first = int(asked and field.enum_type.name != "Codec")
        kind = Literal[tuple(_numbers(field.enum_type))[first:]]
    elif field.cpp_type in _WIDE:
        kind = Count if asked else Int64
    else:
        kind = _SIMPLE.get(field.cpp_type, Text if asked else str)
    if field.is_repeated:
        return list[kind]
    return kind | None if field.has_presence and not asked else kind


def _numbers(enum: Any) -> dict[str, int]:
    return {enum_name(enum, value.number): value.number for value in enum.values}


def to_json(message: Message) -> dict[str, Any]:
    """All fields of a message. An absent message or optional field is None."""
    found: dict[str, Any] = {}
    for field in _shown(message.DESCRIPTOR):
        value = getattr(message, field.name)
        if field.is_repeated:
            found[field.name] = [_json_value(field, each) for each in value]
        elif field.has_presence and not message.HasField(field.name):
            found[field.name] = None
        else:
            found[field.name] = _json_value(field, value)
    return found


def _json_value(field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return to_json(value)
    if field.enum_type is not None:
        return enum_name(field.enum_type, value)
    if field.cpp_type in _WIDE:
        return str(value)
    return name_text(value) if isinstance(value, bytes) else value


def to_message[M: Message](kind: type[M], values: Mapping[str, Any]) -> M:
    """A message from the values of its request model."""
    return kind(**_fields(kind.DESCRIPTOR, values))


def _fields(message: Any, values: Mapping[str, Any]) -> dict[str, Any]:
    given = [(message.fields_by_name[name], value) for name, value in values.items() if value is not None]
    return {field.name: _field_value(field, value) for field, value in given}


def _field_value(field: Any, value: Any) -> Any:
    if isinstance(value, list):
        return [_field_value(field, each) for each in value]
    if field.message_type is not None:
        return _fields(field.message_type, dict(value))
    if field.enum_type is not None:
        return _numbers(field.enum_type)[value]
    return name_bytes(value) if field.type == FieldDescriptor.TYPE_BYTES else value
