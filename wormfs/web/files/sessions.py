"""One client session for each person and share, so that the master checks and logs each change by name.

This process encodes and sends stripes itself, as a mount does: uploads take no time from a node's gateway.
"""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.master.share_root import ShareRoot
from wormfs.core.errors import UnavailableError, WormError
from wormfs.settings.client import ClientOptions
from wormfs.web.visitors import Person

_IDLE_S = 30.0
# No caches: transfers move whole stripes (transfer.py), and memory must not grow with the number of people.
_OPTIONS = ClientOptions(
    overlays=False,  # only mounts can close the way back to 0.3.0
    early_answers=False,
    local_reads=False,  # they need buffers of their own for each session
    access_times=False,
    cache_bytes=0,
    block_cache_bytes=1 << 20,
    ahead_bytes=1 << 20,
    pack_cache_bytes=4 << 20,  # one pack of the default policy
    readahead_stripes=0,
    stores_in_flight=2,
    dirty_bytes=16 << 20,
)
log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Session:
    tried: trio.Event = field(default_factory=trio.Event)
    filesystem: FileSystem | None = None
    failure: WormError = field(default_factory=lambda: UnavailableError("the session has ended; try again"))
    user_count: int = 0
    was_used: bool = True  # since the last look


class Sessions:
    """Opens sessions when they are needed, and closes idle ones."""

    def __init__(self, addresses: Sequence[str], label: str, nursery: trio.Nursery) -> None:
        self._addresses = addresses
        self._label = label
        self._nursery = nursery
        self._open: dict[tuple[Person, str], _Session] = {}  # other rights make another Person

    @asynccontextmanager
    async def use(self, person: Person, share: str) -> AsyncIterator[FileSystem]:
        """The file system whose root is this share; empty: the cluster's root. Raises WormError."""
        session = self._open.get((person, share))
        if session is None:
            session = self._open[person, share] = _Session()
            self._nursery.start_soon(self._keep, person, share, session)
        session.user_count += 1
        try:
            await session.tried.wait()
            if session.filesystem is None:
                raise type(session.failure)(session.failure.message)
            yield session.filesystem
        finally:
            session.user_count -= 1
            session.was_used = True

    async def _keep(self, person: Person, share: str, session: _Session) -> None:
        identity = person.rights.identity
        label, root = f"{self._label} for {identity}", ShareRoot(share, identity)
        try:
            async with open_filesystem(self._addresses, label=label, options=_OPTIONS, root=root) as opened:
                session.filesystem = opened
                session.tried.set()
                while session.user_count or session.was_used:
                    session.was_used = False
                    await trio.sleep(_IDLE_S)
                del self._open[person, share]
        except WormError as error:
            session.failure = error
        except Exception:  # one person's session must not end the process
            log.exception("the session of %s failed", identity)
        finally:
            if self._open.get((person, share)) is session:
                del self._open[person, share]
            session.filesystem = None
            session.tried.set()
