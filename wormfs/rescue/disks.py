"""The disks of a rescue. They are only read, and nothing on them is trusted before it is checked."""

import fcntl
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from wormfs.codec.chunk_format import HEADER_BYTES, HEADER_MAX_BYTES, ChunkHeader, parse_header
from wormfs.core.errors import BusyError, ChunkError, DiskError, InvalidError, NotFoundError
from wormfs.core.types import ChunkKey
from wormfs.store import layout
from wormfs.store.catalog_folder import catalog_keys
from wormfs.store.disk import read_identity

SEARCH_DEPTH = 3
"""Disks are looked for so many folders below those that the user names."""


class FoundDisk(NamedTuple):
    """A folder with chunks."""

    path: Path
    cluster_id: str
    number: int  # 0: its identity file is lost


class ChunkFile(NamedTuple):
    """A chunk file whose header is sound, and is that of the chunk that belongs at its path."""

    path: str
    header: ChunkHeader


def read_at(path: str, offset_bytes: int, length_bytes: int) -> bytes:
    """Bytes of a regular file; fewer or none if they cannot be read. A pipe in its place does not block."""
    flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        if not stat.S_ISREG(os.lstat(path).st_mode):
            return b""
        try:
            descriptor = os.open(path, flags | os.O_NOATIME)
        except PermissionError:  # only a file's owner may leave its access time alone
            descriptor = os.open(path, flags)
        try:
            return os.pread(descriptor, length_bytes, offset_bytes)
        finally:
            os.close(descriptor)
    except OSError:
        return b""


def _header_at(path: str) -> ChunkHeader | None:
    for length_bytes in (HEADER_BYTES, HEADER_MAX_BYTES):
        if not (blocks := read_at(path, 0, length_bytes)):
            break
        with suppress(ChunkError):
            return parse_header(blocks).header
    return None


def _names(folder: Path) -> list[str]:
    try:
        return sorted(os.listdir(folder))
    except OSError:
        return []


def _chunk_keys(disk: Path, folder: str) -> Iterator[ChunkKey]:
    for file in _names(disk / layout.CHUNKS_NAME / folder):
        for name in _names(disk / layout.CHUNKS_NAME / folder / file):
            if key := layout.parse_chunk_name(file, name):
                yield key


def _catalog_keys(disk: Path) -> list[ChunkKey]:
    try:
        return list(catalog_keys(disk))
    except OSError:
        return []


def _paths_of(disk: Path, key: ChunkKey, *, catalog: bool) -> Iterable[str]:
    if catalog:
        return [f"{disk}/{layout.CATALOG_NAME}/{layout.catalog_name(key)}"]
    return layout.chunk_paths(f"{disk}/{layout.CHUNKS_NAME}", key)


def _identify(path: Path) -> FoundDisk | None:
    """By its identity file, else by the first sound header. None: the disk has nothing."""
    with suppress(OSError, DiskError):
        if (
            (path / layout.IDENTITY_NAME).is_file()
            and (identity := read_identity(path))
            and identity["number"]
        ):
            return FoundDisk(path, identity["cluster_id"], identity["number"])
    chunks = (key for folder in _names(path / layout.CHUNKS_NAME) for key in _chunk_keys(path, folder))
    for keys, catalog in ((_catalog_keys(path), True), (chunks, False)):
        for file in (file for key in keys for file in _paths_of(path, key, catalog=catalog)):
            if header := _header_at(file):
                return FoundDisk(path, header.cluster_id, 0)
    return None


def _search(folder: Path, depth: int) -> Iterator[Path]:
    parts = [
        folder / name for name in (layout.CHUNKS_NAME, layout.CATALOG_NAME) if os.path.isdir(folder / name)
    ]
    for part in parts:
        os.scandir(part).close()  # without the right to read a disk, all its files would seem lost
    if parts:
        yield folder
    elif depth:
        for name in _names(folder):
            if os.path.isdir(folder / name):
                yield from _search(folder / name, depth - 1)


class Disks:
    """The disks of one cluster. `foreign`: those of other clusters that were found beside them."""

    def __init__(self, folders: Iterable[Path], cluster_id: str = "") -> None:
        """Find the disks in or below `folders`. Raises NotFoundError, InvalidError, OSError."""
        paths = [
            path.resolve() for each in folders for path in _search(each.resolve(strict=True), SEARCH_DEPTH)
        ]
        found = list(filter(None, map(_identify, dict.fromkeys(paths))))
        clusters = sorted({disk.cluster_id for disk in found})
        if len(clusters) > 1 and not cluster_id:
            raise InvalidError(
                f"these are disks of the clusters {', '.join(clusters)}: choose by --cluster-id"
            )
        self.cluster_id = cluster_id or "".join(clusters)
        self.own = [disk for disk in found if disk.cluster_id == self.cluster_id]
        self.foreign = [disk for disk in found if disk.cluster_id != self.cluster_id]
        if not self.own:
            of = f" of cluster {cluster_id}" if cluster_id else ""
            raise NotFoundError(f"there is no disk{of} here: name the folders that have `chunks` in them")

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep nodes from starting on the disks. Raises BusyError if one runs."""
        with ExitStack() as stack:
            for disk in self.own:
                descriptor = os.open(disk.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
                stack.callback(os.close, descriptor)
                try:
                    fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    raise BusyError(f"{disk.path}: a node uses this disk; stop the node first") from None
                except OSError:
                    continue  # a network file system without locks
            yield

    def copies(self, key: ChunkKey, likely: int = 0, *, catalog: bool = False) -> Iterator[ChunkFile]:
        """The files of a chunk, that on disk number `likely` first. The mover may have moved or copied it."""
        for disk in sorted(self.own, key=lambda disk: disk.number != likely):
            for path in _paths_of(disk.path, key, catalog=catalog):
                header = _header_at(path)
                if header is not None and header.key == key and header.cluster_id == self.cluster_id:
                    yield ChunkFile(path, header)
                    break

    def catalog_keys(self) -> set[ChunkKey]:
        """The chunks of the catalog, as their names say."""
        return {key for disk in self.own for key in _catalog_keys(disk.path)}

    def folders(self) -> Sequence[str]:
        """The top-level folders of chunks."""
        names = {name for disk in self.own for name in _names(disk.path / layout.CHUNKS_NAME)}
        return sorted(filter(layout.is_top_name, names))

    def chunk_keys(self, folder: str) -> Iterator[ChunkKey]:
        """The chunks in one top-level folder of all disks, as their names say."""
        return (key for disk in self.own for key in _chunk_keys(disk.path, folder))
