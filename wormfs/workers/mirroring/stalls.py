"""Notices a transfer that neither fails nor advances.

A step may be slow for a good reason, such as the removal of a large tree. So a stall is only reported at
first. The source begins anew if the share has changed, and may have got rid of the cause.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from wormfs.core.errors import BusyError
from wormfs.core.model.mirrors import Mirror
from wormfs.core.model.records import Snapshot
from wormfs.core.wording import escaped, human_time, name_text
from wormfs.system.nurseries import plain_nursery
from wormfs.workers.mirroring.pace import RECOVERED_S
from wormfs.workers.mirroring.site import MirrorProgress, Site


class StalledError(BusyError):
    """The source has cancelled a transfer that did not advance."""


def _stalled_s(progress: MirrorProgress) -> float:
    is_waiting = progress.is_transferring and progress.step_began_s is not None
    return trio.current_time() - (progress.step_began_s or 0) if is_waiting else 0


def stall_problem(mirror: Mirror, progress: MirrorProgress, *, with_paths: bool) -> str:
    """For the status of a mirror; empty unless its transfer stalls."""
    if (stalled_s := _stalled_s(progress)) <= min(RECOVERED_S, mirror.max_lag_s):
        return ""
    text = f"the transfer has not advanced for {human_time(stalled_s, round)}"
    if not mirror.shown:
        return f"{text}: `wormfs mirror list` at the other site shows where"
    return (
        f"{text}, at {escaped(name_text(progress.step_path))}" if progress.step_path and with_paths else text
    )


@asynccontextmanager
async def until_stalled(site: Site, new: Snapshot, is_unchanged: Callable[[], bool]) -> AsyncIterator[None]:
    """For a source's transfer of a snapshot. Raises StalledError.

    A stall must last longer than the limit of the lag, and than the transfer had run before. Each further one
    may take twice as long, so that a slow step of a busy share ends at last.
    """
    progress = site.progress[new.share]

    async def watch() -> None:
        while not transfer.cancel_called:
            limit_s = site.mirror(new.share).max_lag_s
            await trio.sleep(min(RECOVERED_S, limit_s))
            stalled_s, age_s = _stalled_s(progress), (site.machine.now_ns() - new.taken_ns) / 1e9
            if stalled_s > max(limit_s, age_s - stalled_s) * 2**progress.stalls and not is_unchanged():
                transfer.cancel()

    async with plain_nursery() as nursery:
        try:
            with trio.CancelScope() as transfer:
                nursery.start_soon(watch)
                yield
        finally:
            nursery.cancel_scope.cancel()
    if transfer.cancelled_caught:
        progress.stalls += 1
        raise StalledError("the transfer did not advance, and begins anew with the share's present state")
