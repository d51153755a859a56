"""The file `servers` beside a machine's identity: where the servers of its cluster were seen last.

The servers that a configuration names may all have been replaced, or have new addresses. The file is only a
hint, because TLS shows whether a node of the cluster answers there.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from wormfs.core.values.addresses import complete_address
from wormfs.system.durable import write_file

FILE_NAME = "servers"
SERVERS_MAX = 256


def known_servers(folder: Path) -> tuple[str, ...]:
    """The recorded addresses, without damaged ones."""
    with suppress(OSError):
        return valid_servers((folder / FILE_NAME).read_text(encoding="ascii", errors="replace").split())
    return ()


def note_servers(folder: Path, addresses: Iterable[str]) -> None:
    """Record the TCP addresses among these, if they differ from the recorded ones. Raises OSError."""
    found = valid_servers(addresses)
    if found and set(found) != set(known_servers(folder)):
        write_file(folder / FILE_NAME, "".join(f"{each}\n" for each in found).encode(), keep_owner=True)


def valid_servers(addresses: Iterable[str]) -> tuple[str, ...]:
    """The TCP addresses among these, each once."""
    found: dict[str, None] = {}
    for each in addresses:
        with suppress(ValueError):
            if each.isascii() and ":" in each and not complete_address(each, None).startswith("unix:"):
                found[each] = None
    return tuple(found)[:SERVERS_MAX]
