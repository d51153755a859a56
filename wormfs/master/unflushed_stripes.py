"""Stripes of closed files that the master commits although their mount has not confirmed their flush.

These lists tell workers/stripe_checks.py what to flush and to check. They are in memory only: what a change
of master drops is found by the next read or scrub.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import trio

from wormfs.core.limits import NUMBER_MAX, STRIPE_WIDTH_MAX
from wormfs.rpc.v1 import metadata_pb2

UNCHECKED_MAX = 10_000
FLUSH_S = 8.0
"""A disk that takes longer for a flush counts as failed."""


class StripePlace(NamedTuple):
    """Where a stripe was committed."""

    inode: int
    stripe_index: int
    stripe_id: int


def waits_for_mount(command: metadata_pb2.OwnCommand) -> bool:
    """Whether a delegated command needs a pack or a flush, which the mount's confirmation reports."""
    return command.for_pack or len(command.commit_write.stripes) > 0


def places_of(commands: Iterable[metadata_pb2.OwnCommand]) -> list[StripePlace]:
    """All stripes that these commands commit."""
    return [
        StripePlace(command.commit_write.inode, stripe.index, stripe.stripe_id)
        for command in commands
        for stripe in command.commit_write.stripes
    ]


def replace_failed(
    commands: Sequence[metadata_pb2.OwnCommand], failed: Sequence[metadata_pb2.FailedStripe]
) -> list[StripePlace]:
    """Put their replacements in the place of failed stripes. Returns those that have none."""
    if not failed:
        return []
    by_id = {each.stripe_id: each for each in failed}
    for command in commands:
        for stripe in command.commit_write.stripes:
            found = by_id.get(stripe.stripe_id)
            if found is not None and found.HasField("replacement"):
                stripe.CopyFrom(found.replacement)
    return [place for place in places_of(commands) if place.stripe_id in by_id]


class Flush(NamedTuple):
    """One flush of some disks, for the stripes of some files."""

    disks: set[int]
    inodes: set[int]
    tried: trio.Event


class UnflushedStripes:
    """The disks to flush, and the stripes to check."""

    def __init__(self) -> None:
        self.to_flush: Flush | None = None
        self.flushing: Flush | None = None
        self.to_check: dict[StripePlace, None] = {}
        self.on_added: Callable[[], None] = lambda: None

    def flush(self, commands: Iterable[metadata_pb2.OwnCommand]) -> trio.Event:
        """Have the disks of these commands' stripes flushed. The event is set when that was tried."""
        flush = self.to_flush = self.to_flush or Flush(set(), set(), trio.Event())
        for command in commands:
            for stripe in command.commit_write.stripes:
                flush.disks.update(stripe.disks[:STRIPE_WIDTH_MAX])
                flush.inodes.add(command.commit_write.inode)
        self.on_added()
        return flush.tried

    async def wait_flushed(self, is_used: Callable[[int], bool]) -> None:
        """For an fsync of these inodes: the master commits without waiting for a slow flush."""
        for flush in filter(None, (self.to_flush, self.flushing)):
            if any(map(is_used, flush.inodes)):
                with trio.move_on_after(2 * FLUSH_S):
                    await flush.tried.wait()

    def check(self, places: Iterable[StripePlace]) -> None:
        """Have the chunks of these committed stripes checked."""
        for place in places:
            if len(self.to_check) < UNCHECKED_MAX and max(place) <= NUMBER_MAX:
                self.to_check[place] = None
                self.on_added()
