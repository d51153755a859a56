"""The cluster: its identity, master, nodes and disks, and its settings and enabled features.

The settings and the nodes in maintenance are read from memory.
"""

import json
import sqlite3
from collections.abc import Iterable
from dataclasses import astuple

from wormfs.core.auth.identities import Kind, owner_of
from wormfs.core.events import ConfigSet, NodeMaintenanceSet
from wormfs.core.features import Feature, features_of_release, stored_features
from wormfs.core.model.records import DiskRecord, NodeIdentity, NodeRecord
from wormfs.core.placement.topology import Topology
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.schema import FEATURES_VERSION, INLINE_CHECKSUMS
from wormfs.metadata.state.stripe_index import StripeIndex

DISKS_STEP = 1000
"""More disks than a cluster gets between a backup and its loss, and few enough to type their numbers."""
# Features that are older than the table are also enabled by their first use, which sets a number in the head.
_FIRST_USE = dict.fromkeys(features_of_release((0, 4)), "new_format_used") | {
    Feature.ACLS: "inline_xattrs_used",
    Feature.RETENTION: "retention_wall_ns",
    Feature.JOINED_FILES: "joins_used",
}


class SqliteCluster:
    """Implements wormfs.core.state.ClusterTable. Reads all but nodes and disks from memory."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead, index: StripeIndex) -> None:
        self._index = index
        self._execute = connection.execute
        self._head = head
        # Heartbeats and workers ask for these often, and must not wait for a commit. None: read them again.
        self._nodes: list[NodeRecord] | None = None
        self._disks: list[DiskRecord] | None = None
        self._identities: list[NodeIdentity] | None = None

    def load(self) -> None:
        """Raise the highest numbers in the head to those in the tables."""
        self._nodes = self._disks = self._identities = None
        for table in ("node", "disk"):
            (last,) = self._execute(f"SELECT coalesce(max(number), 0) FROM {table}s").fetchone()
            self._head.numbers[f"last_{table}"] = max(self._head.numbers[f"last_{table}"], last)

    @property
    def id(self) -> str:
        """Empty until the cluster is formed."""
        return self._head.texts["cluster_id"]

    @property
    def name(self) -> str:
        """The cluster's name, for people."""
        return self._head.texts["cluster_name"]

    def set_identity(self, cluster_id: str, name: str) -> None:
        """Set id and name."""
        self._head.set_text("cluster_id", cluster_id)
        self._head.set_text("cluster_name", name)

    @property
    def epoch(self) -> int:
        """The last mastership's number."""
        return self._head.numbers["epoch"]

    def set_epoch(self, epoch: int, node: int) -> None:
        """Set the mastership, and its node (0: none)."""
        self._head.set_number("epoch", epoch)
        self._head.set_number("master", node)

    # --- nodes and disks ----------------------------------------------------------------------

    @property
    def next_node(self) -> int:
        """The next node's number."""
        return self._head.numbers["last_node"] + 1

    @property
    def next_disk(self) -> int:
        """The next disk's number."""
        return self._head.numbers["last_disk"] + 1

    def skip_disk_numbers(self) -> None:
        """Leave out the numbers that lost entries may have given to disks."""
        self._head.count("last_disk", DISKS_STEP)
        self._head.set_number("restored_disk", self._head.numbers["last_disk"])

    def is_skipped_disk(self, number: int) -> bool:
        """Whether the last `skip_disk_numbers` has left out this number."""
        return 0 <= self._head.numbers["restored_disk"] - number < DISKS_STEP

    def nodes(self) -> list[NodeRecord]:
        """All nodes, by number."""
        if self._nodes is None:
            rows = self._execute("SELECT * FROM nodes ORDER BY number")
            self._nodes = [NodeRecord(row[0], row[1], tuple(row[2].splitlines()), *row[3:5]) for row in rows]
        return self._nodes[:]

    def put_node(self, node: NodeRecord) -> None:
        """Make or replace."""
        self._head.raise_to("last_node", node.number)
        values = (node.number, node.name, "\n".join(node.addresses), node.grpc_address, node.machine_id)
        self._nodes = None
        self._execute("INSERT OR REPLACE INTO nodes VALUES (?, ?, ?, ?, ?)", values)
        self._index.note_topology()

    def delete_node(self, node: int) -> None:
        """Remove a node's row."""
        self._nodes = None
        self._execute("DELETE FROM nodes WHERE number = ?", (node,))
        self._execute("DELETE FROM node_labels WHERE number = ?", (node,))
        self._index.note_topology()

    def label_node(self, node: int, zone: str, server: str, machine: int) -> None:
        """Set a node's zone and server."""
        self._execute("INSERT OR REPLACE INTO node_labels VALUES (?, ?, ?, ?)", (node, zone, server, machine))
        self._index.note_topology()

    def node_identities(self) -> list[NodeIdentity]:
        """Of all nodes, also of those that have left."""
        if self._identities is None:
            rows = self._execute("SELECT * FROM node_identities ORDER BY node, identity")
            self._identities = [NodeIdentity(row[0], row[1], row[2], bool(row[3])) for row in rows]
        return self._identities[:]

    def identify_node(self, node: int, name: str, identity: str) -> None:
        """Set a node's current identity, and the name under which all its identities are found."""
        self._identities = None
        self._execute("UPDATE node_identities SET name = ?, is_current = 0 WHERE node = ?", (name, node))
        self._execute("INSERT OR REPLACE INTO node_identities VALUES (?, ?, ?, 1)", (node, name, identity))

    def label_disk(self, disk: int, disk_class: str) -> None:
        """Set a disk's class."""
        self._execute("INSERT OR REPLACE INTO disk_labels VALUES (?, ?)", (disk, disk_class))
        self._index.note_topology()

    def set_drive(self, disk: int, drive: int) -> None:
        """Set the number that a disk shares with the others on its drive."""
        self._execute("INSERT OR REPLACE INTO disk_drives VALUES (?, ?)", (disk, drive))
        self._index.note_topology()

    def topology(self) -> Topology:
        """The zones and servers of all nodes and disks."""
        return self._index.topology

    def disks(self) -> list[DiskRecord]:
        """All disks, by number."""
        if self._disks is None:
            self._disks = list(map(DiskRecord._make, self._execute("SELECT * FROM disks ORDER BY number")))
        return self._disks[:]

    def disk_owners(self) -> dict[int, str]:
        """The owner of each hosted disk."""
        query = "SELECT disks.number, name FROM nodes JOIN disks ON node = nodes.number WHERE name GLOB ?"
        return {disk: owner_of(name) for disk, name in self._execute(query, (f"{Kind.HOST}/*",))}

    def put_disk(self, disk: DiskRecord) -> None:
        """Make or replace."""
        self._head.raise_to("last_disk", disk.number)
        self._disks = None
        self._execute("INSERT OR REPLACE INTO disks VALUES (?, ?, ?, ?)", disk)
        self._index.note_topology()

    def delete_disk(self, disk: int) -> None:
        """Remove a disk's row."""
        self._disks = None
        self._execute("DELETE FROM disks WHERE number = ?", (disk,))
        self._execute("DELETE FROM disk_labels WHERE number = ?", (disk,))
        self._execute("DELETE FROM disk_drives WHERE number = ?", (disk,))
        self._index.note_topology()


