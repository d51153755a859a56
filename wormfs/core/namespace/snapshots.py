"""Rules for taking and deleting snapshots (docs/use/snapshots.md).

A snapshot is one row. From then on, the state keeps each row that a change replaces. Deleting a snapshot only
hides it; the master then *purges* the rows that were kept for it, page by page.

A snapshot belongs to a share, or to the whole cluster. Each share has its own names, schedule and limit, so
that no share can use up what another one needs.

A schedule, such as `hourly=24,daily=30`, says how often a snapshot is taken, and how many stay. Periods begin
at round times of UTC. A schedule keeps a number of snapshots, not an age: so a clock that jumps or a cluster
that was switched off costs one old snapshot of each period, and never all.
"""

import re
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import chain
from typing import NamedTuple

from wormfs.core.errors import BusyError, ExistsError, InvalidError, NoSpaceError, NotFoundError
from wormfs.core.events import (
    Event,
    MirrorRemoved,
    NewFormatUsed,
    ScheduleSet,
    SnapshotDeleted,
    SnapshotLimitSet,
    SnapshotLockSet,
    SnapshotPurged,
    SnapshotTaken,
)
from wormfs.core.features import Feature
from wormfs.core.model.mirrors import COMPANION, MIRRORED, MirrorRole, companion_name
from wormfs.core.model.records import Share, Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock, StoredLock, with_date
from wormfs.core.model.snapshot_inodes import (
    CLUSTER_SLOTS,
    REAL_END,
    SHARE_SLOTS,
    SLOTS,
    number_with,
    slot_of,
)
from wormfs.core.model.snapshot_sets import CLUSTER
from wormfs.core.namespace.retained import check_deletable
from wormfs.core.shares.membership import share_numbered
from wormfs.core.shares.share_access import check_marked
from wormfs.core.state import Decision, StateView
from wormfs.core.values.amounts import parse_duration_s
from wormfs.core.wording import counted

SNAPSHOTS_MAX = 2_000
"""Of the whole cluster, and the highest limit of a share."""
SHARE_LIMIT = 256
"""Of a share that has no limit of its own."""
_BEYOND_LIMIT = 1_000
"""So many more are allowed for schedules and restores, which users must not be able to block."""
NOTE_MAX_BYTES = 1024
TEMPORARY = "temporary"
"""The `period` of a snapshot that the master needs while it clones a tree. `.snapshots` does not list it."""
HIDDEN = (TEMPORARY, MIRRORED, COMPANION)
"""The periods of the snapshots that no list shows."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:+@-]{0,127}")
KEPT_MAX = 1_000
"""Of all periods together. The rest of SNAPSHOTS_MAX is for people."""
_NAMED_S = {"hourly": 3600, "daily": 86400, "weekly": 7 * 86400}
_UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_MONDAY_S = 4 * 86400  # 1970 began on a Thursday
_PART = re.compile(r"(hourly|daily|weekly|monthly|[1-9][0-9]{0,3}[smhd])=([1-9][0-9]{0,3})")


def check_snapshot_name(name: str) -> None:
    """Raises InvalidError."""
    if not _NAME.fullmatch(name):
        raise InvalidError(f"{name!r} cannot name a snapshot: use up to 128 letters, digits and _ . : + @ -")


def snapshot_named(view: StateView, name: str, share: int = CLUSTER) -> Snapshot:
    """A share's snapshot with a name. Raises NotFoundError."""
    found = view.snapshots.of(share).by_name.get(name)
    if found is not None:
        return found
    if share in view.shares.all:
        owner = view.shares.all[share].name
        raise NotFoundError(
            f"the share {owner} has no snapshot {name!r}: `wormfs snapshot list --share {owner}` shows all"
        )
    if len(view.snapshots.by_number) > len(view.snapshots.by_name):
        raise NotFoundError(
            f"there is no snapshot {name!r} of the whole cluster: for one of a share, add --share"
        )
    raise NotFoundError(f"there is no snapshot {name!r}: `wormfs snapshot list` shows all")


def snapshot_shown(view: StateView, name: str, share: int) -> Snapshot:
    """What `.snapshots/NAME` is in a share: its own snapshot, or else the cluster's. Raises NotFoundError."""
    is_own = name in view.snapshots.of(share).by_name or name not in view.snapshots.by_name
    return snapshot_named(view, name, share if is_own else CLUSTER)


