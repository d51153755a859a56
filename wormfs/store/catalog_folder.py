"""The folder `catalog` of a disk. Synchronous; called in threads.

The folder lies beside `chunks`, so that listings, fsck and older programs never see these chunks.
"""

import contextlib
import itertools
import os
from collections.abc import Iterator

from wormfs.core.types import ChunkKey
from wormfs.store import layout
from wormfs.store.chunk_writer import ChunkWriter, Put
from wormfs.store.disk import Disk

_FIRST_TEMPORARY = 1 << 62
"""The disk's other writer counts its temp files from 0."""


def catalog_keys(disk_path: str | os.PathLike[str]) -> Iterator[ChunkKey]:
    """The catalog's chunks on a disk. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        names = os.listdir(os.path.join(disk_path, layout.CATALOG_NAME))
        yield from filter(None, map(layout.parse_catalog_name, names))


class CatalogFolder(ChunkWriter):
    """Writes the catalog's chunks as durably as all others, and deletes old ones. One call at a time."""

    def __init__(self, disk: Disk) -> None:
        super().__init__(disk, _names=itertools.count(_FIRST_TEMPORARY))
        self._path = f"{disk.path}/{layout.CATALOG_NAME}"

    def _place(self, put: Put) -> None:
        with contextlib.suppress(FileExistsError):
            os.mkdir(self._path, 0o700)
            self.unsynced.add(str(self.disk.path))
        os.rename(put.temporary, f"{self._path}/{layout.catalog_name(put.header.key)}")
        put.temporary = ""
        self.unsynced.add(self._path)

    def trim(self, series: int, number: int) -> int:
        """Delete all before stripe `number` of `series`; returns the newest series here. Raises DiskError."""
        self.disk.require_online()
        newest = 0
        try:
            for key in catalog_keys(self.disk.path):
                newest = max(newest, key.file)
                if (key.file, key.stripe_id) < (series, number):
                    with contextlib.suppress(FileNotFoundError):
                        os.unlink(f"{self._path}/{layout.catalog_name(key)}")
        except OSError as error:
            raise self.disk.failure(error, "trimming the catalog") from error
        return newest
