"""Between the messages of retention.proto and the records of core/retention."""

from wormfs.core.errors import InvalidError
from wormfs.core.model.retention import NO_LOCK, SECOND_NS, Lock, Mode, Rule
from wormfs.core.retention.actions import Action, LockChange
from wormfs.rpc.v1 import retention_pb2 as pb

PAGE_MAX = 500
"""Paths in one request or reply."""


def mode_record(number: int) -> Mode:
    """A mode. Raises InvalidError."""
    try:
        return Mode(number)
    except ValueError:
        raise InvalidError(f"there is no retention mode {number}: choose governance or compliance") from None


def lock_message(lock: Lock) -> pb.RetentionLock | None:
    """A lock; None for an empty one."""
    return None if lock == NO_LOCK else pb.RetentionLock(**lock._asdict())


def lock_record(message: pb.RetentionLock) -> Lock:
    """A lock from its message. Raises InvalidError."""
    return Lock(mode_record(message.mode), message.until_ns, message.legal_hold)


def rule_message(rule: Rule | None) -> pb.RetentionRule | None:
    """A rule."""
    return None if rule is None else pb.RetentionRule(**rule._asdict())


def rule_record(message: pb.RetentionRule) -> Rule:
    """Raises InvalidError for an unknown mode."""
    return Rule(mode_record(message.mode), message.period_s, message.quiet_s, message.received)


def change_record(request: pb.ChangeLockRequest, now_ns: int) -> LockChange:
    """The change that a request asks for. Raises InvalidError."""
    if int(request.action) not in tuple(Action):
        raise InvalidError("name an action: seal, extend, hold, release or lift")
    action = Action(request.action)
    if bool(request.until_ns) + bool(request.period_s) != (action in (Action.SEAL, Action.EXTEND)):
        raise InvalidError("seal and extend need either a date or a period; the other actions take neither")
    until_ns = now_ns + request.period_s * SECOND_NS if request.period_s else request.until_ns
    return LockChange(action, mode_record(request.mode), until_ns, request.confirmed)