def full_name(view: StateView, snapshot: Snapshot) -> str:
    """For lists with snapshots of several shares: `SHARE/NAME`, or the name of one of the cluster."""
    share = view.shares.all.get(snapshot.share)
    return snapshot.name if share is None else f"{share.name}/{snapshot.name}"


def listed_count(view: StateView, share: int) -> int:
    """How many snapshots a share has, without hidden ones."""
    return sum([each.period not in HIDDEN for each in view.snapshots.of(share).in_order])


def limit_of(view: StateView, share: int) -> int:
    """How many snapshots a share may have."""
    return view.snapshots.of(share).limit or (SHARE_LIMIT if share else SNAPSHOTS_MAX)


class Wanted(NamedTuple):
    """What else a new snapshot is asked for with."""

    share: int = CLUSTER
    note: str = ""
    is_needed: bool = False  # by a restore, say: it may exceed the limit
    of_working_tree: bool = False  # else the snapshot of a mirror's target is of what its users see


PLAIN = Wanted()


def decide_take(
    view: StateView,
    name: str,
    period: str = "",
    lock: Lock = NO_LOCK,
    now_ns: int = 0,
    wanted: Wanted = PLAIN,
    is_incomplete: bool = False,
) -> Decision:
    """Take a snapshot. `period`: of the schedule that takes it, and later deletes it.

    `lock`: its lock from `now_ns` on. Raises InvalidError, ExistsError, NoSpaceError; for a share also
    NotFoundError and UnavailableError.
    """
    share = wanted.share
    check_snapshot_name(name)
    if len(wanted.note.encode()) > NOTE_MAX_BYTES or not wanted.note.isprintable():
        raise InvalidError(f"a note is one line of at most {NOTE_MAX_BYTES} bytes")
    if share:
        check_marked(view, share_numbered(view, share))
    if period == MIRRORED and share not in view.mirrors.all:
        raise NotFoundError("the mirror was removed meanwhile")
    if name in view.snapshots.of(share).by_name:
        raise ExistsError(f"there is a snapshot {name} already")
    if period not in HIDDEN:
        _check_count(view, share, may_exceed=wanted.is_needed or bool(period))
    if view.inodes.next_number > REAL_END:
        raise NoSpaceError("inode numbers are too high for snapshots: the metadata was restored too often")
    # A mirror's snapshot leaves a number for each slot free below its own. A later snapshot with such a
    # number finds the same undo records, and so shows the same files.
    like = 0 if wanted.of_working_tree else view.mirrors.shown(share)
    after = like - SLOTS if like else view.snapshots.last_number + (SLOTS if period == MIRRORED else 0)
    number = number_with(_free_slot(view, share), after)
    is_marked = is_incomplete and view.features.has(Feature.SNAPSHOT_MARKS)
    taken = SnapshotTaken(number, name, period, share, wanted.note, like, is_marked)
    events = NewFormatUsed(), taken, *(() if share else _take_companions(view, number))
    if lock == NO_LOCK:
        return Decision(events)
    release_ns = with_date(StoredLock(), view.retention.tick, now_ns, lock.mode, lock.until_ns).release_ns
    return Decision((*events, SnapshotLockSet(number, *lock, release_ns)))


def _take_companions(view: StateView, snapshot: int) -> Iterator[SnapshotTaken]:
    """A snapshot of the cluster has each working tree. Keep what the users of an unfinished one see, too."""
    for share, mirror in view.mirrors.all.items() if view.features.has(Feature.PRIVATE_TRANSFERS) else ():
        if mirror.shown and mirror.receiving:
            number = number_with(_free_slot(view, share), mirror.shown - SLOTS)
            yield SnapshotTaken(number, companion_name(snapshot), COMPANION, share, "", mirror.shown)


def _check_count(view: StateView, share: int, *, may_exceed: bool) -> None:
    listed, limit = listed_count(view, share), limit_of(view, share)
    if listed >= limit + may_exceed * _BEYOND_LIMIT:
        if not share:
            raise NoSpaceError(f"there are {listed} snapshots already: delete some")
        name = view.shares.all[share].name
        raise NoSpaceError(
            f"the share {name} has {counted(listed, 'snapshot')}, and its limit is {limit}: delete some, "
            "or raise it with `wormfs snapshot limit`"
        )


