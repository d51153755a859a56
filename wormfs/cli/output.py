"""Prints JSON for programs, and times, names and tables for people."""

import json
import os
import sys
from datetime import UTC, datetime

from wormfs.core.times import unpack_time
from wormfs.core.wording import escaped


def print_json(plain: object) -> None:
    """One JSON document on standard output."""
    json.dump(plain, sys.stdout, indent=2, ensure_ascii=True)
    sys.stdout.write("\n")


def time_text(ns: int) -> str:
    """Format a packed time (core.times) in this machine's time zone."""
    seconds = unpack_time(ns) // 10**9
    try:
        return datetime.fromtimestamp(seconds, UTC).astimezone().strftime("%Y-%m-%d %H:%M:%S")
    except ValueError, OverflowError:  # Python supports the years 1 to 9999 only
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
