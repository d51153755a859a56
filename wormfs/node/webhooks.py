"""Delivers bucket notifications to the webhooks in the master's settings: in order, and at least once.

The history is the queue. Each webhook has a worker and a position in the log, which the log itself stores.
"""

import json
import logging
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import NamedTuple

import trio

from wormfs.core.errors import ConfigError, WormError
from wormfs.core.features import Feature
from wormfs.core.objects.announcements import Audience, event_record
from wormfs.core.objects.notifications import DOCUMENT, NotificationRule, unpack_rules
from wormfs.core.objects.object_event import OVERFLOW, ObjectEvent
from wormfs.core.objects.records import DOCUMENT_XATTRS
from wormfs.core.state import Decision, StateView
from wormfs.core.wording import counted
from wormfs.master.change_feed import ObjectFeed
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1.cluster_pb2 import WebhookStatus
from wormfs.settings.loader import read_secret
from wormfs.settings.s3 import TOKEN, S3Config, Webhook
from wormfs.system.worker import Worker

log = logging.getLogger(__name__)

POLL_S = 0.25
ROUND_S = 1.0
"""A round sends for so long. Then it stores the position, and the next one reads the rules again."""
PAGE_EVENTS = 50
"""So many events share a connection."""
BACKOFF_MAX_S = 30.0
UNSTORED_MAX = 1000
"""A position is stored after deliveries, or when it has passed so many entries: else it would feed itself."""
Post = Callable[[Webhook, Iterable[bytes], str], int]
"""Sends JSON with an Authorization header, unless that is empty. Blocks.

Returns how many bodies were taken, in order. Raises WormError if the first one was not.
"""


class _Subscription(NamedTuple):
    bucket: str
    rules: list[NotificationRule]
    is_target: bool  # of a mirror: the source has told of its changes


_Subscriptions = dict[int, _Subscription]
"""By the bucket's directory."""


class Webhooks:
    """All webhooks of one mastership. `feed`: None if the master keeps no history."""

    def __init__(
        self, machine: Machine, master: MasterService, feed: ObjectFeed | None, config: S3Config, post: Post
    ) -> None:
        self.post = post
        self.machine, self.master, self.feed, self.config = machine, master, feed, config
        self._senders = {each.name: _Sender(self, each) for each in config.webhooks} if feed else {}
        self._subscriptions: dict[str, _Subscriptions] = {}
        self._read_at = -1

    def start(self, nursery: trio.Nursery) -> None:
        """Start the feed and the deliveries."""
        for each in (self.feed, *self._senders.values()):
            if each is not None:
                nursery.start_soon(each.run)

    def configure(self, config: S3Config, nursery: trio.Nursery) -> None:
        """After `start`: send to these webhooks from now on. One that keeps its name keeps its position."""
        self.config = config
        wanted = {each.name: each for each in config.webhooks} if self.feed else {}
        for name in self._senders.keys() - wanted.keys():
            self._senders.pop(name).running.cancel()
        for name, webhook in wanted.items():
            if name in self._senders:
                self._senders[name].redirect(webhook)
            else:
                self._senders[name] = _Sender(self, webhook)
                nursery.start_soon(self._senders[name].run)

    def subscriptions(self) -> dict[str, _Subscriptions]:
        """The rules of all buckets now, by webhook."""
        if self._read_at != self.machine.sequence:
            self._subscriptions = self.machine.read(partial(_subscriptions, self.machine.cluster.id))
            self._read_at = self.machine.sequence
        return self._subscriptions

    def statuses(self) -> Iterator[WebhookStatus]:
        """Of the webhooks that this master has, and of those that it lacks although rules name them."""
        for name in sorted({*self._senders, *self.subscriptions()}):
            if name in self._senders:
                yield self._senders[name].status()
            else:
                lacking = "it in s3.webhooks" if self.feed else "a history: set `audit.keep_changes`"
                yield WebhookStatus(
                    name=name, problem=f"buckets name it, but the master's node lacks {lacking}"
                )


