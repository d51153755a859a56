"""Judges disks by their history, by SMART, and by their latency beside their peers (docs/operate/disks.md).

A *suspect* disk is reported. A *failing* one is also taken out. Rules that could be set off by a bug, a busy
machine or a careless administrator need evidence from several days, or a wide distance from the other disks.
"""

from collections.abc import Collection, Iterator, Sequence
from enum import IntEnum
from statistics import median_high
from typing import NamedTuple

from wormfs.core.placement.drives import new_stripe_outlives
from wormfs.core.placement.new_stripes import DiskView, candidates, new_k, usable_count
from wormfs.core.placement.survival import new_stripes
from wormfs.core.types import Policy
from wormfs.core.wording import counted, human_latency

DAY_NS = 86400 * 10**9

HISTORY_DAYS = 90
"""Three routine scrubs."""
RECENT_DAYS = 30
TREND_DAYS = 3
TREND_CHUNKS = 10
TREND_FACTOR = 4
BURST_CHUNKS = 100
FAILING_IO_ERRORS = 2
FAILING_SECTORS = 20

PROBES_MIN = 30
PEERS_MIN = 2
SLOW_FACTOR = 10
SLOW_MIN_S = 0.25
"""A sound hard disk syncs much sooner. So it is not slow among SSDs, even if the kernel hides its kind."""


class DiskGrade(IntEnum):
    """How bad a disk is."""

    GOOD = 0
    SUSPECT = 1
    FAILING = 2


class Day(NamedTuple):
    """What happened to a disk on one day; the fields are those of DiskDay in disk_care.proto."""

    day: int
    bad_chunks: int = 0
    io_errors: int = 0
    bad_sectors: int = 0


class Evidence(NamedTuple):
    """What is known of a disk; DiskHistory in disk_care.proto explains the fields."""

    disk: int
    node: int
    days: tuple[Day, ...] = ()
    kind: str = ""
    probe_count: int = 0
    fast_probe_s: float = 0.0
    usual_probe_s: float = 0.0
    smart_failure: str = ""
    pending_sectors: int = 0


class DiskVerdict(NamedTuple):
    """A disk's grade, and the reasons, the worst first."""

    grade: DiskGrade
    reasons: tuple[str, ...]


_Sign = tuple[DiskGrade, str]


def judge_disks(disks: Sequence[Evidence], today: int) -> dict[int, DiskVerdict]:
    """By disk. `today`: days since 1970 UTC."""
    slow = slow_disks(disks)
    verdicts = {}
    for each in disks:
        signs = [*_smart(each, today), *_io_errors(each, today), *_trend(each, disks, today)]
        if each.disk in slow:
            signs.append(_slowness(each, disks, slow))
        signs.sort(key=lambda sign: -sign[0])
        verdicts[each.disk] = DiskVerdict(
            signs[0][0] if signs else DiskGrade.GOOD, tuple(why for _, why in signs)
        )
    return verdicts


def _grade(is_failing: bool) -> DiskGrade:
    return DiskGrade.FAILING if is_failing else DiskGrade.SUSPECT


def _within(disk: Evidence, today: int, days: int) -> list[Day]:
    return [each for each in disk.days if today - days < each.day]


def _smart(disk: Evidence, today: int) -> Iterator[_Sign]:
    if disk.smart_failure:
        yield DiskGrade.FAILING, f"SMART says: {disk.smart_failure}"
    if grown := [each.bad_sectors for each in _within(disk, today, RECENT_DAYS) if each.bad_sectors]:
        text = f"SMART counts {counted(sum(grown), 'new bad sector')} in {RECENT_DAYS} days"
        yield _grade(len(grown) > 1 and sum(grown) >= FAILING_SECTORS), text
    if disk.pending_sectors:
        yield DiskGrade.SUSPECT, f"SMART counts {counted(disk.pending_sectors, 'unreadable sector')}"


