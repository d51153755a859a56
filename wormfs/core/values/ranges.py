"""The HTTP header `Range` (RFC 9110, section 14)."""

import re

_ONE_RANGE = re.compile(r"bytes=([0-9]{0,20})-([0-9]{0,20})")


def parse_range(header: str, size_bytes: int) -> range | None:
    """The bytes that the header asks for. None: the whole file, also for several ranges or a malformed one.

    The range is empty if it has no byte of the file.
    """
    found = _ONE_RANGE.fullmatch(header.strip())
    first, last = found.groups() if found else ("", "")
    if not (first or last) or (first and last and int(last) < int(first)):
        return None
    if first:
        return range(int(first), min(int(last) + 1, size_bytes) if last else size_bytes)
    return range(max(0, size_bytes - int(last)), size_bytes)
