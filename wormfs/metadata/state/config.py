"""The settings of the whole cluster, and the nodes in maintenance. Both are read from memory."""

import json
import sqlite3
from dataclasses import astuple

from wormfs.core.events import ConfigSet, NodeMaintenanceSet
from wormfs.metadata.state.head import StateHead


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
