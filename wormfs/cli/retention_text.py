"""Retention rules and locks in words."""

from wormfs.core.model import retention
from wormfs.core.model.retention import Mode
from wormfs.core.values.amounts import DAY_S
from wormfs.rpc.retention_messages import lock_record
from wormfs.rpc.v1 import retention_pb2 as pb


def period_text(period_s: int) -> str:
    """An exact duration, as `--for` takes it: `2555d`, or `1h30m`."""
    parts = []
    for unit, length_s in (("d", DAY_S), ("h", 3600), ("m", 60), ("s", 1)):
        count, period_s = divmod(period_s, length_s)
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts)


def lock_text(lock: pb.RetentionLock) -> str:
    """Such as `governance until 2040-01-01 00:00:00 UTC, legal hold`."""
    return retention.lock_text(lock_record(lock))


def rule_text(rule: pb.RetentionRule) -> str:
    """Such as `compliance for 2555d, quiet period 1h`."""
    quiet = f", quiet period {period_text(rule.quiet_s)}" if rule.quiet_s else ""
    received = " (received: it seals nothing here)" if rule.received else ""
    return f"{Mode(rule.mode).name.lower()} for {period_text(rule.period_s)}{quiet}{received}"
