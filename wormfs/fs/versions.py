"""Earlier versions of a path, and deleted names, as snapshots have them."""

import posixpath
from contextlib import nullcontext, suppress
from dataclasses import dataclass

from wormfs.core.errors import AccessDeniedError, NotDirectoryError, NotFoundError
from wormfs.core.model.snapshot_inodes import LIST_NAME, is_snapshot_list
from wormfs.core.namespace.paths import split_path
from wormfs.fs.namespace import Namespace, is_directory
from wormfs.rpc.v1.types_pb2 import Attributes

COMPARED_MAX = 100_000
"""A search for deleted names reads this many directory entries at most."""


@dataclass(frozen=True, slots=True)
class SnapshotVersion:
    """A path as one snapshot has it."""

    taken_ns: int
    snapshot: bytes
    path: bytes  # through a `.snapshots`
    attributes: Attributes


async def versions_of(files: Namespace, path: bytes) -> list[SnapshotVersion]:
    """One for each snapshot in which the user can reach this path, the newest first.

    A symlink at the end is not followed. If those before it lead to no version, they count as the directories
    that they may have replaced.
    """
    real = path
    with suppress(NotFoundError, NotDirectoryError):
        real = (await files.locate(path, follow=False)).path
    found = await _versions_at(files, real)
    return found if found or real == path else await _versions_at(files, path)


async def _versions_at(files: Namespace, path: bytes) -> list[SnapshotVersion]:
    """Looks in the `.snapshots` of each directory above the path: any of them may be renamed or made anew."""
    names, found = split_path(path), {}
    if b".." in names:
        return []
    above, directory = b"/", await files.resolve(b"/")
    for depth in range(max(1, len(names))):
        listing = await files.lookup(directory.inode, LIST_NAME)
        if listing is not None and is_snapshot_list(listing.inode):
            async for page in files.pages(listing.inode):
                for snapshot, top in page:
                    if (kept := await _below(files, top, names[depth:])) is not None:
                        whole = posixpath.join(above, LIST_NAME, snapshot, *names[depth:])
                        found[snapshot, top.birth_ns] = SnapshotVersion(top.birth_ns, snapshot, whole, kept)
        below = await _below(files, directory, names[depth : depth + 1])
        if below is None or not is_directory(below):
            break
        above, directory = posixpath.join(above, *names[depth : depth + 1]), below
    return sorted(found.values(), key=lambda each: -each.taken_ns)


async def _below(files: Namespace, top: Attributes, names: list[bytes]) -> Attributes | None:
    found: Attributes | None = top
    for name in names:
        if found is None or not is_directory(found):
            return None
        try:
            found = await files.lookup(found.inode, name)
        except AccessDeniedError:
            return None
    return found


async def deleted_in(files: Namespace, path: bytes, limit: int) -> tuple[dict[bytes, SnapshotVersion], bool]:
    """The newest version of each name that a directory has lost, and whether the search was complete."""
    now = await files.locate(path)
    known: set[bytes] = set()
    deleted: dict[bytes, SnapshotVersion] = {}
    left, states = COMPARED_MAX, set()
    for version in [SnapshotVersion(0, b"", now.path, now.existing), *await _versions_at(files, now.path)]:
        directory = version.attributes
        # Each change of a name gives the directory a new ctime.
        if not is_directory(directory) or directory.ctime_ns in states:
            continue
        states.add(directory.ctime_ns)
        with suppress(AccessDeniedError) if version.snapshot else nullcontext():
            async for page in files.pages(directory.inode):
                for name, found in page:
                    if version.snapshot and name not in known:
                        if len(deleted) == limit:
                            return deleted, False
                        whole = posixpath.join(version.path, name)
                        deleted[name] = SnapshotVersion(version.taken_ns, version.snapshot, whole, found)
                    known.add(name)
                if (left := left - len(page)) < 0:
                    return deleted, False
    return deleted, True
