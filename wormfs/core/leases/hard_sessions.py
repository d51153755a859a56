"""What the log tells a new master about a session: whether it is a hard mount's, and whether it lost locks.

It is the end of the session's label, because release 0.5.0 can store that.
"""

HARD = " (hard)"
EXPIRED = " (hard, expired)"
"""The session has no leases, so the grace period need not wait for it."""
LOST_LOCKS = " (lost locks)"
"""Its claims of locks must be refused (lock_table.py). It precedes the other marks, which 0.6.0 looks for."""


def is_hard(label: str) -> bool:
    """Whether it is the label of a hard mount's session."""
    return label.endswith((HARD, EXPIRED))


def marked(label: str, mark: str) -> str:
    """The label with HARD, EXPIRED or nothing at its end."""
    while is_hard(label):
        label = label.removesuffix(HARD).removesuffix(EXPIRED)
    return label + mark


def has_lost_locks(label: str) -> bool:
    """Whether a label has LOST_LOCKS."""
    return marked(label, "").endswith(LOST_LOCKS)


def with_lost_locks(label: str, *, has_lost: bool) -> str:
    """The label with or without LOST_LOCKS. Its other mark stays."""
    start = marked(label, "")
    return start.removesuffix(LOST_LOCKS) + (LOST_LOCKS if has_lost else "") + label[len(start) :]
