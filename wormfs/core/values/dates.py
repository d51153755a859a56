"""Moments in time: dates, and durations before now."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo

from wormfs.core.values.amounts import parse_duration_s, text_of

_UNIX_TIME_DIGITS = 10  # as seconds before now, so many would be more than 30 years
_YEAR_MAX = 2200  # nanoseconds since 1970 fit in 63 bits
_RECENT_YEARS = 10
_DAYS_AGO = {"today": 0, "yesterday": 1}
_YEAR_FIRST = re.compile(r"(\d{4})[-/.](\d\d?)(?:[-/.](\d\d?))?(?![\d.])")


def parse_time_ns(value: object, now_ns: int, zone: tzinfo | None) -> int:
    """Nanoseconds since 1970 UTC of `2h` (before now), `yesterday`, `20261226` or `2026-12-26 12:00`.

    `zone`: of dates that name none; None is the machine's zone. Times before 1970 give 0.
    """
    text = text_of(value)
    today = datetime.fromtimestamp(now_ns // 10**9, zone).date()
    if text.lower() in _DAYS_AGO:
        text = str(today - timedelta(_DAYS_AGO[text.lower()]))
    if re.fullmatch(rf"@\d{{1,{_UNIX_TIME_DIGITS}}}|\d{{{_UNIX_TIME_DIGITS}}}", text):
        return _nanoseconds(datetime.fromtimestamp(int(text.lstrip("@")), UTC), zone)
    if re.match(r"\d\d?[-/.]\d\d?[-/.]\d", text):
        raise ValueError(f"the order of day and month is ambiguous: write the year first, as in {today}")
    if re.fullmatch(r"\d\d?:[\d:]+", text):
        raise ValueError(f"a time of day needs its date, as in {today}T12:00")
    if re.match(r"\d{4}(?:[-/]|\.\d\d?\.|-?W)|\d{8}[T ]\d", text) or _is_date(text, today):
        return _nanoseconds(_date(text), zone)
    return max(0, now_ns - round(parse_duration_s(text.removesuffix("ago")) * 10**9))


def _is_date(text: str, today: date) -> bool:
    """Whether a bare number is a date, rather than seconds. Raises ValueError if it may be either."""
    if not text.isdecimal():
        return False
    if len(text) == len("YYYYMMDD"):
        with suppress(ValueError):
            if 1970 <= date.fromisoformat(text).year <= today.year + _RECENT_YEARS:
                return True
    years = tuple(str(today.year - back) for back in range(_RECENT_YEARS))
    has_year = text.startswith(years) or (len(text) == len("DDMMYYYY") and text.endswith(years))
    if len(text) > _UNIX_TIME_DIGITS or (has_year and len(text) % 2 == 0):
        raise ValueError(f"it is ambiguous: write a date such as {today}, or {text}s for seconds")
    return False


def _date(text: str) -> datetime:
    if found := _YEAR_FIRST.match(text):
        text = f"{found[1]}-{found[2]:0>2}-{found[3] or 1:0>2}{text[found.end() :]}"
    text = re.sub(r"\s*(?:UTC|GMT|Z)$", "Z", text, flags=re.IGNORECASE)
    text = re.sub(r"[T ](\d:)", r"T0\1", text)
    try:
        return datetime.fromisoformat(re.sub(r"^([\d-]+)Z$", r"\1T00:00Z", text))
    except ValueError:
        raise ValueError("there is no such date") from None


def _nanoseconds(moment: datetime, zone: tzinfo | None) -> int:
    if moment.year > _YEAR_MAX:
        raise ValueError(f"it is after the year {_YEAR_MAX}")
    if moment.year < 1970:
        return 0
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=zone) if zone else moment.astimezone()
    return max(0, (moment - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1) * 1000)
