"""A bucket's notification rules, and MinIO's ListenBucketNotification."""

import secrets
from functools import partial

import trio

from wormfs.core.auth.access import user_with
from wormfs.core.errors import NotSupportedError, S3Error, UnavailableError
from wormfs.core.objects.access import AccessReason
from wormfs.core.objects.notifications import (
    DOCUMENT,
    EVENT_NAMES,
    ROOT,
    NotificationRule,
    checked_filter,
    continued,
    pack_rules,
    parse_notification,
    unpack_rules,
)
from wormfs.core.objects.schemas import checked_xml
from wormfs.daemon.visitors import CALL_S
from wormfs.rpc import methods as m
from wormfs.rpc.v1.buckets_pb2 import EventSource, ReadEventsRequest
from wormfs.rpc.v1.objects_pb2 import ObjectScope
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.s3.call import Call
from wormfs.s3.permit import Permit, allow
from wormfs.s3.replies import document, element, fields
from wormfs.system.retry import retry

_PAUSE_S = 0.5
_PING = b'{"Records":null}\n'


async def _source(call: Call, *, must_work: bool = True) -> EventSource:
    ask = partial(call.services.node.call, m.BUCKETS_GET_EVENT_SOURCE, Empty())
    source = await retry(ask, pause_s=_PAUSE_S, limit_s=CALL_S)
    if must_work and source.obstacle:
        raise NotSupportedError(source.obstacle)
    return source


def _element(rule: NotificationRule) -> str:
    events, prefix, suffix = rule.filter
    named = (("prefix", prefix), ("suffix", suffix))
    limits = [element("FilterRule", Name=name, Value=value) for name, value in named if value]
    children = [fields(Event=each) for each in events]
    children += [element("Filter", element("S3Key", *limits))] if limits else []
    return element("QueueConfiguration", *children, Id=rule.id, Queue=rule.arn)


async def get_notification(call: Call) -> None:
    """GetBucketNotificationConfiguration."""
    packed = (await allow(call, "GetBucketNotification", fresh=True)).bucket.details.documents.get(DOCUMENT)
    rules = unpack_rules((await _source(call, must_work=False)).cluster_id, packed) if packed else ()
    await call.respond(document(ROOT, *map(_element, rules)))


async def put_notification(call: Call) -> None:
    """PutBucketNotificationConfiguration."""
    permit = await allow(call, "PutBucketNotification", fresh=True)
    checked_xml(body := await call.body(), ROOT)
    rules, old = parse_notification(body), permit.bucket.details.documents.get(DOCUMENT)
    if not rules:
        if old:
            await permit.configure(documents={DOCUMENT: b""})
        return await call.respond()
    source = await _source(call)
    before = unpack_rules(source.cluster_id, old)
    for name in {each.webhook for each in rules} - {each.webhook for each in before}:
        if name not in source.webhooks:
            raise S3Error.of(
                "InvalidArgument",
                f"there is no webhook {name}: an admin defines it in the setting s3.webhooks",
            )
    rules = [continued(each, before, source.sequence) for each in rules]
    rules = [each._replace(id=each.id or secrets.token_hex(8)) for each in rules]
    await permit.configure(documents={DOCUMENT: pack_rules(source.cluster_id, rules)})
    await call.respond()


def _asker(call: Call, permit: Permit) -> ReadEventsRequest:
    """The fields that say what the caller may see."""
    bucket, scope = permit.bucket, ObjectScope(as_owner=permit.is_guest)
    if call.caller is not None and not permit.is_guest:
        rights = call.caller.person.rights
        grant = next((each for each in rights.shares if each.share == bucket.share), None)
        if user := rights.user if grant is None else user_with(rights.user, grant):
            scope = ObjectScope(uid=user.uid, gid=user.gid, groups=sorted(user.groups))
    sees_versions = permit.decide("ListBucketVersions", "") is not AccessReason.DENIED
    return ReadEventsRequest(bucket=bucket.root, scope=scope, sees_versions=sees_versions)


async def listen(call: Call) -> None:
    """ListenBucketNotification: a line of JSON for each event. It needs the right to list the prefix."""
    if call.query.keys() & {"delimiter", "max-keys"}:  # they would pass a policy, and limit nothing
        raise S3Error.of("InvalidArgument", "a listener gives only events, prefix and suffix")
    permit = await allow(call, "ListBucket", fresh=True)
    names = [value for name, value in call.target.pairs if name == "events"]
    # By default mc and minio-py also ask for reads. A stream promises nothing beyond its connection.
    known = [each for each in names if each in EVENT_NAMES] or names
    events, prefix, suffix = checked_filter(known, call.query.get("prefix", ""), call.query.get("suffix", ""))
    request = ReadEventsRequest(
        name=permit.bucket.name,
        region=call.services.config.region,
        events=events,
        prefix=prefix,
        suffix=suffix,
        after=(await _source(call)).sequence,
    )
    call.reply_headers |= {
        "Content-Type": "text/event-stream",
        "Cache-Control": "no-cache",
        "X-Accel-Buffering": "no",  # for nginx
    }
    await call.exchange.respond(200, _PING, -1)
    root = permit.bucket.root
    while permit.bucket.root == root:
        try:
            lines = await _next_lines(call, permit, request)
        except UnavailableError:  # the next master goes on at the same entry
            lines = b""
            await trio.sleep(_PAUSE_S)
        await call.exchange.connection.send(lines or _PING)


async def _next_lines(call: Call, permit: Permit, request: ReadEventsRequest) -> bytes:
    """Advances `request`. Raises WormError if the caller has lost its rights."""
    asker = _asker(call, permit)
    request.ClearField("scope")
    request.ClearField("sees_versions")
    request.MergeFrom(asker)
    reply = await call.services.node.call(m.BUCKETS_READ_EVENTS, request)
    await call.refresh_rights()
    with call.about("", call.headers) as own:  # else each round would hold one more use of the session
        checked = Permit(own, "ListBucket", request.name)
        await checked.check(fresh=True)
    permit.bucket, permit.is_guest = checked.bucket, checked.is_guest
    if _asker(call, permit) != asker:  # the events were chosen by other rights
        return b""
    request.after, request.skip = reply.after, reply.skip
    return "".join([f'{{"Records":[{each}]}}\n' for each in reply.records]).encode()
