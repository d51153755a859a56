"""Counts what a client exchanges with the cluster, to compare it with what its programs read and write."""

from dataclasses import dataclass


@dataclass(slots=True)
class LinkMeter:
    """Whole frames, with their raw data, on all connections of one client.

    Chunks that the client reads from the disks of its own machine count as received.
    """

    sent_bytes: int = 0
    received_bytes: int = 0

    def move_to(self, other: LinkMeter) -> None:
        """Add the counts to another meter, and begin again at zero."""
        other.sent_bytes += self.sent_bytes
        other.received_bytes += self.received_bytes
        self.sent_bytes = self.received_bytes = 0
