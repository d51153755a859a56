"""The type of a method, and the number that names it in a stream frame."""

import zlib
from dataclasses import dataclass, field
from typing import TypeVar

from google.protobuf.message import Message

Request = TypeVar("Request", bound=Message)
Reply = TypeVar("Reply", bound=Message)


def number_of(name: str) -> int:
    """The 32 bits that stand for a method's or a pushed message's full name in a stream frame."""
    return zlib.crc32(name.encode())


@dataclass(frozen=True, slots=True, eq=False)
class Method[Request: Message, Reply: Message]:
    """One method: `name` is `service/method` as in a gRPC path, without the first slash."""

    name: str
    request: type[Request]
    reply: type[Reply]
    client_streaming: bool = False
    server_streaming: bool = False
    number: int = field(init=False)  # names the method in a stream frame: CRC32 of `name`
    short_name: str = field(init=False)  # for people: `Cluster/GetStatus`

    def __post_init__(self) -> None:
        object.__setattr__(self, "number", number_of(self.name))
        object.__setattr__(self, "short_name", self.name.removeprefix("wormfs.v1."))
