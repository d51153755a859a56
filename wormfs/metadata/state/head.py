"""The table `head`: single values, such as the last entry applied, and counts.

All of them are in memory, also after the database is closed. `flush` writes changes to the database.
"""

import sqlite3
from typing import Final

from wormfs.core.leases.ordering import EntryOrigin
from wormfs.core.model.records import Counts, Restored

# Values that may differ between states of equal logs: a state that an older program began knows the highest
# numbers only of those nodes and disks that still exist.
_APART = frozenset({"log_id", "last_node", "last_disk", "restored_disk"})
# Replicas with an older program do not know these values, and can follow the log only while they are 0.
_NEWER = frozenset(
    {
        "cluster_policy",
        "compressed_from_bytes",
        "compressed_to_bytes",
        "compression_saved_bytes",
        "last_share",
        "last_trash_entry",
        "last_snapshot",
        "last_share_snapshot",
        "snapshot_schedule",
        "retention_clock_ns",
        "retention_wall_ns",
        "sealed_files",
        "locked_snapshots",
        "legal_holds",
        "packs",
        "fingerprints",
        "features",
        "inherited_keys",
        "former_names",
        "webhooks",
        "maintenance",
        "joins_used",
        "old_inline_left",
        "inline_xattrs_used",
        "new_format_used",
        "access_version",
        "access_enforced",
        "access_closing",
        "trusted",
        "capability_key",
        "capability_key_ns",
        "settled_hours",
        "hour_began_ns",
        "last_payment",
        "closed_accounts",
    }
)
_DEFAULTS: Final[dict[str, int | str]] = {
    "applied": 0,  # sequence of the last entry applied
    "applied_epoch": 0,  # its epoch; differs in a state of another history
    "tail_epoch": 0,  # the tail, see core.leases.ordering
    "tail_sequence": 0,
    "epoch": 0,  # the last mastership
    "master": 0,  # its node
    "log_id": "",  # the log this state belongs to
    "cluster_id": "",
    "cluster_name": "",
    "policy": "1 0 1048576 0",  # number 0: k, m, chunk size, codec
    "cluster_policy": 0,  # the number of the policy that files inherit from the root
    "access_version": 0,  # see core/auth/rights.py
    "access_enforced": 0,
    "access_closing": 0,
    "trusted": "",  # CAs: PEM
    "capability_key": 0,  # see core/auth/capabilities.py
    "capability_key_ns": 0,
    "features": "",  # the enabled ones, sorted, with spaces between them
    "inherited_keys": "",  # words such as `9,4,7`: share 9 also uses the keys of the removed shares 4 and 7
    "former_names": "",  # words such as `photos,4`: share 4 was called photos
    "webhooks": "",  # JSON: see progress.py
    "maintenance": "",  # JSON: see cluster.py
    "new_format_used": 0,  # 1: the state may hold what release 0.3.0 does not know
    "compressed_from_bytes": 0,  # sums over the table compressed_stripes
    "compressed_to_bytes": 0,
    "compression_saved_bytes": 0,  # their difference, with parity
    "old_inline_left": 0,  # 1: some inline ranges may still lack a checksum; see old_inline.py
    "joins_used": 0,  # 1 from the first SlicesAppended on
    "inline_xattrs_used": 0,  # 1 from the first ACL or file capability on
    "packs": 0,  # rows of the tables with these names
    "fingerprints": 0,
    "retention_clock_ns": 0,  # this and the next four: see retention.py
    "retention_wall_ns": 0,
    "sealed_files": 0,
    "locked_snapshots": 0,
    "legal_holds": 0,
    "settled_hours": 0,  # this and the next three: see ledger.py
    "hour_began_ns": 0,
    "last_payment": 0,
    "closed_accounts": 0,
    "last_inode": 0,
    "last_stripe_id": 0,
    "last_session_id": 0,
    "last_share": 0,
    "last_trash_entry": 0,
    "last_snapshot": 0,  # of the whole cluster
    "last_share_snapshot": 0,
    "snapshot_schedule": "",  # see core/namespace/snapshots.py
    "last_node": 0,  # the highest number ever given out: none is used again
    "last_disk": 0,
    "restored_sequence": 0,  # last entry of the backup that the metadata was restored from; else 0
    "restored_stripe_id": 0,  # no stripe up to this one was allocated after the restore: restored.py
    "restored_disk": 0,  # the highest disk number that the restore skipped; else 0
    "inodes": 0,  # counts, see core.model.records.Counts
    "stripes": 0,
    "extents": 0,
    "inline_bytes": 0,
    "garbage_chunks": 0,
    "sessions": 0,
    "orphans": 0,
    "allocations": 0,
}


