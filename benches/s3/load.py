"""The rows of the bench, and the requests that measure them. Every byte and key that is read is verified."""

import itertools
import os
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPException
from io import BufferedIOBase

from benches.programs import BenchError
from benches.s3.client import Access, Client

BUCKET = "bench"
OPERATIONS = ("PUT", "GET", "LIST")
_MIB = 1 << 20
_READ_BYTES = 256 << 10
_FILL_CLIENTS = 4


@dataclass(frozen=True, slots=True)
class Size:
    """A size of objects. Each prefix has `per_prefix` of them, so every system lists the same keys."""

    name: str
    length: int
    per_prefix: int

    def key(self, number: int) -> str:
        return f"{self.name}/{number // self.per_prefix}/{number:08d}"


SIZES = (Size("4KiB", 4096, 1000), Size("1MiB", _MIB, 100), Size("256MiB", 256 * _MIB, 4))


@dataclass(frozen=True, slots=True)
class Case:
    """What one row measures."""

    operation: str
    size: Size
    clients: int

    @property
    def name(self) -> str:
        return f"{self.operation} {self.size.name}, {self.clients} client{'s' if self.clients > 1 else ''}"

    @property
    def is_large(self) -> bool:
        """Whether throughput decides the row, and not the cost of a request."""
        return self.operation != "LIST" and self.size.length >= _MIB

    @property
    def unit(self) -> str:
        if self.operation == "LIST":
            return "keys/s"
        return "MiB/s" if self.is_large else "op/s"

    @property
    def units_per_request(self) -> float:
        return {"keys/s": self.size.per_prefix, "MiB/s": self.size.length / _MIB, "op/s": 1}[self.unit]


class Contents:
    """The bytes of numbered objects: random data, shifted by the number, because Garage deduplicates."""

    def __init__(self, length: int) -> None:
        self._length = length
        self._random = os.urandom(length + _MIB)

    def of(self, number: int) -> memoryview:
        return memoryview(self._random)[number % _MIB :][: self._length]

    def matches(self, number: int, stream: BufferedIOBase) -> bool:
        """Whether the stream has exactly this object's bytes."""
        buffer, done = memoryview(bytearray(min(self._length, _READ_BYTES))), 0
        while count := stream.readinto(buffer):
            if not self._random.startswith(buffer[:count], number % _MIB + done):  # compares without a copy
                return False
            done += count
        return done == self._length


class Load:
    """The objects of one size on one system. Every PUT makes a new one, and GETs read them in turn."""

    def __init__(self, access: Access, size: Size) -> None:
        self._access = access
        self._size = size
        self._contents = Contents(size.length)
        self._first_keys = [size.key(number).encode() for number in range(size.per_prefix)]
        self._stored = 0

    def rate(self, case: Case, seconds: float) -> float:
        """Start requests for `seconds`, wait for them all, and return the rate. Raises BenchError."""
        if case.operation != "PUT":
            missing = iter(range(self._stored, self._size.per_prefix))
            self._stored += self._run(self._put, missing, _FILL_CLIENTS, float("inf"))
        os.sync()  # the row must not pay for what an earlier one left unwritten
        request = {"PUT": self._put, "GET": self._get, "LIST": self._list}[case.operation]
        began_s = time.monotonic()
        count = self._run(request, itertools.count(self._stored), case.clients, began_s + seconds)
        took_s = time.monotonic() - began_s
        if case.operation == "PUT":
            self._stored += count
            self._run(self._get, iter([self._stored - 1]), 1, 0)  # a run may have no GET rows
        return count * case.units_per_request / took_s

    def _run(
        self, request: Callable[[Client, int], None], numbers: Iterator[int], clients: int, until_s: float
    ) -> int:
        def work(_: int) -> int:
            count = 0
            with closing(Client(self._access)) as client:
                for number in numbers:
                    request(client, number)
                    count += 1
                    if time.monotonic() >= until_s:
                        break
            return count

        try:
            with ThreadPoolExecutor(clients) as pool:
                return sum(pool.map(work, range(clients)))
        except (OSError, HTTPException) as error:
            raise BenchError(f"a response was cut short: {error!r}") from error

    def _put(self, client: Client, number: int) -> None:
        client.request("PUT", f"/{BUCKET}/{self._size.key(number)}", self._contents.of(number)).read()

    def _get(self, client: Client, number: int) -> None:
        number %= self._stored
        target = f"/{BUCKET}/{self._size.key(number)}"
        if not self._contents.matches(number, client.request("GET", target)):
            raise BenchError(f"GET {target}: not the bytes that were written")

    def _list(self, client: Client, _: int) -> None:
        target = f"/{BUCKET}?list-type=2&prefix={self._size.name}%2F0%2F"
        if re.findall(rb"<Key>([^<]*)", client.request("GET", target).read()) != self._first_keys:
            raise BenchError(f"GET {target}: not the keys that were written")
