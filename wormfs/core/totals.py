"""Totals: what lies below a directory, at any depth (docs/quotas.md).

A file counts at each of its names, with its size. So totals follow from the namespace alone, not from its
history, and a recount gives the same figures. Programs read them as extended attributes of directories.
"""

from typing import NamedTuple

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

    def plus(self, other: "Totals") -> "Totals":
        """The totals of both."""
        return Totals(
            self.bytes + other.bytes,
            self.stored_bytes + other.stored_bytes,
            self.files + other.files,
            self.directories + other.directories,
            max(self.changed_ns, other.changed_ns),
        )


def totals_text(totals: Totals) -> str:
    """The value of XATTR_ALL, such as `bytes=12 stored_bytes=12 files=1 ...`."""
    return " ".join(f"{name}={value}" for name, value in totals._asdict().items())


def parse_totals(text: str) -> Totals:
    """The reverse of `totals_text`. Ignores figures of newer programs."""
    figures = dict(each.split("=") for each in text.split())
    return Totals._make(int(figures[name]) for name in Totals._fields)
