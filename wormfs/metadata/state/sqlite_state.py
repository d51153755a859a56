"""The state port on SQLite: one connection, one thread, an open transaction committed in batches.

The state has a part for each subject: `state.names.get(...)`, `state.content.stripe(...)`. Inode rows,
replies and the head are kept in Python, and flushed before a commit or a query needs them. The head
holds the applied sequence, so each commit stores the changes together with it. The file is a cache of log and
checkpoints: nothing is lost with it, or with its last batches.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from wormfs.core.model.patches import overlay_index, page_of
from wormfs.metadata.database import BackgroundWrite, StateConnection, connect, connect_first
from wormfs.metadata.page_checksums import FRAME_HEADER_BYTES, PAGE_BYTES, WAL_HEADER_BYTES, wal_path
from wormfs.metadata.state.access import SqliteAccess, SqliteAccounts, SqliteEnrollment
from wormfs.metadata.state.allocations import SqliteAllocations, SqliteGarbage, UncheckedRows
from wormfs.metadata.state.cluster import ConfigRows, SqliteCluster, SqliteFeatures
from wormfs.metadata.state.content import SqliteContent
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.inodes import SqliteInodes
from wormfs.metadata.state.ledger import LedgerRows
from wormfs.metadata.state.mirrors import MirrorRows
from wormfs.metadata.state.names import SqliteNames
from wormfs.metadata.state.old_inline import OldInlineRows
from wormfs.metadata.state.policies import SpaceSettingRows, SqlitePolicies
from wormfs.metadata.state.progress import JobRows, SqliteHostedDays, WebhookPositions
from wormfs.metadata.state.relocation import SqliteRelocation
from wormfs.metadata.state.retention import RetentionRows
from wormfs.metadata.state.schema import migrate
from wormfs.metadata.state.sessions import SqliteSessions
from wormfs.metadata.state.shares import SqliteShareKeys, SqliteShares
from wormfs.metadata.state.snapshots import SnapshotRows
from wormfs.metadata.state.stripe_index import StripeIndex
from wormfs.metadata.state.stripe_notes import StripeNoteRows
from wormfs.metadata.state.totals import QuotaRows, TotalsTables
from wormfs.metadata.state.trash import TrashRows
from wormfs.metadata.state.undo_records import SqliteUndoRecords

WAL_KEPT_BYTES = 64 << 20
"""The write-ahead log's file is used again, not cut: freeing its blocks would stall the event loop."""


class StateSize(NamedTuple):
    """The length of a database once its write-ahead log is moved, and that length without free pages."""

    total_bytes: int
    used_bytes: int


def set_up(connection: sqlite3.Connection) -> None:
    """Our settings, for writing."""
    connection.execute(f"PRAGMA page_size={PAGE_BYTES}")
    connection.execute("PRAGMA journal_mode=WAL")
    connection.execute("PRAGMA synchronous=NORMAL")
    # Checkpoints fsync: they are made in a thread, by move_wal().
    connection.execute("PRAGMA wal_autocheckpoint=0")
    connection.execute(f"PRAGMA journal_size_limit={WAL_KEPT_BYTES}")
    connection.execute("PRAGMA cache_size=-16384")
    connection.execute("PRAGMA temp_store=MEMORY")
    # Debian's default overwrites freed pages: deleting small files would first need their size in free space.
    connection.execute("PRAGMA secure_delete=FAST")


