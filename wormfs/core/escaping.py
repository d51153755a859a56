"""Makes text that users chose, such as the names of files, safe to print on a terminal."""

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
