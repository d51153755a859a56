"""Schedules, such as `hourly=24,daily=30`: how often a snapshot is taken, and how many stay.

Periods begin at round times of UTC. A schedule keeps a number of snapshots, not an age: so a clock that jumps
or a cluster that was switched off costs one old snapshot of each period, and never all.
"""

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

from wormfs.core.errors import InvalidError
from wormfs.core.model.records import Snapshot
from wormfs.core.values.amounts import parse_duration_s

KEPT_MAX = 1_000
"""Of all periods together. The rest of SNAPSHOTS_MAX is for people."""
_NAMED_S = {"hourly": 3600, "daily": 86400, "weekly": 7 * 86400}
_UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_MONDAY_S = 4 * 86400  # 1970 began on a Thursday
_PART = re.compile(r"(hourly|daily|weekly|monthly|[1-9][0-9]{0,3}[smhd])=([1-9][0-9]{0,3})")


class Due(NamedTuple):
    """What a schedule asks for now."""

    take: list[tuple[str, str]]  # name and period
    delete: list[str]  # names


def parse_schedule(text: str) -> dict[str, int]:
    """How many snapshots stay, by period. An empty text is no schedule. Raises InvalidError."""
    schedule: dict[str, int] = {}
    for part in text.split(",") if text else ():
        found = _PART.fullmatch(part)
        if found is None or found[1] in schedule:
            raise InvalidError(
                f"{part!r} does not fit a schedule such as 15m=4,hourly=24,daily=30,weekly=8,monthly=12"
            )
        schedule[found[1]] = int(found[2])
    if sum(schedule.values()) > KEPT_MAX:
        raise InvalidError(f"the schedule keeps {sum(schedule.values())} snapshots; at most {KEPT_MAX}")
    return schedule


def stored_schedule(typed: str) -> str:
    """What a person typed, such as `Hourly = 24, 2w=4`, in the form that all releases read.

    Raises InvalidError.
    """
    parts = [] if typed.strip().lower() in ("", "off") else typed.split(",")
    text = ",".join(_stored_part(*map(str.strip, part.partition("="))) for part in parts)
    parse_schedule(text)
    return text


def _stored_part(period: str, equals: str, count: str) -> str:
    if period.isalpha() or _PART.fullmatch(f"{period}=1") or not equals:
        return f"{period.lower()}{equals}{count}"
    try:
        length_s = parse_duration_s(period)
    except ValueError as error:
        raise InvalidError(f"{period!r} is no period: {str(error) or 'write one such as 15m'}") from None
    if period.isdecimal() or not length_s.is_integer():
        raise InvalidError(f"{period!r} is no period: write whole seconds or more, with a unit, as in 15m")
    unit = next(unit for unit in reversed(_UNITS_S) if not length_s % _UNITS_S[unit])
    return f"{int(length_s) // _UNITS_S[unit]}{unit}={count}"


def time_name(prefix: str, time_ns: int) -> str:
    """Such as `daily-2027-01-31T000000Z`. Names with one prefix sort by time."""
    return f"{prefix}-{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%dT%H%M%SZ}"


def _turn(period: str, time_ns: int) -> int:
    """Equal for all times within one period."""
    time_s = time_ns // 10**9
    if period == "monthly":
        date = datetime.fromtimestamp(time_s, UTC)
        return date.year * 12 + date.month
    return (time_s - _MONDAY_S) // (_NAMED_S.get(period) or int(period[:-1]) * _UNITS_S[period[-1]])


def due(schedule: dict[str, int], snapshots: Iterable[Snapshot], now_ns: int) -> Due:
    """What to take and delete now. Old snapshots go only when the new one is there."""
    found = Due([], [])
    ordered = sorted(snapshots)
    for period, count in schedule.items():
        own = [each for each in ordered if each.period == period]
        if all(_turn(period, each.taken_ns) != _turn(period, now_ns) for each in own):
            found.take.append((time_name(period, now_ns), period))
        found.delete.extend(each.name for each in own[:-count])
    return found
