"""Sizes, durations, rates and policies. Numbers are exact fractions until the end, so `4.1G` is exact."""

import re
from fractions import Fraction

TEXT_LENGTH_MAX = 100
DAY_S = 86400

_NUMBER = r"\+?(?:\d+(?:_\d+)*(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d{1,2})?"
_AMOUNT = re.compile(rf"({_NUMBER})\s*([A-Za-z]*)\s*")
_GROUPED = re.compile(r"[1-9]\d{0,2}(?:,\d{3}){2,}(?![\d,])")
_PREFIXES = {"": 1} | {
    letter + binary: (1024 if binary else 1000) ** power
    for power, letter in enumerate("kmgtpe", 1)
    for binary in ("", "i")
}
_SIZE_UNITS = {
    prefix + word: factor for prefix, factor in _PREFIXES.items() for word in ("", "b", "byte", "bytes")
}
_DURATION_UNITS = {
    word: Fraction(length_s)
    for length_s, words in (
        (Fraction(1, 1000), "ms msec msecs millisecond milliseconds"),
        (1, "s sec secs second seconds"),
        (60, "m min mins minute minutes"),
        (3600, "h hr hrs hour hours"),
        (DAY_S, "d day days"),
        (7 * DAY_S, "w wk wks week weeks"),
        (30 * DAY_S, "mo month months"),
        (365 * DAY_S, "y yr yrs year years"),
    )
    for word in words.split()
}


def text_of(value: object) -> str:
    """A text or a number of YAML or JSON as text, without spaces around it. Raises TypeError, ValueError."""
    if isinstance(value, bool) or not isinstance(value, int | float | str):
        raise TypeError
    text = str(value).strip()
    if len(text) > TEXT_LENGTH_MAX:
        raise ValueError(f"longer than {TEXT_LENGTH_MAX} characters")
    return text


def parse_size_bytes(value: object, *, binary: bool = False) -> int:
    """Bytes of `4096`, `4.1G`, `64 kB` or `2.2TiB`, rounded down.

    `binary`: for sizes that are powers of two by nature, where `1M` means 1 MiB. `1MB` is decimal anyway.
    """
    amount, unit = _amount(text_of(value))
    unit = unit.lower()
    if binary and len(unit) == 1 and unit in _PREFIXES:
        unit += "i"
    if unit not in _SIZE_UNITS:
        raise ValueError(f"no such unit: {unit}")
    size = amount * _SIZE_UNITS[unit]
    if size.denominator != 1 and (size < 1 or _SIZE_UNITS[unit] == 1):
        raise ValueError("not a whole number of bytes")
    return int(size)


def parse_duration_s(value: object) -> float:
    """Seconds of `250ms`, `1h30m`, `2w` or `30 days`. A bare number is seconds."""
    text = text_of(value)
    if clock := re.fullmatch(r"(\d+):([0-5]\d)(?::([0-5]\d(?:\.\d+)?))?", text):
        first, second = int(clock[1]), int(clock[2])
        if clock[3] is None:
            raise ValueError(f"it is ambiguous: write {first}h{second}m or {first}m{second}s")
        return first * 3600 + second * 60 + float(clock[3])
    parts = _amounts(text)
    units = [unit for _, unit in parts]
    if units == [""]:
        return float(parts[0][0])
    if "" in units:
        raise ValueError("each number needs its unit, as in 1h30m")
    if unknown := [unit for unit in units if unit.lower() not in _DURATION_UNITS]:
        raise ValueError(f"no such unit: {unknown[0]}")
    if "M" in units and not {"h", "s"} & {unit.lower() for unit in units}:
        raise ValueError("M is ambiguous: write m for minutes, or mo for months")
    lengths_s = [_DURATION_UNITS[unit.lower()] for unit in units]
    if lengths_s != sorted(set(lengths_s), reverse=True):
        raise ValueError("write each unit once, the largest first")
    return float(sum(amount * length_s for (amount, _), length_s in zip(parts, lengths_s, strict=True)))


def parse_rate_bytes(value: object) -> int:
    """Bytes a second of `100MB/s`, `1Gbit/s`, `800Mbps` or `1TB/day`, rounded down; or of a bare size."""
    found = re.fullmatch(r"(.*?)(?:\s*/\s*([A-Za-z]+)|(ps))?", text_of(value), re.DOTALL)
    if found is None:
        raise ValueError
    size, period, is_ps = found.groups()
    if size.endswith("b") and period:
        raise ValueError("b is ambiguous: write B for bytes, or bit for bits")
    bits = re.fullmatch(r"(.*)(?:[Bb]its?)", size) or (is_ps and re.fullmatch(r"(.*)b", size))
    count = parse_size_bytes(bits[1] if bits else size)
    rate = int(Fraction(count, 8 if bits else 1) / Fraction(parse_duration_s(f"1{period or 's'}")))
    if count and not rate:  # 0 means no limit
        raise ValueError("less than one byte a second")
    return rate


def parse_policy(value: object) -> tuple[int, int]:
    """The k and m of `4+2` or `4 + 2`. The caller checks their range."""
    found = re.fullmatch(r"([0-9]{1,3})\s*\+\s*([0-9]{1,3})", text_of(value))
    if found is None:
        raise ValueError
    return int(found[1]), int(found[2])


def _amount(text: str) -> tuple[Fraction, str]:
    first, *more = _amounts(text)
    if more:
        raise ValueError("write one number, without spaces or points between its thousands")
    return first


def _amounts(text: str) -> list[tuple[Fraction, str]]:
    """The numbers of a text, each with its unit: at least one."""
    if grouped := _GROUPED.match(text):
        text = grouped[0].replace(",", "") + text[grouped.end() :]
    if re.search(r"\d,\d", text):
        raise ValueError("a comma is ambiguous: write 1.5 for a fraction, and 1500 for thousands")
    parts: list[tuple[Fraction, str]] = []
    position = 0
    while position < len(text) or not parts:
        found = _AMOUNT.match(text, position)
        if found is None:
            raise ValueError("it is negative" if re.match(r"-[\d.]", text) else "")
        parts.append((Fraction(found[1]), found[2]))
        position = found.end()
    return parts
