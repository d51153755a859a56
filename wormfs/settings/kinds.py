"""Kinds of settings: how a YAML scalar, an environment variable or a flag becomes a value.

A kind says what it expects in words; `parse` raises ValueError or TypeError, whose text adds the why.
"""

import difflib
import ipaddress
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from wormfs.core.values.addresses import NODE_PORT, complete_address, split_address
from wormfs.core.values.amounts import parse_duration_s, parse_policy, parse_rate_bytes, parse_size_bytes
from wormfs.core.values.labels import parse_classed_policy, parse_label
from wormfs.core.values.lists import expand_braces, split_commas

LOG_LEVELS = ("debug", "info", "warning", "error")


@dataclass(frozen=True, slots=True)
class ValueKind:
    """One kind of value: `expected` completes the sentence "expected ...".

    `many` marks a list; from the environment and flags its items come comma-separated.
    """

    expected: str
    parse: Callable[[object], Any]
    many: bool = False
    is_secret: bool = False  # no message repeats the value

    def complaint(self, value: object, error: Exception) -> str:
        """One line for a value that `parse` refused with this error."""
        why = f" ({error})" if str(error) and not str(error).startswith("invalid literal") else ""
        if self.is_secret:
            return f"expected {self.expected}{why}"
        return f"expected {self.expected}, not {'nothing' if value is None else repr(value)}{why}"


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("" if value is None or isinstance(value, list | dict) else "put it in quotes")
    return value


def _full_text(value: object) -> str:
    text = _text(value)
    if not text.strip():
        raise ValueError
    return text


def _boolean(value: object) -> bool:
    if isinstance(value, bool):
        return value
    word = str(value).strip().lower()
    if word in {"true", "yes", "on", "1", "false", "no", "off", "0"}:
        return word in {"true", "yes", "on", "1"}
    raise ValueError


def _path(value: object) -> Path:
    text = _full_text(value)
    if "\0" in text:
        raise ValueError("a path holds no NUL")
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise ValueError("there is no such user") from None


def _folders(text: str) -> list[str]:
    """The folders of `/a, /b` or `/disk-{1..6}`. A folder that exists under the very name is only itself."""
    if not re.search(r"[*?\[$,;{}\s]", text) or os.path.lexists(text):  # its disk may hang
        return [text]
    if re.search(r"\*|\?$|\[\w+-\w+\]|\$[{A-Za-z_]", text):
        raise ValueError(
            "patterns and variables are not expanded: name each folder, or a range such as {1..6}"
        )
    folders = [
        each for part in re.split(r",(?![^{}]*\})(?:\s+|(?=[/~])|$)", text) for each in expand_braces(part)
    ]
    if any(re.search(r"[\s;]/", each) for each in folders):
        raise ValueError("put commas between the folders")
    return [each.strip() if len(folders) > 1 else each for each in folders if each.strip()] or [text]


def is_address(text: str) -> bool:
    """Whether `text` is `host:port` (an IPv6 host in brackets) or `unix:/absolute/path`."""
    if text.startswith("unix:"):
        return text[5:].startswith("/")
    try:
        split_address(text)
    except ValueError:
        return False
    return True


def is_loopback(address: str) -> bool:
    """Whether only this machine can reach `host:port`."""
    host = address.rpartition(":")[0].strip("[]")
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def address(port: int | None) -> ValueKind:
    """An address. A host alone gets `port`; with None the schema completes it from other settings."""
    expected = f"an address such as 10.0.0.1:{port or NODE_PORT}"
    if port == NODE_PORT:
        expected += " or unix:/run/wormfs/node.sock"
    return ValueKind(expected, lambda value: complete_address(value, port))


def _network(value: object) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        found = ipaddress.ip_interface(_text(value).strip())
    except ValueError:
        raise ValueError from None
    if found.ip != found.network.network_address:
        raise ValueError(f"write {found.ip} or {found.network}")
    if not found.network.prefixlen:
        raise ValueError("this is every address, so each client could name any other")
    return found.network