def wal_reaches(path: Path, length_bytes: int) -> bool:
    """Whether the part in use of a state's write-ahead log is about this long, or longer. Raises OSError.

    Frames in use have the salt of the header: https://www.sqlite.org/fileformat2.html#walformat
    """
    with suppress(FileNotFoundError), wal_path(path).open("rb", buffering=0) as wal:
        header = wal.read(WAL_HEADER_BYTES)
        frame_bytes = FRAME_HEADER_BYTES + int.from_bytes(header[8:12])
        wal.seek(WAL_HEADER_BYTES + length_bytes // frame_bytes * frame_bytes)
        return bool(header) and wal.read(FRAME_HEADER_BYTES)[8:16] == header[16:24]
    return False


def move_wal(path: Path) -> None:
    """Move the write-ahead log of a state in use into its file. Blocks.

    Before 3.51.3, SQLite loses pages if a commit resets the log while another connection begins a checkpoint:
    https://www.sqlite.org/wal.html#walresetbug. An open read transaction rules that out. If it reads from the
    log, no commit can reset the log; if it does not, the checkpoint cannot write to the database.
    """
    with closing(connect(path)) as reader, closing(connect(path, writable=True)) as connection:
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM head").fetchone()
        connection.execute("PRAGMA wal_checkpoint(PASSIVE)")


class SqliteState:
    """Implements wormfs.core.state.State. Not thread safe. Raises sqlite3.Error when the disk fails."""

    @classmethod
    def at(cls, path: Path, *, needs_sums: bool = True) -> SqliteState:
        """The state in a file, which is made if need be. Raises OSError, too."""
        connection = connect_first(path, needs_sums=needs_sums)
        try:
            set_up(connection)
            return cls(connection)
        except BaseException:
            connection.close()
            raise

    def __init__(self, connection: sqlite3.Connection) -> None:
        migrate(connection)
        self.connection = connection
        self.background = (
            connection.background if isinstance(connection, StateConnection) else BackgroundWrite()
        )
        self.head = StateHead(connection)
        self.features = SqliteFeatures(connection, self.head)
        self.policies: SqlitePolicies = SqlitePolicies(
            connection,
            self.head,
            lambda: self.stripe_index.note_policy(),  # noqa: PLW0108
        )
        self.stripe_index: StripeIndex = StripeIndex(connection, self.head, self.policies.all)
        self.snapshots = SnapshotRows(connection, self.head)
        self.mirrors = MirrorRows(connection)
        self.kept: SqliteUndoRecords = SqliteUndoRecords(
            connection,
            self.head,
            self.snapshots,
            self.mirrors,
            self.stripe_index,
            lambda inode: self.inodes.get(inode),  # noqa: PLW0108  # made below
            lambda inode, index: self.content.take_stripe(inode, index),  # noqa: PLW0108
            self._patches_purged,
        )
        self.inodes: SqliteInodes = SqliteInodes(connection, self.head, self.kept)
        self.names = SqliteNames(connection, self.inodes, self.kept)
        self.content: SqliteContent = SqliteContent(
            connection, self.head, self.kept, self.stripe_index, self.features
        )
        self.relocation = SqliteRelocation(connection, self.content, self.kept)
        self.old_inline = OldInlineRows(connection, self.head)
        self.allocations = SqliteAllocations(connection, self.head)
        self.garbage = SqliteGarbage(connection, self.head)
        self.unchecked = UncheckedRows(connection)
        self.stripe_notes = StripeNoteRows(connection, self.head)
        self.sessions = SqliteSessions(connection, self.head)
        self.jobs = JobRows(connection)
        self.webhooks = WebhookPositions(self.head)
        self.config = ConfigRows(connection, self.head)
        self.enrollment = SqliteEnrollment(connection)
        self.space_settings = SpaceSettingRows(connection)
        self.shares = SqliteShares(connection, self.head)
        self.share_keys = SqliteShareKeys(connection, self.head)
        self.cluster = SqliteCluster(connection, self.head, self.stripe_index)
        self.access = SqliteAccess(connection, self.head)
        self.accounts = SqliteAccounts(connection)
        self.hosted_days = SqliteHostedDays(connection)
        self.quotas = QuotaRows(connection)
        self.retention = RetentionRows(connection, self.head)
        self.trash = TrashRows(connection, self.head)
        self.ledger = LedgerRows(connection, self.head)
        self.totals = TotalsTables(connection, self.head, self.inodes, self.names)
        self._open = False
        self._size: StateSize | None = None  # as measured last
        self._load()

    def _patches_purged(self, inode: int, index: int) -> None:
        """The file may still own the same pack as its snapshot did, and need less of it."""
        if self.stripe_notes.on_released and (
            pack := self.content.stripe(inode, overlay_index(page_of(index)))
        ):
            self.stripe_notes.note_released(pack.stripe_id)

    def _load(self) -> None:
        """Read again what is kept in Python; changes that were not flushed are lost."""
        self.head.load()
        self.committed_sequence = self.head.applied
        self.features.load()
        self.snapshots.load()
        self.mirrors.load()
        self.inodes.load()
        self.names.load()
        self.totals.load()
        self.quotas.load()
        self.config.load()
        self.retention.load()
        self.trash.load()
        self.ledger.load()
        self.sessions.load()
        self.policies.load()
        self.stripe_index.load()
        self.space_settings.load()
        self.shares.load()
        self.share_keys.load()
        self.cluster.load()
        self.access.load()

    def flush(self) -> None:
        """Write back what is kept in Python, so that queries over tables see it."""
        self.totals.flush()
        self.stripe_index.flush()
        self.inodes.flush()
        self.trash.flush()
        self.sessions.flush()
        self.head.flush()

    def begin(self) -> None:
        """Open a transaction unless one is open."""
        if self.background.must_join:
            self.background.join()
        if not self._open:
            self.connection.execute("BEGIN")
            self._open = True

    @property
    def is_rolled_back(self) -> bool:
        """Whether SQLite has ended the open transaction by itself, as it may after an error."""
        try:
            self.background.join()
        except sqlite3.Error:
            return True
        return self._open and not self.connection.in_transaction

    def commit(self) -> None:
        """Flush and commit the open transaction, if one is."""
        self.background.join()
        if self._open:
            self.flush()
            self.commit_flushed()

    def commit_flushed(self) -> None:
        """Commit the open transaction after a `flush`. It leaves alone what is kept in Python."""
        self.connection.execute("COMMIT")
        self._open, self.committed_sequence = False, self.head.applied

    def rollback(self) -> None:
        """Go back to what was committed last."""
        self.background.join()
        if self._open:
            self.connection.execute("ROLLBACK")
            self._open = False
        self._load()

    @contextmanager
    def all_or_nothing(self) -> Iterator[None]:
        """Take back the body's changes, and no others, when it raises. Commits nothing."""
        self.begin()
        self.flush()
        self.connection.execute("SAVEPOINT body")
        try:
            yield
        except BaseException:
            self.connection.execute("ROLLBACK TO body")
            self.connection.execute("RELEASE body")
            self._load()
            raise
        self.connection.execute("RELEASE body")

    def size(self) -> StateSize:
        """With the changes that are not committed yet. It does not wait for a commit in the background."""
        if self._size is not None and self.background.is_running:
            return self._size
        page_bytes, pages, free_pages = (
            self.connection.execute(f"PRAGMA {name}").fetchone()[0]
            for name in ("page_size", "page_count", "freelist_count")
        )
        self._size = StateSize(pages * page_bytes, (pages - free_pages) * page_bytes)
        return self._size

    def restart_write_ahead_log(self, *, truncate: bool = False) -> None:
        """After `move_wal`: move the changes made since, so that the next write begins the log's file anew.

        Does nothing while a reader (a copy for a checkpoint) uses the log: this thread must not wait for it.
        `truncate`: also give the file's space back.
        """
        self.connection.execute("PRAGMA busy_timeout=0")
        self.connection.execute(f"PRAGMA wal_checkpoint({'TRUNCATE' if truncate else 'RESTART'})")
        self.connection.execute("PRAGMA busy_timeout=5000")

    def begin_write_ahead_log(self) -> None:
        """After a restart of the log: write its first frame. SQLite syncs then, and in no later commit."""
        (version,) = self.connection.execute("PRAGMA user_version").fetchone()
        self.connection.execute(f"PRAGMA user_version={version}")

    def close(self) -> None:
        """Close the connection without committing."""
        with suppress(sqlite3.Error):
            self.background.join()
        with suppress(sqlite3.Error):
            self.connection.close()
