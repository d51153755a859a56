"""Makes the admin process load a module when it first uses it.

Code is two thirds of this process's memory, and it never runs much of what its libraries import. Nodes and
mounts load everything at their start, so that they go on without their installation's files.
"""

import os
import sys
from contextlib import suppress

import wormfs
from wormfs.core.errors import UnavailableError

_EAGER = ("wormfs.web", "wormfs.rpc")
"""These read their own globals, for pydantic's annotations and the table of methods."""


def load_on_first_use() -> None:
    """Make all later import statements lazy, except those in `_EAGER`."""
    sys.meta_path.insert(0, _SameInstallation())
    sys.set_lazy_imports_filter(lambda importer, *_: not (importer or "").startswith(_EAGER))
    sys.set_lazy_imports("all")


class _SameInstallation:
    """An import hook that keeps our modules of two releases out of one process.

    Libraries are not refused: trio needs further modules even to stop.
    """

    def __init__(self) -> None:
        self._at_start = _installation()

    def find_spec(self, name: str, *_: object) -> None:
        if name.startswith("wormfs.") and _installation() != self._at_start:
            raise UnavailableError(
                "the installation of WormFS was replaced or is unreadable: restart wormfs-node"
            )


def _installation() -> tuple[int, int] | None:
    """Changes with each installation, because that writes the package's files anew."""
    with suppress(OSError):
        found = os.stat(wormfs.__file__)
        return found.st_ino, found.st_mtime_ns
    return None
