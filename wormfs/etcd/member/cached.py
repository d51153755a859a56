"""Keeps the database of a managed member in the page cache.

etcd maps the file, and faults it in page by page. It does that under a lock when it hashes its keys or
defragments, so with a cold file it answers nobody for seconds. If it is the leader, the master's lease
expires meanwhile.
"""

import logging
from collections.abc import Iterator
from pathlib import Path

import trio

from wormfs.system.page_cache import ReadAhead
from wormfs.system.worker import NodeWorker

LOOK_S = 0.5
log = logging.getLogger(__name__)


async def keep_cached(data: Path) -> None:
    """Work until cancelled. `data`: the member's data directory."""
    ahead = ReadAhead()

    def files() -> Iterator[int]:
        with (data / "member/snap/db").open("rb", buffering=0) as file:  # a defragmentation replaces it
            yield file.fileno()

    async def look() -> None:
        await trio.to_thread.run_sync(ahead.look, files(), abandon_on_cancel=True)

    await NodeWorker("etcd-cache", "reads the etcd member's database into memory", log).run(look, LOOK_S)
