"""The time limit of a call whose raw data may need long on a slow link. Pure: time and traffic are inputs.

A fixed limit cannot tell a slow link from a dead node. TCP needs seven round trips for the first MiB of a
connection, and each chunk waits behind the earlier ones.
"""

from typing import NamedTuple

_LOOKS = 4
"""So often within its timeout a call looks at the traffic."""
_SENT_MIN_BYTES = 16 * 1024
"""The kernel of a stopped node still takes requests. Only raw data adds up to this."""


class Traffic(NamedTuple):
    """The bytes that have crossed a connection."""

    sent_bytes: int = 0  # acknowledged by the other end
    received_bytes: int = 0


class Patience:
    """A call ends when its connection has stood still for `timeout_s`, and after `longest_s` in any case."""

    __slots__ = ("_last_s", "_seen", "_timeout_s", "_until_s", "began_s", "look_s")

    def __init__(self, now_s: float, timeout_s: float, longest_s: float) -> None:
        self.began_s = now_s
        self.look_s = now_s + timeout_s / _LOOKS
        """When to call `goes_on` next. Most calls end before, and cost no look."""
        self._timeout_s = timeout_s
        self._until_s = now_s + timeout_s
        self._last_s = now_s + longest_s
        self._seen: Traffic | None = None

    def goes_on(self, now_s: float, traffic: Traffic) -> bool:
        """Whether the call may wait until the new `look_s`."""
        seen = self._seen
        if seen is None:
            self._seen = traffic
        elif (
            traffic.received_bytes > seen.received_bytes
            or traffic.sent_bytes >= seen.sent_bytes + _SENT_MIN_BYTES
        ):
            self._seen, self._until_s = traffic, min(now_s + self._timeout_s, self._last_s)
        self.look_s = min(now_s + self._timeout_s / _LOOKS, self._until_s)
        return now_s < self._until_s