PROXY = ValueKind("an IP address or a network, such as 10.0.0.5 or 10.1.0.0/16", _network)
TEXT = ValueKind("text", _text)
FULL_TEXT = ValueKind("text that is not empty", _full_text)
SECRET = ValueKind("text", _text, is_secret=True)
BOOLEAN = ValueKind("true or false", _boolean)
PATH = ValueKind("a path", _path)
ADDRESS = address(NODE_PORT)
LABEL = ValueKind("a name such as rack-1", parse_label)
DISK_CLASS = ValueKind("a class of disks, such as ssd", parse_label)
CLASSED_POLICY = ValueKind("K+M or K+M@CLASS, such as 4+2@hdd", parse_classed_policy)
POLICY = ValueKind("K+M, such as 4+2", parse_policy)


def optional(kind: ValueKind) -> ValueKind:
    """The same kind, where empty text means none (an empty string)."""

    def parse(value: object) -> Any:
        return "" if value is None or value == "" else kind.parse(value)

    return ValueKind(f"{kind.expected}, or nothing", parse)


def integer(low: int, high: int) -> ValueKind:
    """A whole number from `low` to `high`."""

    def parse(value: object) -> int:
        if isinstance(value, bool) or not isinstance(value, int | str):
            raise TypeError
        number = int(value)
        if not low <= number <= high:
            raise ValueError
        return number

    return ValueKind(f"a whole number from {low} to {high}", parse)


def size(low: int, high: int, *, binary: bool = False) -> ValueKind:
    """Bytes from `low` to `high`, with a unit such as KiB, MiB, GB. `binary`: see parse_size_bytes."""

    def parse(value: object) -> int:
        number = parse_size_bytes(value, binary=binary)
        if not low <= number <= high:
            raise ValueError(f"out of range: {number} bytes")
        return number

    return ValueKind(f"a size such as 1MiB, from {low} to {high} bytes", parse)


def rate(high: int) -> ValueKind:
    """Bytes a second up to `high`, such as 100MB/s."""

    def parse(value: object) -> int:
        number = parse_rate_bytes(value)
        if number > high:
            raise ValueError(f"out of range: {number} bytes a second")
        return number

    return ValueKind(f"a rate such as 100MB/s, from 0 to {high} bytes a second", parse)


def duration(low_s: float, high_s: float) -> ValueKind:
    """Seconds from `low_s` to `high_s`, with a unit such as ms, s, m, h, d."""

    def parse(value: object) -> float:
        number = parse_duration_s(value)
        if not low_s <= number <= high_s:
            raise ValueError("out of range")
        return number

    return ValueKind(f"a duration such as 500ms, 6s or 5m, from {low_s:g} to {high_s:g} seconds", parse)


def choice(*words: str, aliases: Mapping[str, str] | None = None) -> ValueKind:
    """One of `words`, in any case. `aliases`: other spellings, each with its word."""
    known = {name.lower(): word for name, word in [*zip(words, words, strict=True), *(aliases or {}).items()]}

    def parse(value: object) -> str:
        text = value.strip().lower() if isinstance(value, str) else ""
        if text not in known:
            near = difflib.get_close_matches(text, known, n=1, cutoff=0.7)
            raise ValueError(f"did you mean {known[near[0]]}?" if near else "")
        return known[text]

    return ValueKind("one of " + ", ".join(words), parse)


def list_of(kind: ValueKind, split: Callable[[str], list[str]] = split_commas) -> ValueKind:
    """A list of `kind`. A single item may stand without its list. `split` finds several items in one text."""

    def parse(value: object) -> tuple[Any, ...]:
        given: Sequence[object] = value if isinstance(value, list | tuple) else [value]
        items: list[object] = []
        for each in given:
            parts = split(each) if isinstance(each, str) else []
            items += parts or [each]  # an empty text is a wrong item, not an empty list
        return tuple(kind.parse(item) for item in items)

    return ValueKind(f"a list of {kind.expected}", parse, many=True)


def _folder_class(value: object) -> tuple[Path, str]:
    folder, equals, name = _text(value).rpartition("=")
    if not equals or not _path(folder).is_absolute():
        raise ValueError
    return _path(folder), parse_label(name)


COLD_AGE = duration(1, 100 * 365 * 86400)
FOLDERS = list_of(PATH, _folders)
FOLDER_CLASSES = list_of(ValueKind("FOLDER=CLASS, such as /srv/wormfs/disk-1=ssd", _folder_class), _folders)
FOLDER_DRIVES = list_of(ValueKind("FOLDER=NAME, such as /srv/wormfs/disk-1=a", _folder_class), _folders)
LOG_LEVEL = choice(*LOG_LEVELS, aliases={"warn": "warning", "err": "error"})
