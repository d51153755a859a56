"""The tables of packs and fingerprints. While one is empty, nothing reads or writes it."""

import sqlite3
from collections.abc import Callable

from wormfs.core.model.stripe_notes import Fingerprint, Pack
from wormfs.metadata.state.head import StateHead


class StripeNoteRows:
    """Implements wormfs.core.model.stripe_notes.StripeNotes."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._numbers = head.numbers
        self._count = head.count
        self.on_released: Callable[[int], None] | None = None
        """Gets the id of each pack that still has owners, but of which they may need less now."""

    @property
    def pack_count(self) -> int:
        """How many packs there are; costs nothing."""
        return self._numbers["packs"]

    def pack(self, stripe_id: int) -> Pack | None:
        """The pack with this id; None for any other stripe."""
        if not self._numbers["packs"]:
            return None
        row = self._execute("SELECT * FROM packs WHERE stripe_id = ?", (stripe_id,)).fetchone()
        return None if row is None else Pack(*row)

    def packs_after(self, stripe_id: int, limit: int) -> list[int]:
        """The next ids of packs."""
        query = "SELECT stripe_id FROM packs WHERE stripe_id > ? ORDER BY stripe_id LIMIT ?"
        return [found for (found,) in self._execute(query, (stripe_id, limit))]

    def note_released(self, stripe_id: int) -> None:
        """A stripe has lost an owner, and has others."""
        if self.on_released is not None and self.pack(stripe_id) is not None:
            self.on_released(stripe_id)

    def fingerprint(self, stripe_id: int) -> Fingerprint | None:
        """A stripe's fingerprint, if it was taken."""
        row = self._execute("SELECT * FROM fingerprints WHERE stripe_id = ?", (stripe_id,)).fetchone()
        return None if row is None else Fingerprint(*row)

    def with_digest(self, digest: bytes, limit: int) -> list[Fingerprint]:
        """The fingerprints with this digest, the newest stripe first."""
        query = "SELECT * FROM fingerprints WHERE digest = ? ORDER BY stripe_id DESC LIMIT ?"
        return [Fingerprint(*row) for row in self._execute(query, (digest, limit))]

    def put_pack(self, pack: Pack) -> None:
        """Note a new pack."""
        self._execute("INSERT INTO packs VALUES (?, ?, ?)", pack)
        self._count("packs", 1)

    def put_fingerprint(self, fingerprint: Fingerprint) -> None:
        """Make or replace."""
        self._forget_fingerprint(fingerprint.stripe_id)
        self._execute("INSERT INTO fingerprints VALUES (?, ?, ?, ?)", fingerprint)
        self._count("fingerprints", 1)

    def follow(self, stripe_id: int, new_stripe_id: int, inode: int, index: int) -> None:
        """A stripe's bytes have another id now. `inode` and `index`: one of its owners."""
        if self._numbers["packs"]:
            self._execute("UPDATE packs SET stripe_id = ? WHERE stripe_id = ?", (new_stripe_id, stripe_id))
        if self._numbers["fingerprints"]:
            self._execute(
                "UPDATE fingerprints SET stripe_id = ?, inode = ?, stripe_index = ? WHERE stripe_id = ?",
                (new_stripe_id, inode, index, stripe_id),
            )

    def forget(self, stripe_id: int) -> None:
        """Remove all notes about a stripe."""
        if self._numbers["packs"]:
            self._count(
                "packs", -self._execute("DELETE FROM packs WHERE stripe_id = ?", (stripe_id,)).rowcount
            )
        self._forget_fingerprint(stripe_id)

    def _forget_fingerprint(self, stripe_id: int) -> None:
        if self._numbers["fingerprints"]:
            gone = self._execute("DELETE FROM fingerprints WHERE stripe_id = ?", (stripe_id,)).rowcount
            self._count("fingerprints", -gone)