class ConfigRows:
    """Implements wormfs.core.state.ConfigTable."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self.settings: dict[str, ConfigSet] = {}
        """By name. Each change makes a new dictionary."""

    def load(self) -> None:
        """Read the settings from the database."""
        self.settings = {row[0]: ConfigSet(*row) for row in self._execute("SELECT * FROM config ORDER BY 1")}

    def put(self, setting: ConfigSet) -> None:
        """Make or replace."""
        self._execute("INSERT OR REPLACE INTO config VALUES (?, ?, ?)", astuple(setting))
        self.load()

    def delete(self, name: str) -> None:
        """An unknown name is ignored."""
        self._execute("DELETE FROM config WHERE name = ?", (name,))
        self.load()

    def maintenance(self) -> list[NodeMaintenanceSet]:
        """The last maintenance of each node that nobody has ended. It may have expired."""
        text = self._head.texts["maintenance"]
        rows = json.loads(text) if text else ()
        return [NodeMaintenanceSet(*row[:-1], tuple(row[-1])) for row in rows]  # type: ignore[call-arg]

    def put_maintenance(self, window: NodeMaintenanceSet) -> None:
        """Replace a node's maintenance. One without `until_ns` removes it."""
        windows = [each for each in self.maintenance() if each.node != window.node]
        rows = sorted(astuple(each) for each in (*windows, window) if each.until_ns)
        self._head.set_text("maintenance", json.dumps(rows) if rows else "")


class SqliteFeatures:
    """Implements wormfs.core.state.FeatureTable. Reads from memory."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self._logged: frozenset[Feature] = frozenset()
        self.has_inline_checksums = False
        """As `has`, for the queries of inline ranges."""

    def load(self) -> None:
        """Read the features from the loaded head. Raises NewerProgramError."""
        self._logged = frozenset(stored_features(self._head.texts["features"].split()))
        self.has_inline_checksums = Feature.INLINE_CHECKSUMS in self._logged

    def has(self, feature: Feature) -> bool:
        """Whether the feature is enabled."""
        if feature in self._logged:
            return True
        return feature in _FIRST_USE and bool(self._head.numbers[_FIRST_USE[feature]])

    def enable(self, features: Iterable[Feature]) -> None:
        """From now on, programs without one of these features refuse the state."""
        self._execute("INSERT OR IGNORE INTO migrations VALUES (?)", (FEATURES_VERSION,))
        self._logged = self._logged.union(features)
        self._head.set_text("features", " ".join(sorted(self._logged)))
        if Feature.INLINE_CHECKSUMS in self._logged and not self.has_inline_checksums:
            for statement in INLINE_CHECKSUMS:
                self._execute(statement)
            query = "SELECT EXISTS (SELECT 1 FROM extents) OR EXISTS (SELECT 1 FROM kept_extents)"
            self._head.set_number("old_inline_left", self._execute(query).fetchone()[0])
            self.has_inline_checksums = True
