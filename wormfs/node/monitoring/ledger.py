"""The rules of the ledger: when alerts fire and end, who must be told, and how two copies merge. Pure.

Every node has a copy. Nodes merge their copies, so they need no master to agree. After a partition an alert
that several sides have seen may end too early. If its problem is still there, the alert fires again.
"""

from collections.abc import Collection, Iterable, Sequence

from wormfs.node.monitoring.forecast import DAY_S, HOUR_S, hourly
from wormfs.rpc.v1.monitoring_pb2 import Alert, Ledger, LedgerEntry, Receiver, Silence, Told

NS = 10**9
RESOLVED_MAX = 50
RESOLVED_KEPT_NS = 7 * DAY_S * NS
STALE_NS = HOUR_S * NS
"""The alerts of a copy so much older than another do not count: they may be resolved and forgotten."""
SILENCE_MAX_S = 30 * DAY_S
SILENCES_MAX = 1000

_WORSE = {
    "SpaceLow": "CannotWrite",
    "SpaceRunsOut": "CannotWrite",
    "DiskFull": "CannotWrite",
    "NoRedundancy": "DataUnreadable",
}
"""A problem may vanish because it has become this one. Its alert must not end then."""

Key = tuple[str, str]


def key_of(alert: Alert) -> Key:
    """Equal for alerts about the same problem."""
    return alert.name, alert.subject


