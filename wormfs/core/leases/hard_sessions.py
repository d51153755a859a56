"""What the log tells a new master about the session of a hard mount.

It is the end of the session's label, because release 0.5.0 can store that.
"""

HARD = " (hard)"
EXPIRED = " (hard, expired)"
"""The session has no leases, so the grace period need not wait for it."""


def is_hard(label: str) -> bool:
    """Whether it is the label of a hard mount's session."""
    return label.endswith((HARD, EXPIRED))


def marked(label: str, mark: str) -> str:
    """The label with HARD, EXPIRED or nothing at its end."""
    while is_hard(label):
        label = label.removesuffix(HARD).removesuffix(EXPIRED)
    return label + mark
