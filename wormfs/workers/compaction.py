"""Compacts the patches of cold files into their stripes. That frees the overlays, and makes reads cheaper.

Mounts compact the stripes that get many patches. The master compacts what they leave behind. It reads and
stores stripes as a client does, because they may be encrypted. It takes no write lease: a new stripe counts
only if the file has not changed meanwhile.
"""

import logging
import os
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

import trio

from wormfs.client.content.pieces import DirtyStripe
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NotFoundError, StaleError, WormError
from wormfs.core.layout.overlays import worth_compacting
from wormfs.core.model.patches import OVERLAY_PAGES, overlay_index, page_of
from wormfs.core.model.records import Inode
from wormfs.core.shares.share_keys import newest_key
from wormfs.master.mirror_gate import COMPACTION_LABEL
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2
from wormfs.system.worker import Seconds, Worker, item

log = logging.getLogger(__name__)

WORTH_SHARE = 64
"""Patches stay if the stripes to write are over so many times as long as the overlays that this frees."""
REST = 4.0
"""After each stripe, compaction rests so many times as long as the stripe took: users come first."""
SETTLED_MAX = 250_000
"""So many files with nothing to compact are remembered, so that their maps are not read again."""
_OPTIONS = ClientOptions(
    cache_bytes=16 << 20, block_cache_bytes=0, pack_cache_bytes=16 << 20, early_answers=False
)


class _Page(NamedTuple):
    """A page of a file's map that has patches."""

    inode: int
    number: int
    change: int  # of the file
    to_compact: tuple[int, ...]  # indexes of stripes
    is_settled: bool = False  # nothing can be gained until the file changes


def would_decrypt(state: SqliteState, row: Inode) -> bool:
    """Whether rewriting a file would decrypt it. Release 0.5.0 let encrypted files into plain shares."""
    is_plain = state.share_keys.all and not newest_key(state, row.share)
    return bool(is_plain) and state.content.has_encrypted(row.inode)


def _page_after(state: SqliteState, last: _Page, settled: Mapping[int, int]) -> _Page | None:
    place = state.content.next_overlay(last.inode, overlay_index(last.number + 1))
    row = state.inodes.get(place[0]) if place else None
    if place is None or row is None:
        return None
    number = page_of(place[1])
    if settled.get(row.inode) == row.change or would_decrypt(state, row):
        return _Page(row.inode, OVERLAY_PAGES, row.change, (), True)
    indexes, overlays = worth_compacting(state, row.inode, number)
    # Compacting a shared overlay frees nothing, and the copies would stop sharing their stripes.
    own = [each for each in overlays if not each.file or len(state.content.owners(each.stripe_id, 2)) == 1]
    is_worth = WORTH_SHARE * sum([each.length_bytes for each in own]) >= len(indexes) * row.stripe_size_bytes
    return _Page(row.inode, number, row.change, indexes if is_worth and row.nlink else (), not overlays)


class Compactor:
    """The worker that merges patches into their stripes."""

    def __init__(self, machine: Machine, master: MasterService, addresses: Sequence[str]) -> None:
        """`addresses`: where a client finds the cluster."""
        self._machine = machine
        self._master = master
        self._addresses = addresses
        self._seen: set[_Page] = set()
        self._settled: dict[int, int] = {}  # `change`, by inode

    async def run(self, after_s: Seconds) -> None:
        """Compact files that have not changed for `after_s`, until cancelled or no longer master."""
        await Worker("compaction", "merges the overlays of cold files into their stripes", log).run(
            self.look, after_s
        )

    async def look(self) -> None:
        """Compact the files that have not changed since the last look. Raises UnavailableError."""
        before, self._seen = self._seen, set()
        last = _Page(0, 0, 0, ())
        settled: dict[int, int] = {}
        while page := self._machine.read(partial(_page_after, last=last, settled=self._settled)):
            if not page.is_settled:
                settled.pop(page.inode, None)
            elif page.inode != last.inode and len(settled) < SETTLED_MAX:
                settled[page.inode] = page.change
            last = page
            if page.to_compact:
                self._seen.add(page)
            await trio.lowlevel.checkpoint()
        self._settled = settled
        cold = sorted(before & self._seen)
        if not cold:
            return
        async with open_filesystem(self._addresses, label=COMPACTION_LABEL, options=_OPTIONS) as fs:
            for page in cold:
                try:
                    with item(f"inode {page.inode}", passes=(WormError,)):
                        await compact_stripes(fs, self._master, page.inode, page.change, page.to_compact)
                except (NotFoundError, StaleError):
                    continue  # a program removed or changed the file
                except WormError as error:
                    log.info("the patches of inode %d are not compacted now: %s", page.inode, error.message)


async def compact_stripes(
    fs: FileSystem, master: MasterService, inode: int, change: int, indexes: Sequence[int]
) -> None:
    """Write stripes of a file anew with their patches, as long as the file has this `change`.

    Raises NotFoundError or StaleError if a program removes or changes the file meanwhile.
    """
    handle = await fs.open(inode, os.O_RDONLY)
    try:
        for index in indexes:
            began_s = trio.current_time()
            await fs.maps.ensure(handle.state, index)
            if handle.state.attributes.change != change:
                return
            stripe = await fs.merger.store(handle.state, index, DirtyStripe())
            await master.compact_patches(
                metadata_pb2.FoldPatchesRequest(
                    inode=inode, holder=fs.session.session_id, stripe=stripe, change=change
                )
            )
            await trio.sleep(REST * (trio.current_time() - began_s))
    finally:
        await fs.release(handle)
