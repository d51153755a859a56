"""The part of the state that holds retention. A subject is a file's inode, or `snapshot_subject`."""

from collections.abc import Mapping
from typing import Protocol

from wormfs.core.model.retention import Rule, StoredLock, Tick


class RetentionView(Protocol):
    """Retention, as `decide` may see it."""

    @property
    def rules(self) -> Mapping[int, Rule]:
        """The directories that have a rule of their own."""

    @property
    def tick(self) -> Tick:
        """The last tick of the retention clock."""

    def lock(self, subject: int) -> StoredLock:
        """A subject's lock; an empty one if it has none."""

    def last_locked_inode(self) -> int:
        """No inode with a higher number is in a locked snapshot."""

    def quiet_over_s(self, inode: int) -> int:
        """The length of a file's quiet period if it is over; else 0."""

    def next_scan(self) -> tuple[int, bytes] | None:
        """The arguments of a `put_scan` that is not done."""

    def is_pinned(self, directory: int) -> bool:
        """Whether a directory has a rule, or a rule or a sealed file anywhere below it."""


class RetentionTable(RetentionView, Protocol):
    """Retention, as `apply` may change it."""

    def set_tick(self, tick: Tick) -> None:
        """Set the clock. From the first tick on, release 0.4.0 refuses the state."""

    def put_rule(self, directory: int, rule: Rule | None) -> None:
        """Make, replace or remove a rule."""

    def put_lock(self, subject: int, stored: StoredLock) -> None:
        """Make or replace a lock. An empty one removes it."""

    def pinned_by(self, inode: int) -> list[int]:
        """The directories that an inode pins directly."""

    def put_pin(self, directory: int, inode: int) -> None:
        """Note that an inode pins a directory."""

    def delete_pin(self, directory: int, inode: int) -> bool:
        """Remove such a note. False: there was none."""

    def watch(self, inode: int, quiet_s: int, now_ns: int) -> None:
        """Begin a file's quiet period. A file that was sealed before must be written first."""

    def restart_quiet(self, inode: int, now_ns: int | None) -> None:
        """Begin a watched file's quiet period again. None: only at its next write."""

    def unwatch(self, inode: int) -> None:
        """Forget a file's quiet period."""

    def put_scan(self, directory: int, after: bytes | None) -> None:
        """Note that a directory's entries behind `after` are yet to be watched. None: none are."""