class StateHead:
    """One value for each key of _DEFAULTS."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self.numbers: dict[str, int] = {}
        self.texts: dict[str, str] = {}
        self._dirty = False

    def load(self) -> None:
        """Read all values from the database; changes that were not flushed are lost."""
        stored = dict(self._connection.execute("SELECT key, value FROM head").fetchall())
        for key, default in _DEFAULTS.items():
            if isinstance(default, int):
                self.numbers[key] = int(stored.get(key, default))
            else:
                self.texts[key] = str(stored.get(key, default))
        self._dirty = False

    def flush(self) -> None:
        """Write changes to the database."""
        if self._dirty:
            self._connection.executemany(
                "INSERT OR REPLACE INTO head VALUES (?, ?)", [*self.numbers.items(), *self.texts.items()]
            )
            self._dirty = False

    def set_number(self, key: str, number: int) -> None:
        """Replace a number."""
        self.numbers[key] = number
        self._dirty = True

    def set_text(self, key: str, text: str) -> None:
        """Replace a text."""
        self.texts[key] = text
        self._dirty = True

    def raise_to(self, key: str, number: int) -> None:
        """Replace a number by a higher one; a lower one changes nothing."""
        if number > self.numbers[key]:
            self.numbers[key] = number
            self._dirty = True

    def count(self, key: str, delta: int) -> None:
        """Add to a number."""
        self.numbers[key] += delta
        self._dirty = True

    def counts(self) -> Counts:
        """How much the state holds."""
        numbers = self.numbers
        return Counts(*(numbers[field] for field in Counts._fields))

    def digested(self) -> list[tuple[str, int | str]]:
        """Every value that equal logs make equal, by key."""
        items: list[tuple[str, int | str]] = [*self.numbers.items(), *self.texts.items()]
        return sorted(item for item in items if item[0] not in _APART and (item[1] or item[0] not in _NEWER))

    @property
    def applied(self) -> int:
        """Sequence of the last entry applied."""
        return self.numbers["applied"]

    @property
    def applied_epoch(self) -> int:
        """Epoch of the last entry applied."""
        return self.numbers["applied_epoch"]

    @property
    def tail(self) -> EntryOrigin:
        """The state's tail, see core.leases.ordering."""
        return tuple.__new__(EntryOrigin, (self.numbers["tail_epoch"], self.numbers["tail_sequence"]))

    def set_applied(self, sequence: int, epoch: int, tail: EntryOrigin) -> None:
        """Note that a whole entry was applied."""
        numbers = self.numbers
        numbers["applied"] = sequence
        numbers["applied_epoch"] = epoch
        numbers["tail_epoch"], numbers["tail_sequence"] = tail
        self._dirty = True

    @property
    def log_id(self) -> str:
        """The log this state belongs to."""
        return self.texts["log_id"]

    def set_log_id(self, log_id: str) -> None:
        """Bind the state to a log."""
        self.set_text("log_id", log_id)

    @property
    def restored(self) -> Restored:
        """The backup that this metadata came back from."""
        return Restored(self.numbers["restored_sequence"], self.numbers["restored_stripe_id"])

    def set_restored(self, restored: Restored) -> None:
        """Remember the backup that this metadata came back from."""
        self.set_number("restored_sequence", restored.sequence)
        self.set_number("restored_stripe_id", restored.stripe_id)
