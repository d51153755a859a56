"""Gives back the space of state, checkpoint and log after a drain or a mass deletion, on any disk.

Both steps copy the state in a thread. Each frees at least half as much as it copies, so their cost follows
what was removed. They wait for a calm moment: while the removal goes on, they would have to be repeated.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from math import inf
from pathlib import Path

import trio

from wormfs.metadata.state.sqlite_state import StateSize

GAIN_MIN_BYTES = 16 << 20
CALM_S = 30.0
CALM_BYTES = 1 << 20
"""The metadata is calm when the log has grown by less than this in CALM_S."""
PATIENCE_S = 600.0
"""The longest wait for that."""


def has_free_pages(size: StateSize) -> bool:
    """Whether a compact copy of the state is worth making."""
    return size.total_bytes - size.used_bytes >= max(GAIN_MIN_BYTES, size.used_bytes // 2)


def has_long_log(size: StateSize, stored_bytes: int) -> bool:
    """Whether a checkpoint is worth taking for its space. `stored_bytes`: of the last one, and the log."""
    return stored_bytes - size.used_bytes >= max(2 * GAIN_MIN_BYTES, size.used_bytes)


class Calm:
    """Decides when to shrink. Times are in seconds of the caller's clock."""

    def __init__(self) -> None:
        self._written_bytes = 0  # at `_busy_s`
        self._busy_s = inf
        self._wanted_s = inf

    def is_time(self, now_s: float, written_bytes: int, *, is_wanted: bool) -> bool:
        """Call it in each round, with all bytes that the log has taken. After True the wait begins anew."""
        if now_s < self._busy_s or written_bytes - self._written_bytes >= CALM_BYTES:
            self._written_bytes, self._busy_s = written_bytes, now_s
        self._wanted_s = min(self._wanted_s, now_s) if is_wanted else inf
        if now_s < min(max(self._busy_s, self._wanted_s) + CALM_S, self._wanted_s + PATIENCE_S):
            return False
        self._wanted_s = inf
        return True


@asynccontextmanager
async def freed_in_thread(path: Path) -> AsyncIterator[None]:
    """If the body removes this file, a thread frees its blocks: that takes long for gigabytes."""
    descriptor = await trio.to_thread.run_sync(os.open, path, os.O_PATH)  # its close drops no lock of SQLite
    try:
        yield
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(os.close, descriptor)
