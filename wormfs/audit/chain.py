"""The format of the audit trail: JSON lines, each with the hash of the line before.

    {"number":7,"time":"2026-01-31T12:00:00.000000Z",...,"previous":"<SHA-256 of line 6 in hexadecimal>"}

Whoever changes, removes or inserts a line must change every line after it. Pure functions of bytes.
"""

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any, NamedTuple

from wormfs.audit.records import AuditRecord, shortened

FIRST_PREVIOUS = "0" * 64
"""What the first line of a trail has as hash of the line before."""

REMOVED_THROUGH = "removed_through"
"""Field of the record that is written before old ones are removed: the number of the last of those."""


class ChainEnd(NamedTuple):
    """The last line of a chain: its number and its hash."""

    number: int
    digest: str


START = ChainEnd(0, FIRST_PREVIOUS)


def record_time_text(time_ns: int) -> str:
    """A time in UTC with microseconds, such as 2026-01-31T12:00:00.000000Z."""
    seconds, rest_ns = divmod(time_ns, 10**9)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest_ns // 1000:06d}Z"


def next_line(last: ChainEnd, node: str, record: AuditRecord) -> tuple[bytes, ChainEnd]:
    """The line of a record, with its newline, and the end of the chain behind it."""
    fields: dict[str, Any] = {
        "number": last.number + 1,
        "time": record_time_text(record.time_ns),
        "node": node,
        "kind": record.kind.value,
        "who": shortened(record.who),
        "what": shortened(record.what),
    }
    if record.address:
        fields["from"] = record.address
    if record.result:
        fields["result"] = shortened(record.result)
    if record.times > 1:
        fields["times"] = record.times
    fields.update(record.details)
    fields["previous"] = last.digest
    line = json.dumps(fields, separators=(",", ":")).encode()
    return line + b"\n", end_of(last.number + 1, line)


def end_of(number: int, line: bytes) -> ChainEnd:
    """The end of a chain whose last line is this one, without its newline."""
    return ChainEnd(number, sha256(line).hexdigest())


def read_line(line: bytes) -> dict[str, Any] | None:
    """The fields of a line; None for bytes that are none."""
    try:
        fields = json.loads(line)
        sound = (
            isinstance(fields, dict) and isinstance(fields["number"], int) and len(fields["previous"]) == 64
        )
    except ValueError, KeyError, TypeError:
        return None
    return fields if sound else None


class TrailCheck(NamedTuple):
    """What a check of a trail found."""

    line_count: int
    """Of the lines that are kept."""
    last: ChainEnd
    """The newest sound line. Whoever knows its hash notices when all lines are made anew."""
    problems: list[str]
    """A line each; none if no line was changed, removed or inserted."""


def check(lines: Iterable[bytes]) -> TrailCheck:
    """Check a trail. `lines`: all that are kept, the oldest first, without newlines."""
    problems = []
    last = START
    is_sound = False  # the line before
    count = first = removed = 0
    for line in lines:
        count += 1
        fields = read_line(line)
        if fields is None:
            problems.append(f"line {count} is no audit record (the last one before it is {last.number})")
            is_sound = False
            continue
        number = fields["number"]
        first = first or number
        if is_sound and number != last.number + 1:
            problems.append(
                f"record {last.number} is followed by {number}: some are missing or were inserted"
            )
        elif is_sound and fields["previous"] != last.digest:
            problems.append(f"record {last.number} was changed: record {number} has another hash of it")
        last, is_sound = end_of(number, line), True
        removed = max(removed, fields.get(REMOVED_THROUGH, 0))
    if first > removed + 1:
        problems.append(
            f"the first record is {first}, but only those up to {removed} were removed for their age"
        )
    return TrailCheck(count, last, problems)