def merged(ours: Ledger, theirs: Ledger, now_ns: int) -> Ledger:
    """All that two copies of one cluster know."""

    def past(time_ns: int) -> int:  # a time from a clock that was far ahead must not win for ever
        return time_ns if time_ns < now_ns + STALE_NS else 0

    older, newer = sorted((ours, theirs), key=lambda each: (bool(each.cluster_id), past(each.checked_ns)))
    is_stale = newer.checked_ns - older.checked_ns > STALE_NS
    results = {each.id: each for each in older.receivers}
    records = (each.backup for each in (ours, theirs) if past(each.backup.taken_ns))
    return Ledger(
        cluster_id=newer.cluster_id,
        cluster_name=newer.cluster_name,
        entries=_tidy([*newer.entries, *(() if is_stale else older.entries)], now_ns),
        receivers=[with_result(each, results.get(each.id)) for each in newer.receivers],
        space=hourly([*newer.space, *older.space], now_ns // NS),
        backup_ns=max(past(ours.backup_ns), past(theirs.backup_ns)),
        backup=max(records, key=lambda each: (each.taken_ns, each.stale), default=None),
        nodes=newer.nodes or older.nodes,
        checked_by=newer.checked_by,
        checked_ns=newer.checked_ns,
        silences=newest_silences([*ours.silences, *theirs.silences], now_ns),
    )


def newest_silences(silences: Iterable[Silence], now_ns: int) -> list[Silence]:
    """The last word on each alert. An ended silence stays until all that it has replaced has ended, too."""
    ordered = sorted(silences, key=lambda each: (each.set_ns, each.until_ns, each.name, each.subject))
    newest = {(each.name, each.subject): each for each in ordered if each.set_ns < now_ns + STALE_NS}
    kept = [each for each in newest.values() if now_ns < each.set_ns + SILENCE_MAX_S * NS]
    return sorted(kept, key=lambda each: (each.set_ns, each.name, each.subject))[-SILENCES_MAX:]


def _is_silenced(ledger: Ledger, alert: Alert, now_ns: int) -> bool:
    return any(
        each.name == alert.name and each.subject in ("", alert.subject) and now_ns < each.until_ns
        for each in ledger.silences
    )


def with_result(receiver: Receiver, other: Receiver | None) -> Receiver:
    """A copy of a receiver, with the result of `other` if that is newer."""
    made = Receiver()
    made.CopyFrom(receiver)
    if other is not None and other.tried_ns > made.tried_ns:
        made.tried_ns, made.problem = other.tried_ns, other.problem
    return made


def _tidy(entries: Iterable[LedgerEntry], now_ns: int) -> list[LedgerEntry]:
    """One entry for each alert, without old ones. Of two texts the first wins."""
    by_start: dict[tuple[int, Key], LedgerEntry] = {}
    for entry in entries:
        kept = by_start.setdefault(
            (entry.alert.since_ns, key_of(entry.alert)), LedgerEntry(alert=entry.alert)
        )
        kept.alert.ended_ns = max(kept.alert.ended_ns, entry.alert.ended_ns)
        _add_told(kept, entry.told)
    # Nodes that could not reach each other may both have seen a problem: alerts that overlap are one.
    last: dict[Key, LedgerEntry] = {}
    found = []
    for (since_ns, key), entry in sorted(by_start.items()):
        before = last.get(key)
        if before is None or 0 < before.alert.ended_ns <= since_ns:
            last[key] = entry
            found.append(entry)
        else:
            _add_told(before, [each for each in entry.told if not each.resolved])
    ended = [each for each in found if each.alert.ended_ns > max(0, now_ns - RESOLVED_KEPT_NS)]
    ended.sort(key=lambda each: -each.alert.ended_ns)
    # Many alerts may end together. None is forgotten before other nodes and receivers know of its end.
    recent = sum(each.alert.ended_ns > now_ns - STALE_NS for each in ended)
    return [*(each for each in found if not each.alert.ended_ns), *ended[: max(RESOLVED_MAX, recent)]]


def _add_told(entry: LedgerEntry, more: Iterable[Told]) -> None:
    ordered = sorted([*entry.told, *more], key=lambda each: (each.receiver, each.resolved, each.time_ns))
    entry.CopyFrom(LedgerEntry(alert=entry.alert, told={each.receiver: each for each in ordered}.values()))


class Judge:
    """An alert fires when its problem has lasted for `after_s`, and ends when it was gone for as long."""

    def __init__(self, after_s: float) -> None:
        self._after_s = after_s
        self._differs_s: dict[tuple[Key, bool], float] = {}  # (problem, whether it is there) -> since when

    def judge(
        self, ledger: Ledger, seen: Sequence[Alert], *, is_whole: bool, clock_s: float, now_ns: int
    ) -> list[Alert]:
        """Bring the ledger up to date with the problems seen now. Returns the alerts that fired or ended.

        `is_whole`: False if there may be more problems; then no alert ends. `clock_s`: of a monotonic clock.
        """
        present = {key_of(alert): alert for alert in reversed(seen)}
        firing = {key_of(each.alert): each.alert for each in ledger.entries if not each.alert.ended_ns}
        for key in present.keys() & firing.keys():
            firing[key].text, firing[key].remedy = present[key].text, present[key].remedy
        differing = [(key, True) for key in sorted(present) if key not in firing]
        gone = [key for key in firing if is_whole and key not in present]
        differing += [(key, False) for key in gone if (_WORSE.get(key[0]), "") not in present]
        waiting = {each: self._differs_s.get(each, clock_s) for each in differing}
        # A master that answers only now and then must not keep the other alerts from ever firing.
        unseen = {each: since_s for each, since_s in self._differs_s.items() if each[1] and not is_whole}
        self._differs_s = unseen | waiting
        changed = []
        for (key, is_there), since_s in waiting.items():
            if clock_s - since_s < self._after_s:
                continue
            del self._differs_s[key, is_there]
            when_ns = now_ns - round((clock_s - since_s) * NS)
            if is_there:
                ends_ns = [each.alert.ended_ns for each in ledger.entries if key_of(each.alert) == key]
                alert = ledger.entries.add(alert=present[key]).alert
                alert.since_ns = max([when_ns, *ends_ns])  # the clock may have been set back
            else:
                alert = firing[key]
                alert.ended_ns = max(when_ns, alert.since_ns + 1)
            changed.append(alert)
        return changed


def due(
    ledger: Ledger, receiver: str, *, repeat_s: float, muted: Collection[str], now_ns: int
) -> list[Alert]:
    """What a receiver must be told now: new alerts, reminders, and the end of alerts that it knows of."""
    found = []
    for entry in ledger.entries:
        alert = entry.alert
        told = next((each for each in entry.told if each.receiver == receiver), None)
        if alert.ended_ns:
            is_due = told is not None and not told.resolved
        else:
            is_due = told is None or 0 < repeat_s * NS <= now_ns - told.time_ns
            is_due = is_due and not _is_silenced(ledger, alert, now_ns)
        if is_due and alert.name not in muted:
            found.append(alert)
    return by_urgency(found)


def note_told(ledger: Ledger, receiver: str, alerts: Iterable[Alert], now_ns: int) -> None:
    """Note that a receiver got these alerts. An alert may have ended since the message was made."""
    sent = {(key_of(alert), alert.since_ns): alert for alert in alerts}
    for entry in ledger.entries:
        if alert := sent.get((key_of(entry.alert), entry.alert.since_ns)):
            _add_told(entry, [Told(receiver=receiver, time_ns=now_ns, resolved=bool(alert.ended_ns))])


def by_urgency(alerts: Iterable[Alert]) -> list[Alert]:
    """Firing before resolved, critical before others, new before old."""
    return sorted(alerts, key=lambda each: (bool(each.ended_ns), each.severity != "critical", -each.since_ns))
