"""A bucket's notification rules: which events go to which webhook."""

import json
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple
from xml.etree.ElementTree import Element

from wormfs.core.errors import S3Error
from wormfs.core.objects.documents import check_children, malformed, parse_xml, required
from wormfs.core.objects.keys import KEY_MAX_BYTES

PUT, POST, COPY, COMPLETE = (
    f"s3:ObjectCreated:{call}" for call in ("Put", "Post", "Copy", "CompleteMultipartUpload")
)
DELETE, MARKER = "s3:ObjectRemoved:Delete", "s3:ObjectRemoved:DeleteMarkerCreated"
CREATIONS = frozenset((PUT, POST, COPY, COMPLETE))
EVENT_NAMES = CREATIONS | {DELETE, MARKER, "s3:ObjectCreated:*", "s3:ObjectRemoved:*"}
"""What a rule or a listener can ask for."""
DOCUMENT = "notification"
ROOT = "NotificationConfiguration"
RULES_MAX = 100
WEBHOOK_NAME = re.compile(r"[A-Za-z0-9_-]{1,64}")
_ARN = re.compile(rf"arn:minio:sqs:[A-Za-z0-9_-]{{0,63}}:({WEBHOOK_NAME.pattern}):webhook")
_ID_MAX = 255


class EventFilter(NamedTuple):
    """Chooses events by name and key."""

    events: tuple[str, ...]
    prefix: str = ""
    suffix: str = ""

    def matches(self, name: str, key: str) -> bool:
        """Whether it chooses this event."""
        is_named = name in self.events or f"{name.rpartition(':')[0]}:*" in self.events
        return is_named and key.startswith(self.prefix) and key.endswith(self.suffix)


class NotificationRule(NamedTuple):
    """One QueueConfiguration."""

    id: str
    arn: str
    filter: EventFilter
    since: int = 0
    """It applies to the log entries after this one."""

    @property
    def webhook(self) -> str:
        """The name in its ARN."""
        return self.arn.split(":")[4]


def _invalid(why: str) -> S3Error:
    return S3Error.of("InvalidArgument", why)


def checked_filter(events: Sequence[str], prefix: str, suffix: str) -> EventFilter:
    """Raises S3Error, also for an event that would never come."""
    for name in events or ["no event"]:
        if name not in EVENT_NAMES:
            raise _invalid(
                f"WormFS sends s3:ObjectCreated:* and s3:ObjectRemoved:*, and not {name[:60]!r}: "
                "ask only for these (mc: put,delete)"
            )
    if max(len(prefix.encode()), len(suffix.encode())) > KEY_MAX_BYTES:
        raise _invalid(f"a prefix or a suffix has at most {KEY_MAX_BYTES} bytes")
    return EventFilter(tuple(dict.fromkeys(events)), prefix, suffix)


def parse_notification(document: bytes) -> list[NotificationRule]:
    """The rules of a NotificationConfiguration. Raises S3Error."""
    root = parse_xml(document, ROOT)
    check_children(root, "QueueConfiguration")
    if len(root) > RULES_MAX:
        raise _invalid(f"a bucket has at most {RULES_MAX} notification rules")
    rules = [_rule(each) for each in root]
    named = [each.id for each in rules if each.id]
    if len(set(named)) < len(named) or any(len(each) > _ID_MAX for each in named):
        raise _invalid(f"give each rule an Id of its own, of at most {_ID_MAX} characters")
    return rules


def _rule(element: Element) -> NotificationRule:
    check_children(element, "Id", "Queue", "Event", "Filter")
    if len(element.findall("Queue")) > 1:
        raise malformed("a QueueConfiguration has one Queue")
    if not _ARN.fullmatch(arn := required(element, "Queue").strip()):
        raise _invalid("Queue names a webhook of the cluster, as arn:minio:sqs::NAME:webhook")
    for path, child in (("Filter", "S3Key"), ("Filter/S3Key", "FilterRule")):
        for each in element.findall(path):
            check_children(each, child)
    values: dict[str, str] = {}
    for each in element.findall("Filter/S3Key/FilterRule"):
        name = required(each, "Name").lower()
        if name not in ("prefix", "suffix") or name in values:
            raise _invalid("a Filter has at most one rule named prefix, and one named suffix")
        values[name] = required(each, "Value")
    events = [(each.text or "").strip() for each in element.findall("Event")]
    chosen = checked_filter(events, values.get("prefix", ""), values.get("suffix", ""))
    return NotificationRule(element.findtext("Id", ""), arn, chosen)


def continued(rule: NotificationRule, old: Iterable[NotificationRule], now: int) -> NotificationRule:
    """A rule with its `since`. Clients send all rules to change one, and the others keep their backlog."""
    same = (each for each in old if (each.webhook, *each.filter[1:]) == (rule.webhook, *rule.filter[1:]))
    return rule._replace(since=min((each.since for each in same), default=now))


def pack_rules(cluster_id: str, rules: Sequence[NotificationRule]) -> bytes:
    """The stored document; empty without rules."""
    listed = [
        {"id": each.id, "arn": each.arn, "since": each.since, **each.filter._asdict()} for each in rules
    ]
    return json.dumps({"cluster": cluster_id, "rules": listed}, ensure_ascii=False).encode() if rules else b""


@lru_cache(maxsize=1024)
def unpack_rules(cluster_id: str, packed: bytes | None) -> tuple[NotificationRule, ...]:
    """The reverse. A copy from another cluster has no rules, nor has what root has spoiled on a mount."""
    try:
        found = json.loads(packed or b"{}")
        if found["cluster"] != cluster_id:
            return ()
        rules = tuple(
            NotificationRule(
                each["id"].encode().decode(),
                each["arn"],
                checked_filter(each["events"], each["prefix"], each["suffix"]),
                max(0, int(each["since"])),
            )
            for each in found["rules"][:RULES_MAX]
        )
        return tuple(each for each in rules if _ARN.fullmatch(each.arn))
    except ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError, S3Error:
        return ()
