"""Where things lie on a disk: pure functions between chunk keys and paths.

    disk/wormfs-disk.json                                     whose disk this is
    disk/chunks/{top:011x}/{inner:03x}/{file:016x}-{stripe_id:016x}.{index:02d}    layout 2
    disk/chunks/{top:03d}/{file:016x}/{stripe_id:016x}.{index:02d}                 layout 1
    disk/catalog/{series:016x}-{number:016x}.{index:02d}      chunks of the catalog
    disk/tmp/                                                 chunks being written
    disk/metadata/                                            the metadata engine's

A chunk's two possible paths follow from its key alone, so the store keeps no index: there is none to lose.
A chunk lies at one of them, and never moves. To try a layout that a disk does not have costs no seek: the
lookup ends in `chunks`, which is cached.
"""

import re
from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from xxhash import xxh3_64_intdigest

from wormfs.core.errors import InvalidError
from wormfs.core.types import ChunkKey

IDENTITY_NAME: Final = "wormfs-disk.json"
CHUNKS_NAME: Final = "chunks"
CATALOG_NAME: Final = "catalog"
HEALTH_NAME: Final = "wormfs-health.json"
HOME_MOUNTS_NAME: Final = "wormfs-home-mounts"
TEMPORARY_NAME: Final = "tmp"
FOLDER_COUNT: Final = 1000
STRIPES_IN_FOLDER: Final = 256
"""Of layout 2. The entries of such a folder fit into four blocks, which one index block finds."""

_TOP = re.compile(r"\d{3}|[0-9a-f]{11}")
_INNER = re.compile(r"[0-9a-f]{16}|[0-9a-f]{3}")
_FILE = re.compile(r"[0-9a-f]{16}")
_CHUNK = re.compile(r"([0-9a-f]{16})\.(\d{2,3})")


class FolderLayout(IntEnum):
    """How chunks are sorted into folders."""

    BY_FILE = 1
    BY_STRIPE = 2  # chunks that are written together share a folder; needs Feature.STRIPE_FOLDERS


def stripe_folder(stripe_id: int) -> str:
    """Folder of a stripe in layout 2, below the disk's `chunks` folder: the id's first 14 digits."""
    digits = f"{stripe_id:016x}"
    return f"{digits[:11]}/{digits[11:14]}"


def chunk_name(key: ChunkKey) -> str:
    """Name of a chunk file in layout 1."""
    return f"{key.stripe_id:016x}.{key.index:02d}"


def chunk_path(key: ChunkKey, layout: FolderLayout) -> str:
    """Path of a chunk file below the disk's `chunks` folder."""
    if layout is FolderLayout.BY_STRIPE:
        return f"{stripe_folder(key.stripe_id)}/{catalog_name(key)}"
    top = xxh3_64_intdigest(key.file.to_bytes(8, "big")) % FOLDER_COUNT
    return f"{top:03d}/{key.file:016x}/{chunk_name(key)}"


def chunk_paths(chunks: str, key: ChunkKey, first: FolderLayout = FolderLayout.BY_STRIPE) -> Iterator[str]:
    """Where a chunk may lie in the folder `chunks`."""
    yield f"{chunks}/{chunk_path(key, first)}"
    other = FolderLayout.BY_FILE if first is FolderLayout.BY_STRIPE else FolderLayout.BY_STRIPE
    yield f"{chunks}/{chunk_path(key, other)}"


def is_top_name(name: str) -> bool:
    """Tell whether `name` is that of a folder in `chunks`."""
    return _TOP.fullmatch(name) is not None


def is_inner_name(name: str) -> bool:
    """Tell whether `name` is that of a folder with chunk files."""
    return _INNER.fullmatch(name) is not None


def parse_chunk_name(inner: str, name: str) -> ChunkKey | None:
    """Return the key of chunk file `name` in the folder `inner`, None for anything else."""
    return parse_catalog_name(name) if len(inner) == 3 and is_inner_name(inner) else _parse(inner, name)


def _parse(file: str, name: str) -> ChunkKey | None:
    match = _CHUNK.fullmatch(name)
    if match is None or not _FILE.fullmatch(file):
        return None
    key = ChunkKey(int(file, 16), int(match[1], 16), int(match[2]))
    return key if chunk_name(key) == name else None


def catalog_name(key: ChunkKey) -> str:
    """Name of a chunk file in layout 2, and in the folder `catalog`, where `key.file` is the series."""
    return f"{key.file:016x}-{chunk_name(key)}"


def parse_catalog_name(name: str) -> ChunkKey | None:
    """Return the key in a name that catalog_name() makes, None for anything else."""
    series, _, rest = name.partition("-")
    return _parse(series, rest)


def parse_cursor(cursor: bytes) -> tuple[str, str, str]:
    """Return (top folder, inner folder, chunk name) of a cursor; empty strings for the start.

    A cursor is the path of a page's last chunk, below `chunks`. Raises InvalidError for anything else.
    """
    if not cursor:
        return "", "", ""
    try:
        folder, file, name = cursor.decode("ascii").split("/")
    except ValueError:
        folder = file = name = ""
    if not is_top_name(folder) or parse_chunk_name(file, name) is None:
        raise InvalidError("not a chunk listing's cursor; pass `next` of the page before, or nothing")
    return folder, file, name