def _subscriptions(cluster_id: str, view: StateView) -> dict[str, _Subscriptions]:
    found = defaultdict[str, _Subscriptions](dict)
    for share in view.shares.all.values() if view.features.has(Feature.NOTIFICATIONS) else ():
        for rule in unpack_rules(cluster_id, view.inodes.xattr(share.inode, DOCUMENT_XATTRS[DOCUMENT])):
            new = _Subscription(share.name, [], bool(view.mirrors.shown(share.number)))
            found[rule.webhook].setdefault(share.inode, new).rules.append(rule)
    return dict(found)


def delivered_through(state: SqliteState) -> int | None:
    """No webhook needs this log entry, or an older one. None: no bucket has a rule."""
    subscribed = _subscriptions(state.cluster.id, state)
    ends = (max(state.webhooks.get(name).sequence, _since(each)) for name, each in subscribed.items())
    return min(ends, default=None)


def _since(subscriptions: _Subscriptions) -> int:
    return min(rule.since for each in subscriptions.values() for rule in each.rules)


def _rule_for(event: ObjectEvent, subscriptions: _Subscriptions) -> NotificationRule | None:
    """The first that wants an event: a webhook gets it once, however many do."""
    found = subscriptions.get(event.root)
    for rule in found.rules if found and not found.is_target else ():
        prefix = rule.filter.prefix
        is_lost = event.name == OVERFLOW and (event.key.startswith(prefix) or prefix.startswith(event.key))
        if event.sequence > rule.since and (is_lost or rule.filter.matches(event.name, event.key)):
            return rule
    return None


