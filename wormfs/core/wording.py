"""Formats counts, sizes, times and errors for people, and makes users' text safe to print on a terminal."""

import math
import re
from collections.abc import Callable, Sequence

_MARK = "\ufffd"
_ESCAPES = {number: f"\\x{number:02x}" for number in [*range(0x20), *range(0x7F, 0x100)]}


def counted(count: int, thing: str, plural: str = "") -> str:
    """Such as `1 disk` or `12,000 disks`. `plural`: for words whose plural is not formed with an s."""
    return f"{count:,} {thing if count == 1 else plural or thing + 's'}"


def human_bytes(size_bytes: int) -> str:
    """Such as `1.5 GiB`."""
    size = float(size_bytes)
    for unit in ("B", "KiB", "MiB", "GiB", "TiB", "PiB"):
        if size < 1024 or unit == "PiB":
            break
        size /= 1024
    return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"


def human_time(time_s: float, rounded: Callable[[float], int] = math.ceil) -> str:
    """Such as `40 s`, `4 min` or `3 h`. By default rounded up, because it says how long to wait."""
    for unit, length_s in (("s", 1), ("min", 60), ("h", 3600), ("days", 86400)):
        count = max(1, rounded(time_s / length_s))
        if count < {"s": 100, "min": 100, "h": 48}.get(unit, 1 << 62):
            break
    return f"{count} {unit}"


def period_text(period_s: int) -> str:
    """An exact duration, as `--for` takes it: `2555d`, or `1h30m`."""
    parts = []
    for unit, length_s in (("d", 86400), ("h", 3600), ("m", 60), ("s", 1)):
        count, period_s = divmod(period_s, length_s)
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts)


def human_latency(time_s: float) -> str:
    """Such as `85 us`, `1.2 ms` or `30 s`."""
    value = time_s * 1e6
    for unit in ("us", "ms", "s"):
        if value < 999.5 or unit == "s":
            break
        value /= 1000
    return f"{value:.{1 if value < 9.95 else 0}f} {unit}"


def printable(text: str, length_max: int) -> str:
    """An unauthenticated client's text: short, and safe for logs and terminals."""
    text = text[:length_max]
    return text if text.isprintable() else "".join(each if each.isprintable() else "?" for each in text)


def plain_reason(error: BaseException) -> str:
    """The text of an error, without Python's `[Errno 5]`."""
    return getattr(error, "strerror", None) or str(error)


def one_of(names: Sequence[str], word: str = "or") -> str:
    """`a`, `a or b`, `a, b or c`."""
    return f" {word} ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def survived_text(disks: int, servers: int, zones: int = 0) -> str:
    """Such as `the loss of any 1 zone, of any 1 server, or of any 2 disks`."""
    counts = {"zone": zones, "server": servers, "disk": disks}
    parts = [f"of any {counted(count, unit)}" for unit, count in counts.items() if count]
    if not parts:
        return "no loss of a disk"
    if not servers:
        return f"the loss {parts[-1]}, but of no server"
    return "the loss " + ", or ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))


def escaped(text: str) -> str:
    r"""Write control characters, and the surrogates of bytes that are no UTF-8, as `\xNN`.

    Text that is escaped already stays as it is.
    """
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else _bytes_of(char) for char in text)


def _bytes_of(char: str) -> str:
    errors = "surrogateescape" if "\udc80" <= char <= "\udcff" else "surrogatepass"
    return char.encode("utf-8", errors).decode("latin-1").translate(_ESCAPES)


def name_text(name: bytes) -> str:
    """A name or path as text. A byte that is no UTF-8 becomes U+FFFD and two hexadecimal digits.

    U+FFFD itself is written as its three bytes, so `name_bytes` gives every name back.
    """
    return re.sub(
        f"[{_MARK}\udc80-\udcff]",
        lambda found: "".join(f"{_MARK}{byte:02x}" for byte in found[0].encode(errors="surrogateescape")),
        name.decode(errors="surrogateescape"),
    )


def name_bytes(text: str) -> bytes:
    """The reverse of `name_text`."""
    return re.sub(
        f"{_MARK}([89a-f][0-9a-f])".encode(), lambda found: bytes([int(found[1], 16)]), text.encode()
    )
