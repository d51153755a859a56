"""Lets fields of requests take what people type (core/values), beside plain numbers."""

import time
from collections.abc import Callable
from datetime import UTC
from functools import partial
from typing import Annotated

from pydantic import BeforeValidator, Field, WithJsonSchema
from pydantic_core import PydanticCustomError

from wormfs.core.values.amounts import parse_duration_s, parse_size_bytes
from wormfs.core.values.dates import parse_time_ns
from wormfs.core.values.labels import parse_classed_policy

NUMBER_OR_TEXT = WithJsonSchema({"type": ["integer", "string"], "minimum": 0})
PolicyText = Annotated[str, Field(examples=["4+2"])]


def _refusal(expected: str, error: ValueError) -> PydanticCustomError:
    why = f" ({error})" if str(error) else ""
    return PydanticCustomError("typed_value", "expected {what}", {"what": expected + why})


def _reading(expected: str, parse: Callable[[str], float]) -> BeforeValidator:
    def read(value: object) -> object:
        if not isinstance(value, str) or value.isdecimal():  # a number has the unit of the field's name
            return value
        try:
            return int(parse(value))
        except ValueError as error:
            raise _refusal(expected, error) from None

    return BeforeValidator(read)


def policy_fields(value: object) -> object:
    """The fields of a policy that is given as a text."""
    if not isinstance(value, str):
        return value
    try:
        k, m, name = parse_classed_policy(value)
    except ValueError as error:
        raise _refusal("K+M, such as 4+2, or K+M@CLASS", error) from None
    return {"k": k, "m": m, "disk_class": name}


AS_SIZE = _reading("bytes, or a size such as 2TiB", parse_size_bytes)
AS_CHUNK_SIZE = _reading("bytes, or a size such as 1MiB", partial(parse_size_bytes, binary=True))
AS_SECONDS = _reading("seconds, or a duration such as 30d", parse_duration_s)
AS_TIME = _reading(
    "nanoseconds since 1970, or a time such as 2h or 2026-01-31T12:00Z",
    lambda text: parse_time_ns(text, time.time_ns(), UTC),
)
