"""Lifecycle rules: when versions, delete markers and stale uploads expire, and when versions become cold."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple
from xml.etree.ElementTree import Element

from wormfs.core.errors import S3Error
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.objects.documents import (
    boolean,
    check_children,
    date_ns,
    integer,
    malformed,
    parse_xml,
    required,
    tags_in,
)
from wormfs.core.objects.listing import Listed
from wormfs.core.objects.records import COLD_CLASSES, STORAGE_CLASSES, check_storage_class

DAY_NS = 86_400 * 10**9
ROOTS = ("LifecycleConfiguration", "BucketLifecycleConfiguration")
_FILTERS = ("Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan")
_ACTIONS = {
    "Expiration": ("Days", "Date", "ExpiredObjectDeleteMarker"),
    "NoncurrentVersionExpiration": ("NoncurrentDays", "NewerNoncurrentVersions"),
    "AbortIncompleteMultipartUpload": ("DaysAfterInitiation",),
    "Transition": ("Days", "Date", "StorageClass"),
    "NoncurrentVersionTransition": ("NoncurrentDays", "NewerNoncurrentVersions", "StorageClass"),
}


class Transition(NamedTuple):
    """When versions get a cold storage class: at `date_ns`, or else after `days`."""

    storage_class: str
    is_noncurrent: bool
    days: int
    date_ns: int
    kept: int  # so many newer noncurrent versions stay as they are


class LifecycleRule(NamedTuple):
    """An enabled rule. 0 stands for an action that it lacks."""

    id: str
    prefix: bytes
    tags: Mapping[str, str]
    sizes: range
    days: int
    date_ns: int
    removes_markers: bool
    noncurrent_days: int
    noncurrent_kept: int
    upload_days: int
    transitions: tuple[Transition, ...] = ()

    def covers(self, key: bytes, size_bytes: int, tags: Mapping[str, str]) -> bool:
        """Whether the filter selects an object."""
        return key.startswith(self.prefix) and size_bytes in self.sizes and self.tags.items() <= tags.items()


def parse_lifecycle(document: bytes) -> list[LifecycleRule]:
    """The enabled rules. Raises S3Error."""
    root = parse_xml(document, *ROOTS)
    check_children(root, "Rule")
    rules = [_rule(each) for each in root]
    ids = [each.id for each in rules if each.id]
    if not rules or len(set(ids)) < len(ids) or any(len(each) > 255 for each in ids):
        raise S3Error.of(
            "InvalidArgument", "give at least one rule; IDs are distinct, with up to 255 characters"
        )
    return [
        rule for rule, element in zip(rules, root, strict=True) if element.findtext("Status") == "Enabled"
    ]


def _rule(rule: Element) -> LifecycleRule:
    def number(name: str, least: int = 1, default: int = 0) -> int:
        text = rule.findtext(f".//{name}")  # `name` may be a path
        return default if text is None else integer(text, name.rpartition("/")[2], least)

    if required(rule, "Status") not in ("Enabled", "Disabled"):
        raise malformed("the Status of a rule is Enabled or Disabled")
    date = rule.findtext("Expiration/Date")
    at_ns = 0 if date is None else date_ns(date, "Date")
    is_midnight = all(date_ns(each.text or "", "Date") % DAY_NS == 0 for each in rule.iter("Date"))
    if not is_midnight or (date is not None and rule.find("Expiration/Days") is not None):
        raise S3Error.of("InvalidArgument", "a Date is at midnight UTC, and does not go with Days")
    check_children(rule, "ID", "Status", "Prefix", "Filter", *_ACTIONS)
    for path, known in (("Filter", ("And", *_FILTERS)), ("Filter/And", _FILTERS), *_ACTIONS.items()):
        for element in rule.findall(path):
            check_children(element, *known)
    prefixes = {each.text for each in rule.iter("Prefix") if each.text}
    prefix = max(prefixes, key=len, default="")
    if not all(map(prefix.startswith, prefixes)) or not any(each.tag in _ACTIONS for each in rule):
        raise S3Error.of("InvalidRequest", "a rule has at most one prefix, and at least one action")
    return LifecycleRule(
        id=rule.findtext("ID", ""),
        prefix=prefix.encode(),
        tags=tags_in(rule),
        sizes=range(number("ObjectSizeGreaterThan", 0, -1) + 1, number("ObjectSizeLessThan", 1, NUMBER_MAX)),
        days=number("Expiration/Days"),
        date_ns=0 if date is None else max(1, at_ns),
        removes_markers=boolean(rule.findtext("Expiration/ExpiredObjectDeleteMarker")),
        noncurrent_days=number("NoncurrentVersionExpiration/NoncurrentDays"),
        noncurrent_kept=number("NoncurrentVersionExpiration/NewerNoncurrentVersions"),
        upload_days=number("DaysAfterInitiation"),
        transitions=tuple(_transition(each) for each in rule if each.tag.endswith("Transition")),
    )


def _transition(action: Element) -> Transition:
    name, is_noncurrent = required(action, "StorageClass"), action.tag != "Transition"
    check_storage_class(name, COLD_CLASSES)
    days_tag = "NoncurrentDays" if is_noncurrent else "Days"
    days, date, kept = map(action.findtext, (days_tag, "Date", "NewerNoncurrentVersions"))
    if (days is None) == (date is None):
        raise malformed(f"a {action.tag} has {days_tag}{'' if is_noncurrent else ' or a Date'}")
    return Transition(
        name,
        is_noncurrent,
        days=0 if days is None else integer(days, days_tag, 0),
        date_ns=0 if date is None else max(1, date_ns(date, "Date")),
        kept=0 if kept is None else integer(kept, "NewerNoncurrentVersions", 1),
    )


def expiry(
    rules: Iterable[LifecycleRule],
    key: bytes,
    size_bytes: int,
    tags: Mapping[str, str],
    written_ns: int,
    day_ns: int = DAY_NS,
) -> tuple[int, str] | None:
    """When a current object expires, and by which rule."""
    return min(
        (
            (each.date_ns or written_ns + each.days * day_ns, each.id)
            for each in rules
            if (each.days or each.date_ns) and each.covers(key, size_bytes, tags)
        ),
        default=None,
    )


def _written_ns(item: Listed) -> int:
    """`cp -p` gives a new file an old mtime. It must not expire at once."""
    return max(item.row.mtime_ns, item.row.birth_ns)


class Expiry:
    """Finds what has expired in a listing of versions, which it gets page by page."""

    def __init__(self, rules: Sequence[LifecycleRule], now_ns: int, day_ns: int) -> None:
        self._rules, self._now_ns, self._day_ns = rules, now_ns, day_ns
        self._previous: Listed | None = None
        self._newer_noncurrent = 0
        self.cooling: list[tuple[Listed, str]] = []
        """`versions` adds those that are due for a colder storage class, each with that class."""

    def _is_older(self, since_ns: int, days: int) -> bool:
        return days > 0 and since_ns + days * self._day_ns <= self._now_ns

    def _covering(self, item: Listed) -> Iterator[LifecycleRule]:
        return (each for each in self._rules if each.covers(item.key, item.row.size_bytes, item.record.tags))

    def versions(self, items: Iterable[Listed], *, is_last: bool) -> Iterator[Listed]:
        """The expired ones. A current object has an empty `id`: with versioning it gets a delete marker."""
        for item in items:
            newer = self._previous
            if newer is not None and newer.key == item.key and item.position <= newer.position:
                continue  # a listing may repeat versions if its marker was deleted
            if newer is None or newer.key != item.key:
                yield from self._lone_marker()
                newer, self._newer_noncurrent = None, 0
            self._previous = item
            if not item.is_latest:
                if self._is_expired_noncurrent(item, newer):
                    yield item
                else:
                    self._note_transition(item, item.row.ctime_ns if newer is None else _written_ns(newer))
                self._newer_noncurrent += 1
            elif not item.record.is_marker:
                row, tags = item.row, item.record.tags
                found = expiry(self._rules, item.key, row.size_bytes, tags, _written_ns(item), self._day_ns)
                if found is not None and found[0] <= self._now_ns:
                    yield item._replace(id="")
                else:
                    self._note_transition(item, _written_ns(item))
        if is_last:
            yield from self._lone_marker()

    def _note_transition(self, item: Listed, since_ns: int) -> None:
        due = [
            each.storage_class
            for rule in self._covering(item)
            for each in rule.transitions
            if each.is_noncurrent != item.is_latest
            and each.kept <= self._newer_noncurrent
            and (each.date_ns or since_ns + each.days * self._day_ns) <= self._now_ns
        ]
        coldest = max([item.record.storage_class, *due], key=STORAGE_CLASSES.index)
        if coldest != item.record.storage_class and item.row.is_file and not item.record.is_marker:
            self.cooling.append((item, coldest))

    def _is_expired_noncurrent(self, item: Listed, newer: Listed | None) -> bool:
        # Without a successor, which a mount has removed, the ctime is that of the move into the history.
        since_ns = item.row.ctime_ns if newer is None else _written_ns(newer)
        return any(
            self._newer_noncurrent >= each.noncurrent_kept and self._is_older(since_ns, each.noncurrent_days)
            for each in self._covering(item)
        )

    def _lone_marker(self) -> Iterator[Listed]:
        """At the end of a key: its delete marker, if that hides nothing and a rule removes it."""
        item = self._previous
        if item is None or not (item.is_latest and item.record.is_marker):
            return
        if any(
            each.removes_markers or self._is_older(item.row.mtime_ns, each.days)
            for each in self._covering(item)
        ):
            yield item

    def uploads(self, items: Iterable[Listed]) -> Iterator[Listed]:
        """The stale ones."""
        for item in items:
            if any(self._is_older(item.row.birth_ns, each.upload_days) for each in self._covering(item)):
                yield item
