"""Settings for compression and dedup. Those of directories are all in memory."""

import sqlite3
from collections.abc import Mapping
from types import MappingProxyType

from wormfs.core.model.records import SpaceSettings

_NONE = SpaceSettings()


class SpaceSettingRows:
    """Implements wormfs.core.state.SpaceSettingTable."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute
        self._directories: dict[int, SpaceSettings] = {}
        self.of_directories: Mapping[int, SpaceSettings] = MappingProxyType(self._directories)
        self._may_have_rows = False

    def load(self) -> None:
        """Read the rows of directories."""
        rows = self._execute("SELECT inode, compression, dedup FROM space_settings WHERE is_directory")
        self._directories.clear()
        self._directories.update({inode: SpaceSettings(*values) for inode, *values in rows})
        self._may_have_rows = self._execute("SELECT 1 FROM space_settings LIMIT 1").fetchone() is not None

    def own(self, inode: int) -> SpaceSettings:
        """An inode's own settings."""
        if not self._may_have_rows:
            return _NONE
        query = "SELECT compression, dedup FROM space_settings WHERE inode = ?"
        row = self._execute(query, (inode,)).fetchone()
        return _NONE if row is None else SpaceSettings(*row)

    def dedup_files(self, after: int, limit: int) -> list[int]:
        """The files behind inode `after` whose setting `dedup` is on, in order."""
        rows = self._execute(
            "SELECT inode FROM space_settings WHERE inode > ? AND dedup = 'on' AND NOT is_directory "
            "ORDER BY inode LIMIT ?",
            (after, limit),
        )
        return [inode for (inode,) in rows]

    def put(self, inode: int, settings: SpaceSettings, *, is_directory: bool) -> None:
        """Replace an inode's own settings."""
        if settings == _NONE:
            self.delete(inode)
            return
        self._may_have_rows = True
        self._execute(
            "INSERT OR REPLACE INTO space_settings VALUES (?, ?, ?, ?)", (inode, is_directory, *settings)
        )
        if is_directory:
            self._directories[inode] = settings

    def delete(self, inode: int) -> None:
        """Remove an inode's own settings, if it has some."""
        if self._may_have_rows:
            self._execute("DELETE FROM space_settings WHERE inode = ?", (inode,))
            self._directories.pop(inode, None)
