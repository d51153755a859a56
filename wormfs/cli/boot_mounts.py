"""The warnings of `init`, `join` and `disk add` about how disks are mounted at boot."""

import sys
from collections.abc import Iterable
from pathlib import Path

from wormfs.store.boot_mounts import advice_for


def warn_of_mounts(disks: Iterable[Path]) -> dict[str, object]:
    """Print each warning with its line for /etc/fstab. Returns what --json adds: nothing if all is right."""
    found = advice_for(disks)
    for advice in found:
        print(f"wormfs: warning: {advice}", file=sys.stderr)
    return {"fstab": [advice._asdict() for advice in found]} if found else {}
