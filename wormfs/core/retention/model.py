"""The records that callers of rules.py need. They live in core/model, below the state that holds them."""

from wormfs.core.model.retention import NO_LOCK, PERIOD_MAX_S, SECOND_NS, UNTIL_MAX_NS, Lock, Mode, Rule

__all__ = ["NO_LOCK", "PERIOD_MAX_S", "SECOND_NS", "UNTIL_MAX_NS", "Lock", "Mode", "Rule"]
