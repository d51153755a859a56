"""What the client knows of inodes without asking the master, besides the states of open files."""

import trio

from wormfs.client.caches.access_times import AccessTimes
from wormfs.client.caches.fetched_ahead import FetchedAhead
from wormfs.client.caches.holdings import Holdings
from wormfs.client.caches.known_directories import KnownDirectories
from wormfs.client.caches.misses import Misses
from wormfs.client.caches.scans import Scans
from wormfs.client.caches.sweeps import Sweeps
from wormfs.client.content.entries import KernelCache
from wormfs.client.master.lease import recalled_inodes
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.core.state import Touch
from wormfs.rpc.v1 import metadata_pb2


class Caches:
    """All metadata caches of a client, so that a recall reaches each of them.

    Each cache says what it holds.
    """

    def __init__(self, session: ClientSession, kernel: KernelCache, options: ClientOptions) -> None:
        self.directories = KnownDirectories(trio.current_time, names=kernel.one_change_at_a_time)
        self.ahead = FetchedAhead(trio.current_time, options.ahead_bytes)
        self.scans = Scans()
        self.sweeps = Sweeps(options.ahead_bytes)
        self.holdings = Holdings(session)
        self.misses = Misses(self.scans.was_listed)
        self.access_times = AccessTimes(session, kept=options.access_times)

    def place(self, inode: int) -> tuple[int, bytes] | None:
        """A directory and a name under which a program has found an inode lately. Only a hint."""
        found = self.ahead.by_inode(inode)
        return self.scans.place(inode) if found is None else (found.page.directory, found.entry.name)

    def recalled(self, recall: metadata_pb2.Recall) -> None:
        """Another mount changes what the recall names."""
        self.access_times.forget(recall.inode)
        if recall.exclusive_inodes:
            self.holdings.drop(inode for inode in recall.exclusive_inodes if inode)
        elif recall.exclusive:
            self.holdings.clear()
        elif recall.directories:
            self.ahead.clear()
            for inode in recalled_inodes(recall):
                self.directories.drop(inode)
        elif not recall.lock_right:
            if recall.names:
                self.misses.changed_by_other(recall.inode)
            if recall.names and not recall.data:
                self.directories.changed_by_other(recall.inode, recall.names)
            else:
                self.directories.drop(recall.inode)
            self.ahead.recalled(recall)

    def changed(self, touch: Touch) -> None:
        """This mount has answered a change by itself."""
        self.directories.drop(touch.inode)
        if not self.ahead.is_empty:
            self.ahead.drop_inode(touch.inode)
            for name in touch.names:
                self.ahead.drop_name(touch.inode, name)

    def clear(self) -> None:
        """No lease can be trusted any more."""
        self.directories.clear()
        self.ahead.clear()
        self.holdings.clear()
