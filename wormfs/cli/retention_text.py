"""Retention rules and locks in words."""

from wormfs.core.model import retention
from wormfs.rpc.retention_messages import lock_record, rule_record
from wormfs.rpc.v1 import retention_pb2 as pb


def lock_text(lock: pb.RetentionLock) -> str:
    """Such as `governance until 2040-01-01 00:00:00 UTC, legal hold`."""
    return retention.lock_text(lock_record(lock))


def rule_text(rule: pb.RetentionRule) -> str:
    """Such as `compliance for 2555d, quiet period 1h`."""
    return retention.rule_text(rule_record(rule))
