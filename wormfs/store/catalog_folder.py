"""The folder `catalog` of a disk. Synchronous; called in threads.

The folder lies beside `chunks`, so that listings, fsck and older programs never see these chunks.
"""

import contextlib
import os
from collections.abc import Iterator

from wormfs.core.types import ChunkKey
from wormfs.store import layout
from wormfs.store.disk import Disk


def catalog_keys(disk_path: str | os.PathLike[str]) -> Iterator[ChunkKey]:
    """The catalog's chunks on a disk. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        names = os.listdir(os.path.join(disk_path, layout.CATALOG_NAME))
        yield from filter(None, map(layout.parse_catalog_name, names))


def trim_catalog(disk: Disk, series: int, number: int) -> int:
    """Delete all before stripe `number` of `series`; returns the newest series here. Raises DiskError."""
    disk.require_online()
    newest = 0
    try:
        for key in catalog_keys(disk.path):
            newest = max(newest, key.file)
            if (key.file, key.stripe_id) < (series, number):
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(f"{disk.path}/{layout.CATALOG_NAME}/{layout.catalog_name(key)}")
    except OSError as error:
        raise disk.failure(error, "trimming the catalog") from error
    return newest
