"""Between protocol messages and the core's records and events. On the hot path: keep it flat."""

from collections.abc import Callable, Iterable
from dataclasses import asdict
from operator import attrgetter
from typing import Any, NamedTuple

from wormfs.core import events as ev
from wormfs.core.errors import NewerProgramError
from wormfs.core.features import stored_features
from wormfs.core.model.bookings import HourItem
from wormfs.core.model.inode_flags import shown_flags
from wormfs.core.model.jobs import Job
from wormfs.core.model.mirrors import Mirror, MirrorPeer
from wormfs.core.model.records import (
    HostedDay,
    InlineChecksum,
    InlineRange,
    Inode,
    RangePatches,
    Span,
    Stripe,
)
from wormfs.core.types import Codec, Cold, Policy
from wormfs.rpc.access_messages import api_key_message, api_key_record, rights_message, rights_record
from wormfs.rpc.account_messages import account_message, account_record, login_message, login_record
from wormfs.rpc.enrollment_messages import (
    certificate_message,
    certificate_record,
    token_message,
    token_record,
)
from wormfs.rpc.inline_ranges import inline_message, inline_records
from wormfs.rpc.v1 import event_pb2, job_pb2, types_pb2


def attributes_message(row: Inode) -> types_pb2.Attributes:
    """An inode's attributes as clients see them."""
    message = types_pb2.Attributes()
    fill_attributes(message, row)
    return message


def fill_attributes(message: types_pb2.Attributes, row: Inode) -> None:
    """Fill an empty message in its final place. Fields that are often 0 are set only if need be."""
    message.inode = row.inode
    message.mode = row.mode
    message.nlink = row.nlink
    message.atime_ns = row.atime_ns
    message.mtime_ns = row.mtime_ns
    message.ctime_ns = row.ctime_ns
    message.change = row.change
    message.stripe_size_bytes = row.stripe_size_bytes
    message.birth_ns = row.birth_ns
    message.policy = row.policy
    if row.uid or row.gid:
        message.uid, message.gid = row.uid, row.gid
    if row.size_bytes or row.allocated_bytes:
        message.size_bytes, message.allocated_bytes = row.size_bytes, row.allocated_bytes
    if row.rdev or row.flags or row.share:
        message.rdev, message.flags, message.share = row.rdev, row.flags and shown_flags(row.flags), row.share
    if row.target:
        message.inline_xattrs = row.inline_xattrs


def hole_messages(holes: Iterable[Span]) -> list[types_pb2.Hole]:
    """The messages for a stripe's holes."""
    return [types_pb2.Hole(offset_bytes=offset, length_bytes=length) for offset, length in holes]


def hole_records(messages: Iterable[types_pb2.Hole]) -> tuple[Span, ...]:
    """A stripe's holes from their messages."""
    return tuple([Span(message.offset_bytes, message.length_bytes) for message in messages])


def stripe_message(stripe: Stripe) -> types_pb2.Stripe:
    """A stripe's record."""
    return types_pb2.Stripe(
        index=stripe[0],
        stripe_id=stripe[1],
        codec=stripe[2],  # type: ignore[arg-type]
        k=stripe[3],
        m=stripe[4],
        chunk_length_bytes=stripe[5],
        length_bytes=stripe[6],
        valid_bytes=stripe[7],
        disks=stripe[8],
        holes=hole_messages(stripe[9]),
        policy=stripe[10],
        file=stripe[11],
        seal=stripe[12],
        compressed_bytes=stripe[13],
    )


def stripe_record(message: types_pb2.Stripe) -> Stripe:
    """A stripe's record from its message."""
    return Stripe(
        message.index,
        message.stripe_id,
        message.codec,
        message.k,
        message.m,
        message.chunk_length_bytes,
        message.length_bytes,
        message.valid_bytes,
        tuple(message.disks),
        hole_records(message.holes),
        message.policy,
        message.file,
        message.seal,
        message.compressed_bytes,
    )


def inline_messages(inline: Iterable[InlineRange]) -> list[types_pb2.Extent]:
    """Inline ranges with their bytes."""
    return [inline_message(*inline_range) for inline_range in inline]


def patch_messages(patches: Iterable[tuple[int, bytes]]) -> list[types_pb2.RangePatches]:
    """The messages for the patches of stripes."""
    return [types_pb2.RangePatches(index=index, packed=packed) for index, packed in patches]


