"""The header `Range` (RFC 9110, section 14)."""

from starlette.exceptions import HTTPException

from wormfs.core.values.ranges import parse_range


def wanted_range(header: str, size_bytes: int) -> range | None:
    """As `parse_range`. Raises HTTPException (416) for a range that has no byte of the file."""
    wanted = parse_range(header, size_bytes)
    if wanted is not None and not wanted:
        raise HTTPException(
            416, f"the file has {size_bytes} bytes", {"Content-Range": f"bytes */{size_bytes}"}
        )
    return wanted