class _Sender:
    """The deliveries to one webhook."""

    def __init__(self, owner: Webhooks, webhook: Webhook) -> None:
        self._owner, self._machine, self._webhook = owner, owner.machine, webhook
        self._stored = self._machine.keeper.identity.webhooks.get(webhook.name)
        self._position = self._stored
        """Its sequence is the last entry that was read. The events in `_waiting` are not delivered yet."""
        self._waiting: deque[ObjectEvent] = deque()
        self._is_dirty = False  # something was delivered or lost since the position was stored
        self._reading_since_ns = 0
        self._delivered = 0
        self.running = trio.CancelScope()
        self._threads = trio.CapacityLimiter(1)  # a receiver that hangs takes no thread from anybody else
        self._worker = Worker(
            f"webhook-{webhook.name}",
            "sends bucket notifications",
            log,
            progress=self._progress,
            level=logging.WARNING,
            failing=f"the webhook {webhook.name} gets no events now",
            recovered=f"the webhook {webhook.name} gets events again",
        )

    def status(self) -> WebhookStatus:
        oldest_ns = self._waiting[0].time_ns if self._waiting else self._reading_since_ns
        return WebhookStatus(
            name=self._webhook.name,
            problem=self._worker.problem,
            lag_s=max(0, self._machine.now_ns() - oldest_ns) // 10**9 if oldest_ns else 0,
            delivered=self._delivered,
            losses=self._position.losses,
            lost_ns=self._position.lost_ns,
        )

    def _progress(self) -> str:
        now = self.status()
        lost = f", {counted(now.losses, 'gap')} of lost events" if now.losses else ""
        return f"{now.delivered} delivered, {now.lag_s} s behind{lost}"

    async def run(self) -> None:
        with self.running:
            await self._worker.run(self._round, self._pause_s, at_once=True)

    def redirect(self, webhook: Webhook) -> None:
        if webhook != self._webhook:
            self._webhook = webhook
            self._worker.wake()

    def _pause_s(self) -> float:
        if failures := self._worker.failures_in_a_row:
            return min(2.0 ** min(failures - 2, 10), BACKOFF_MAX_S)
        return 0.001 if self._waiting else POLL_S

    async def _round(self) -> None:
        await self._owner.master.admit()
        subscriptions = self._owner.subscriptions().get(self._webhook.name)
        if not subscriptions:
            self._waiting.clear()
            return
        try:
            if not self._waiting:
                await self._read(subscriptions)
                subscriptions = self._owner.subscriptions().get(self._webhook.name, {})
            until_s = trio.current_time() + ROUND_S
            while self._waiting and trio.current_time() < until_s:
                for _ in range(await self._deliver(subscriptions)):
                    self._waiting.popleft()
        except WormError:
            self._store()
            raise
        self._store()

    async def _read(self, subscriptions: _Subscriptions) -> None:
        last = self._machine.sequence  # later entries may be under rules that `subscriptions` lacks
        after = max(self._position.sequence, min(_since(subscriptions), last))
        if after >= last:
            return
        assert self._owner.feed is not None
        self._reading_since_ns = self._machine.now_ns()
        batch = await self._owner.feed.batch_after(after, subscriptions.keys())
        self._reading_since_ns, through = 0, min(batch.through, last)
        if batch.begins > after:
            self._lose(f"the history lacks the log entries {after + 1} to {batch.begins}")
            through = max(through, batch.begins)
        self._waiting.extend(
            each for each in batch.events if after < each.sequence <= last and _rule_for(each, subscriptions)
        )
        self._position = replace(self._position, sequence=through)

    def _lose(self, why: str) -> None:
        log.warning("the webhook %s has lost events: %s", self._webhook.name, why)
        losses, self._is_dirty = self._position.losses + 1, True
        self._position = replace(self._position, losses=losses, lost_ns=self._machine.now_ns())

    async def _deliver(self, subscriptions: _Subscriptions) -> int:
        """Returns how many of the waiting events are done: at least one."""
        bodies, rule = [], None
        for event in islice(self._waiting, PAGE_EVENTS):
            if (rule := _rule_for(event, subscriptions)) is None or event.name == OVERFLOW:
                break
            bodies.append(self._body(event, subscriptions[event.root].bucket, rule))
        if not bodies:
            if rule is not None:
                bucket = subscriptions[self._waiting[0].root].bucket
                self._lose(f"a directory with too many files was moved in the bucket {bucket}")
            return 1
        count = await trio.to_thread.run_sync(
            _send, self._owner.post, self._webhook, bodies, limiter=self._threads, abandon_on_cancel=True
        )
        self._delivered, self._is_dirty = self._delivered + count, True
        return count

    def _body(self, event: ObjectEvent, bucket: str, rule: NotificationRule) -> bytes:
        to, restores = Audience(bucket, self._owner.config.region, rule.id), self._machine.generation
        record = self._machine.read(lambda state: event_record(state, event, to, restores))
        message = {"EventName": event.name, "Key": f"{bucket}/{event.key}", "Records": [record]}
        return json.dumps(message).encode()

    def _store(self) -> None:
        done = self._waiting[0].sequence - 1 if self._waiting else self._position.sequence
        position = replace(self._position, sequence=done)
        if position != self._stored and (self._is_dirty or done - self._stored.sequence >= UNSTORED_MAX):
            is_current = self._position.sequence == self._machine.sequence
            self._machine.change(lambda _: Decision((position,)))
            self._stored, self._is_dirty = position, False
            if is_current:  # the new entry need not be read
                self._position = replace(self._position, sequence=self._machine.sequence)


def _send(post: Post, webhook: Webhook, bodies: Iterable[bytes]) -> int:
    """Blocks. The token is read each time, so a new one needs no restart."""
    token = webhook.token
    if webhook.token_file is not None:
        key = f"s3.webhooks.{webhook.name}.token_file"
        token = read_secret(webhook.token_file, key)
        if not TOKEN.fullmatch(token):  # http.client would put it into its error
            raise ConfigError(f"{key} holds no token: write one line of ASCII, such as `Bearer abc`")
    authorization = token if " " in token or not token else f"Bearer {token}"
    return post(webhook, _for_one_round(bodies), authorization)


def _for_one_round(bodies: Iterable[bytes]) -> Iterator[bytes]:
    """At least one. So a slow receiver's position is stored often, and an old master soon stops sending."""
    until_s = time.monotonic() + ROUND_S
    for body in bodies:
        yield body
        if time.monotonic() >= until_s:
            return