def _free_slot(view: StateView, share: int) -> int:
    """Slots are used in turn, so that no kernel still caches the inodes of the last snapshot with it."""
    own, slots = view.snapshots.of(share), SHARE_SLOTS if share else CLUSTER_SLOTS
    whole = view.snapshots.of(CLUSTER)
    purging = {slot_of(each.number) for each in (*own.deleted, *whole.deleted)}
    last = slot_of(own.last_number)
    first = slots.index(last) + 1 if own.last_number and last in slots else 0
    for slot in chain(slots[first:], slots[:first]):
        if slot not in own.by_slot and slot not in whole.by_slot and slot not in purging:
            return slot
    raise NoSpaceError("too many deleted snapshots are still being purged: try again later")


def decide_delete(view: StateView, name: str, share: int = CLUSTER) -> Decision:
    """Delete a snapshot. Raises NotFoundError, RetainedError."""
    snapshot = snapshot_named(view, name, share)
    check_deletable(view, snapshot)
    companions = view.snapshots.companions(snapshot.number).values()
    return Decision(tuple([SnapshotDeleted(each.number) for each in (snapshot, *companions)]))


def deleted_with(view: StateView, share: Share) -> tuple[Event, ...]:
    """What else to log when a share is removed. Raises BusyError for listed snapshots, or a target."""
    ended = ended_with(view, share.number)
    if count := listed_count(view, share.number):
        raise BusyError(
            f"the share {share.name} has {counted(count, 'snapshot')}: remove them first with "
            f"`wormfs snapshot remove --all --share {share.name}`"
        )
    own = view.snapshots.of(share.number).in_order
    return *ended, *[SnapshotDeleted(each.number) for each in own if each.period == TEMPORARY]


def ended_with(view: StateView, share: int) -> tuple[Event, ...]:
    """What to log to end a share's mirror, if it has one. Raises BusyError unless the share is its source."""
    if (mirror := view.mirrors.all.get(share)) is not None and mirror.role != MirrorRole.SOURCE:
        name = view.shares.all[share].name
        raise BusyError(f"the share {name} is the target of a mirror: `wormfs mirror remove {name}` first")
    own = [each.number for each in view.snapshots.of(share).in_order if each.period == MIRRORED]
    return *map(SnapshotDeleted, own), *([MirrorRemoved(share)] if mirror else [])


def decide_set_schedule(view: StateView, schedule: str, share: int) -> Decision:
    """`schedule`: as `stored_schedule` returns it. Raises InvalidError."""
    if schedule == view.snapshots.of(share).schedule:
        return Decision(())
    _check_fits(schedule, limit_of(view, share))
    return Decision((NewFormatUsed(), ScheduleSet(schedule, share)))


def decide_set_limit(view: StateView, share: int, limit: int) -> Decision:
    """Snapshots beyond the new limit stay. 0: the default. Raises InvalidError."""
    if limit > SNAPSHOTS_MAX:
        raise InvalidError(f"a share can have at most {SNAPSHOTS_MAX} snapshots")
    own = view.snapshots.of(share)
    _check_fits(own.schedule, limit or SHARE_LIMIT)
    return Decision(() if limit == own.limit else (SnapshotLimitSet(share, limit),))


def _check_fits(schedule: str, limit: int) -> None:
    if (kept := sum(parse_schedule(schedule).values())) > limit:
        raise InvalidError(
            f"the schedule keeps {kept} snapshots, and the share's limit is {limit}: keep fewer, or set a "
            "higher limit with `wormfs snapshot limit`"
        )


def decide_purge(view: StateView, row_count: int) -> Decision:
    """Purge some rows of the oldest deleted snapshot. No events: nothing is left to purge."""
    deleted = view.snapshots.deleted
    return Decision((SnapshotPurged(deleted[0].number, row_count),) if deleted else ())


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


def turns(schedule: dict[str, int], now_ns: int) -> list[int]:
    """While these and the snapshots stay the same, so does the result of `due`."""
    return [_turn(period, now_ns) for period in schedule]


def due(schedule: dict[str, int], snapshots: Iterable[Snapshot], now_ns: int) -> Due:
    """What to take and delete now. Old snapshots go only when the new one is there."""
    found = Due([], [])
    ordered = sorted(snapshots, key=lambda each: (each.sequence, each.number))
    for period, count in schedule.items():
        own = [each for each in ordered if each.period == period]
        if all(_turn(period, each.taken_ns) != _turn(period, now_ns) for each in own):
            found.take.append((time_name(period, now_ns), period))
        found.delete.extend(each.name for each in own[:-count])
    return found