def patch_records(messages: Iterable[types_pb2.RangePatches]) -> tuple[RangePatches, ...]:
    """The patches of stripes from their messages."""
    return tuple([RangePatches(message.index, message.packed) for message in messages]) if messages else ()


def policy_message(policy: Policy) -> types_pb2.Policy:
    """A policy."""
    return types_pb2.Policy(
        k=policy.k,
        m=policy.m,
        chunk_size_bytes=policy.chunk_size_bytes,
        codec=int(policy.codec),  # type: ignore[arg-type]
        disk_class=policy.disk_class,
        cold=asdict(policy.cold) if policy.cold else None,
        is_cold=policy.is_cold,
    )


def policy_record(message: types_pb2.Policy) -> Policy:
    """A policy from its message."""
    given = message.cold
    cold = Cold(given.k, given.m, given.disk_class, given.after_s) if message.HasField("cold") else None
    codec = Codec(message.codec)
    return Policy(
        message.k, message.m, message.chunk_size_bytes, codec, message.disk_class, cold, message.is_cold
    )


def job_message(job: Job) -> job_pb2.Job:
    """A job."""
    return job_pb2.Job(**job._asdict())


def job_record(message: job_pb2.Job) -> Job:
    """A job from its message."""
    values = {name: getattr(message, name) for name in Job._fields}
    values.update(disks=tuple(message.disks), found=tuple(message.found))
    return Job(**values)


def mirror_message(mirror: Mirror) -> event_pb2.MirrorRecord:
    """A mirror."""
    return event_pb2.MirrorRecord(**mirror._asdict())


def mirror_record(message: event_pb2.MirrorRecord) -> Mirror:
    """A mirror from its message."""
    return Mirror._make(attrgetter(*Mirror._fields)(message))


def peer_message(peer: MirrorPeer) -> event_pb2.PeerRecord:
    """A peer of mirrors."""
    return event_pb2.PeerRecord(**peer._asdict())


def peer_record(message: event_pb2.PeerRecord) -> MirrorPeer:
    """A peer from its message."""
    peer = MirrorPeer._make(attrgetter(*MirrorPeer._fields)(message))
    return peer._replace(
        addresses=tuple(message.addresses), accounts=tuple(message.accounts), left_out=tuple(message.left_out)
    )


_item_values = attrgetter(*HourItem._fields)
_FILL: dict[str, Callable[[Any, Any], object]] = {
    "rights": lambda message, rights: message.CopyFrom(rights_message(rights)),
    "account": lambda message, account: message.CopyFrom(account_message(account)),
    "api_key": lambda message, key: message.CopyFrom(api_key_message(key)),
    "login": lambda message, login: message.CopyFrom(login_message(login)),
    "numbers": lambda messages, numbers: messages.extend(numbers),
    "token": lambda message, token: message.CopyFrom(token_message(token)),
    "certificate": lambda message, certificate: message.CopyFrom(certificate_message(certificate)),
    "hosted_days": lambda messages, days: [messages.add(**day._asdict()) for day in days],
    "mirror": lambda message, mirror: message.CopyFrom(mirror_message(mirror)),
    "peer": lambda message, peer: message.CopyFrom(peer_message(peer)),
    "job": lambda message, job: message.CopyFrom(job_message(job)),
    "hour_items": lambda messages, items: [messages.add(**item._asdict()) for item in items],
    "disks": lambda messages, disks: messages.extend(disks),
    "features": lambda messages, features: messages.extend(features),
    "directories": lambda messages, directories: messages.extend(directories),
    "removed": lambda messages, shares: messages.extend(shares),
    "indexes": lambda messages, indexes: messages.extend(indexes),
    "policy": lambda message, policy: message.CopyFrom(policy_message(policy)),
    "stripes": lambda messages, stripes: messages.extend([stripe_message(stripe) for stripe in stripes]),
    "extents": lambda messages, inline: messages.extend(inline_messages(inline)),
    "patches": lambda messages, patches: messages.extend(patch_messages(patches)),
    "checksums": lambda messages, checksums: [messages.add(**each._asdict()) for each in checksums],
    "gaps": lambda messages, gaps: [messages.add(**gap._asdict()) for gap in gaps],
    "lengths_bytes": lambda messages, lengths_bytes: messages.extend(lengths_bytes),
    "addresses": lambda messages, addresses: messages.extend(addresses),
    "stripe_ids": lambda messages, stripe_ids: messages.extend(stripe_ids),
    "inodes": lambda messages, inodes: messages.extend(inodes),
    "offsets_bytes": lambda messages, offsets_bytes: messages.extend(offsets_bytes),
    "runs": lambda messages, runs: messages.extend(runs),
    "atimes_ns": lambda messages, atimes_ns: messages.extend(atimes_ns),
}
_TO_RECORD: dict[str, Callable[[Any], Any]] = {
    "rights": rights_record,
    "account": account_record,
    "api_key": api_key_record,
    "login": login_record,
    "numbers": tuple,
    "token": token_record,
    "certificate": certificate_record,
    "hosted_days": lambda messages: tuple(
        map(HostedDay._make, map(attrgetter(*HostedDay._fields), messages))
    ),
    "job": job_record,
    "mirror": mirror_record,
    "peer": peer_record,
    "hour_items": lambda messages: tuple([HourItem._make(_item_values(each)) for each in messages]),
    "disks": tuple,
    "features": stored_features,
    "directories": tuple,
    "removed": tuple,
    "indexes": tuple,
    "policy": policy_record,
    "stripes": lambda messages: tuple(map(stripe_record, messages[:])),
    "extents": lambda messages: inline_records(messages[:]),
    "patches": patch_records,
    "checksums": lambda messages: tuple(
        map(InlineChecksum._make, map(attrgetter(*InlineChecksum._fields), messages))
    ),
    "gaps": hole_records,
    "lengths_bytes": tuple,
    "addresses": tuple,
    "stripe_ids": tuple,
    "inodes": tuple,
    "offsets_bytes": tuple,
    "runs": tuple,
    "atimes_ns": tuple,
}
_OPTIONAL = {ev.AttributesSet: ("mode", "uid", "gid", "atime_ns", "mtime_ns", "inline_xattrs")}


