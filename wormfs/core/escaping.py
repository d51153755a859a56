"""Makes text that users chose, such as the names of files, safe to print on a terminal."""

import re

_MARK = "\ufffd"

_ESCAPES = {number: f"\\x{number:02x}" for number in [*range(0x20), *range(0x7F, 0x100)]}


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
