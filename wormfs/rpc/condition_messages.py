"""Conditions (core/namespace/conditions.py) to and from their messages."""

from wormfs.core.namespace.conditions import Condition, Versions, version_of
from wormfs.rpc.v1 import filesystem_pb2 as pb


def from_condition(condition: Condition | None) -> pb.EntryCondition | None:
    """The message; None for no condition."""
    if condition is None:
        return None
    return pb.EntryCondition(match=_message(condition.match), none_match=_message(condition.none_match))


def to_condition(message: pb.EntryCondition) -> Condition:
    """The condition of a message."""
    return Condition(
        _versions(message.match) if message.HasField("match") else None,
        _versions(message.none_match) if message.HasField("none_match") else None,
    )


def _message(versions: Versions | None) -> pb.EntryVersions | None:
    if versions is None:
        return None
    return pb.EntryVersions(listed=[each._asdict() for each in versions.listed], every=versions.every)


def _versions(message: pb.EntryVersions) -> Versions:
    return Versions(tuple(map(version_of, message.listed)), message.every)