class _Shape(NamedTuple):
    """How one kind of event goes to its message and back; field names are the same on both sides."""

    kind: str  # the field of Event's oneof
    event: type[Any]
    names: tuple[str, ...]
    get: Callable[[Any], tuple[Any, ...]]
    to_record: tuple[tuple[int, Callable[[Any], Any]], ...]  # of fields that are no plain values, by place
    optional: tuple[tuple[int, str], ...]


def _no_values(_: Any) -> tuple[Any, ...]:
    return ()


def _shape(event: type[Any]) -> _Shape:
    names = tuple(event.__dataclass_fields__)
    kind = "".join("_" + letter.lower() if letter.isupper() else letter for letter in event.__name__)[1:]
    get: Callable[[Any], tuple[Any, ...]]
    if names:
        getter = attrgetter(*names)
        get = getter if len(names) > 1 else (lambda value: (getter(value),))
    else:
        get = _no_values
    to_record = tuple((at, _TO_RECORD[name]) for at, name in enumerate(names) if name in _TO_RECORD)
    optional = tuple((names.index(name), name) for name in _OPTIONAL.get(event, ()))
    return _Shape(kind, event, names, get, to_record, optional)


_SHAPES = {event: _shape(event) for event in ev.EVENTS}
_BY_KIND = {shape.kind: shape for shape in _SHAPES.values()}


def fill_event(message: event_pb2.Event, event: ev.Event) -> None:
    """Fill an empty message with an event. The message is in its final place, so nothing is copied."""
    shape = _SHAPES[type(event)]
    body = getattr(message, shape.kind)
    body.SetInParent()
    for name in shape.names:
        value = getattr(event, name)
        if not value:
            if shape.optional and value is not None:
                setattr(body, name, value)
        elif name in _FILL:
            _FILL[name](getattr(body, name), value)
        else:
            setattr(body, name, value)


def event_record(message: event_pb2.Event) -> ev.Event:
    """An event from its log record. NewerProgramError when this program does not know its kind."""
    kind = message.WhichOneof("kind")
    if kind is None:
        raise NewerProgramError("the log holds an event of a newer program: upgrade WormFS")
    shape = _BY_KIND[kind]
    body = getattr(message, kind)
    values = list(shape.get(body))
    for at, to_record in shape.to_record:
        values[at] = to_record(values[at])
    for at, name in shape.optional:
        if not body.HasField(name):
            values[at] = None
    event: ev.Event = shape.event(*values)
    return event
