"""Totals: what lies below a directory, at any depth (docs/use/quotas.md).

A file counts at each of its names, with its size. So totals follow from the namespace alone, not from its
history, and a recount gives the same figures. Programs read them as extended attributes of directories.
"""

from typing import NamedTuple

from wormfs.core.model.records import Amount
from wormfs.core.times import unpack_time

XATTR_PREFIX = b"wormfs.dir."
"""These attributes are computed. No listing shows them, so that no copy takes them along."""
XATTR_ALL = XATTR_PREFIX + b"totals"


class Totals(NamedTuple):
    """Sums over all names below a directory."""

    bytes: int = 0  # sizes, with holes
    stored_bytes: int = 0  # as Inode.allocated_bytes
    files: int = 0  # everything but directories
    directories: int = 0  # without the directory itself
    changed_ns: int = 0  # the newest ctime, packed (core.times); it never goes back

    def plus(self, other: Totals) -> Totals:
        """The totals of both."""
        return Totals(
            self.bytes + other.bytes,
            self.stored_bytes + other.stored_bytes,
            self.files + other.files,
            self.directories + other.directories,
            max(self.changed_ns, other.changed_ns),
        )


def xattr_value(name: bytes, totals: Totals, limits: Amount) -> bytes | None:
    """One figure as decimal text, or for XATTR_ALL `bytes=12 files=1 ...`. None: no figure has this name."""
    figures = totals._replace(changed_ns=unpack_time(totals.changed_ns))._asdict()
    figures |= {"bytes_max": limits.bytes, "files_max": limits.files}
    if name == XATTR_ALL:
        return " ".join(f"{key}={figure}" for key, figure in figures.items()).encode()
    found = figures.get(name.removeprefix(XATTR_PREFIX).decode(errors="replace"))
    return None if found is None else b"%d" % found


def parse_figures(value: bytes) -> dict[str, int]:
    """The figures in the value of XATTR_ALL, by name."""
    return {key: int(figure) for key, figure in (each.split("=") for each in value.decode().split())}
