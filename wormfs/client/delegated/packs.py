"""Writes the packs of files that this mount has closed (docs/design/delegated-operations.md).

The master has the files' bytes already. So no failure here loses any: they go into the metadata instead.
"""

import logging
from collections.abc import Sequence
from math import inf

import trio

from wormfs.client.content.pack_builder import PackBuilder
from wormfs.client.master.pack_files import PackFile
from wormfs.core.errors import WormError
from wormfs.core.limits import PACK_WAIT_S
from wormfs.core.wording import counted
from wormfs.rpc.v1 import types_pb2

log = logging.getLogger(__name__)

STORE_S = PACK_WAIT_S - 0.5
PAUSE_S = 30.0
"""After a pack has failed, files get their own stripes for so long: then `close` reports what is wrong."""


class PackStore:
    """Implements PackWriter of client/master/delegated_commands.py."""

    def __init__(self, builder: PackBuilder, *, wanted: bool) -> None:
        self._builder = builder
        self._from_s = -inf if wanted else inf

    @property
    def are_written(self) -> bool:
        """Whether files that are closed now should go into packs."""
        return trio.current_time() >= self._from_s

    async def write(self, packs: Sequence[Sequence[PackFile]]) -> None:
        """Write these packs side by side, and note the result in their files."""
        async with trio.open_nursery() as nursery:
            for files in packs:
                nursery.start_soon(self._try, files)

    async def _try(self, files: Sequence[PackFile]) -> None:
        why = f"no success within {STORE_S:g} s"
        with trio.move_on_after(STORE_S):
            try:
                await self._write(files)
            except WormError as error:
                why = error.message
        for file in files:
            file.is_tried = True
        if files[0].stripe is None:
            self._from_s = trio.current_time() + PAUSE_S
            log.warning(
                "a pack cannot be written, so the metadata takes %s: %s", counted(len(files), "file"), why
            )

    async def _write(self, files: Sequence[PackFile]) -> None:
        first = files[0]
        stripe, offsets = await self._builder.write(first.kind, first.inode, [file.data for file in files])
        for offset, file in zip(offsets, files, strict=True):
            file.stripe, file.offset_bytes = stripe, offset

    def give_up(self, stripe: types_pb2.Stripe) -> None:
        """No command needs this pack any more: it is garbage unless files use it."""
        self._builder.give_up(stripe)

    def rest(self) -> None:
        """The mount is idle: give back the placements for packs, which get out of date."""
        self._builder.rest()
