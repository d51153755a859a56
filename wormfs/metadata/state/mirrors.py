"""Mirrors and their peers, all in memory. Their rows hold messages of event.proto."""

import sqlite3

from wormfs.core.model.mirrors import Mirror, MirrorPeer, MirrorRole
from wormfs.metadata.state.convert import mirror_message, mirror_record, peer_message, peer_record
from wormfs.rpc.v1 import event_pb2


class MirrorRows:
    """Implements wormfs.core.model.mirrors.Mirrors. Can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute
        self.all: dict[int, Mirror] = {}
        self.peers: dict[str, MirrorPeer] = {}
        self.read_only: set[int] = set()
        """The shares whose mirrors are no plain sources."""

    def load(self) -> None:
        """Read the tables."""
        rows = self._execute("SELECT share, record FROM mirrors ORDER BY share")
        self.all = {share: mirror_record(event_pb2.MirrorRecord.FromString(each)) for share, each in rows}
        self.read_only = {share for share, each in self.all.items() if each.role != MirrorRole.SOURCE}
        rows = self._execute("SELECT id, record FROM mirror_peers ORDER BY id")
        self.peers = {peer: peer_record(event_pb2.PeerRecord.FromString(each)) for peer, each in rows}

    def shown(self, share: int) -> int:
        """The number of the snapshot that a share's users see; 0: they see the share itself."""
        return self.all[share].shown if share in self.read_only else 0

    def put(self, mirror: Mirror) -> None:
        """Make or replace."""
        self._execute(
            "INSERT INTO mirrors VALUES (?1, ?2, x'') ON CONFLICT (share) DO UPDATE SET record = ?2",
            (mirror.share, mirror_message(mirror).SerializeToString()),
        )
        self.all[mirror.share] = mirror
        if mirror.role == MirrorRole.SOURCE:
            self.read_only.discard(mirror.share)
        else:
            self.read_only.add(mirror.share)

    def delete(self, share: int) -> None:
        """Remove a share's mirror, if it has one."""
        if self.all.pop(share, None) is not None:
            self._execute("DELETE FROM mirrors WHERE share = ?", (share,))
            self.read_only.discard(share)

    def settings(self, share: int) -> bytes:
        """The serialized ShareSettings that a target has received last. Needs the database."""
        row = self._execute("SELECT settings FROM mirrors WHERE share = ?", (share,)).fetchone()
        return b"" if row is None else bytes(row[0])

    def put_settings(self, share: int, packed: bytes) -> None:
        """Replace them."""
        self._execute("UPDATE mirrors SET settings = ? WHERE share = ?", (packed, share))

    def put_peer(self, peer: MirrorPeer) -> None:
        """Make or replace."""
        row = peer.id, peer_message(peer).SerializeToString()
        self._execute("INSERT OR REPLACE INTO mirror_peers VALUES (?, ?)", row)
        self.peers[peer.id] = peer

    def delete_peer(self, peer: str) -> None:
        """Remove one."""
        self._execute("DELETE FROM mirror_peers WHERE id = ?", (peer,))
        self.peers.pop(peer, None)