def _io_errors(disk: Evidence, today: int) -> Iterator[_Sign]:
    if count := sum(each.io_errors for each in _within(disk, today, RECENT_DAYS)):
        yield _grade(count >= FAILING_IO_ERRORS), f"{counted(count, 'I/O error')} in {RECENT_DAYS} days"


def _bad_chunks(disk: Evidence, today: int) -> list[int]:
    return [each.bad_chunks for each in _within(disk, today, HISTORY_DAYS) if each.bad_chunks]


def _trend(disk: Evidence, disks: Sequence[Evidence], today: int) -> Iterator[_Sign]:
    counts = _bad_chunks(disk, today)
    if len(counts) < 2 and sum(counts) < BURST_CHUNKS:
        return
    usual = median_high([sum(_bad_chunks(each, today)) for each in disks if each is not disk] or [0])
    is_trend = len(counts) >= TREND_DAYS and sum(counts) >= max(TREND_CHUNKS, TREND_FACTOR * usual)
    text = f"{counted(sum(counts), 'bad chunk')} on {counted(len(counts), 'day')} of the last {HISTORY_DAYS}"
    yield _grade(is_trend), f"{text}, and other disks have about {usual}"


def slow_disks(disks: Sequence[Evidence]) -> dict[int, float]:
    """The disks whose fastest test writes take far longer than usual ones of their peers: these, in seconds.

    A load makes some writes slow, and leaves others fast. A disk that retries or remaps makes all slow.
    """
    measured = [each for each in disks if each.probe_count >= PROBES_MIN]
    slow = {}
    for disk in measured:
        if disk.fast_probe_s >= SLOW_MIN_S:
            # With the disk itself: then fewer than half of the disks can be far above the median.
            peers = [each.usual_probe_s for each in measured if each.kind == disk.kind]
            if len(peers) > PEERS_MIN and disk.fast_probe_s >= SLOW_FACTOR * median_high(peers):
                slow[disk.disk] = median_high(peers)
    return slow


def _slowness(disk: Evidence, disks: Sequence[Evidence], slow: dict[int, float]) -> _Sign:
    text = (
        f"even its fast test writes take {human_latency(disk.fast_probe_s)}, "
        f"and usual ones of its peers {human_latency(slow[disk.disk])}"
    )
    neighbours = [each for each in disks if each.node == disk.node and each is not disk]
    if any(SLOW_FACTOR * each.usual_probe_s > disk.fast_probe_s for each in neighbours):
        return DiskGrade.SUSPECT, f"{text}; other disks of its server are slow, too"
    return DiskGrade.FAILING, text


def why_left_in(
    disk: int, disks: Sequence[DiskView], drained: Collection[int], taken_out: int, policies: Sequence[Policy]
) -> str:
    """Why the master must not take out one more disk by itself; empty if it may.

    `taken_out`: how many disks it has taken out that are still in the cluster. `policies`: those in use.
    core/placement/free_space.py checks in addition that the other disks have space, and are enough for each
    policy.
    """
    most = max(1, min(policy.m for policy in policies))
    if taken_out >= most:
        return f"the master has taken out {counted(taken_out, 'disk')} already, and takes out no more"
    before = [each for each in disks if each.number not in drained]
    after = [each for each in before if each.number != disk]
    for policy in policies:
        if _servers(after, policy) < _servers(before, policy):
            return f"without it, files of policy {policy} would survive the loss of fewer servers"
        if _drives(after, policy) < _drives(before, policy):
            return f"without it, files of policy {policy} would survive the loss of fewer drives"
        if new_k(after, policy) < new_k(before, policy) <= usable_count(after, policy) - policy.m:
            return f"without it, files of policy {policy} would take more space, or survive fewer servers"
    return ""


def _drives(disks: Sequence[DiskView], policy: Policy) -> int:
    return new_stripe_outlives(candidates(disks, policy), policy.m)


def _servers(disks: Sequence[DiskView], policy: Policy) -> int:
    return min((part.servers for part in new_stripes(disks, policy)), default=0)
