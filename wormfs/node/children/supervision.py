"""Keeps the admin process (wormfs/web) running beside the node.

The child reads its settings from its standard input, and ends when that pipe closes. So the child never
outlives the node, however the node ends.
"""

import logging
import pickle
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace

import trio

from wormfs.settings.node import NodeConfig

_PAUSE_MIN_S = 0.5
_PAUSE_MAX_S = 60.0
_END_S = 5.0
log = logging.getLogger(__name__)


async def keep_admin_running(config: NodeConfig) -> None:
    """Start the process if the configuration wants one, and again when it ends; until cancelled."""
    pause_s = _PAUSE_MIN_S
    while config.admin.listen and config.admin.start:
        began_s = trio.current_time()
        try:
            why = f"exit code {await _run_once(config)}"
        except OSError as error:
            why = str(error)
        lasted = trio.current_time() - began_s > _PAUSE_MAX_S
        pause_s = _PAUSE_MIN_S if lasted else min(2 * pause_s, _PAUSE_MAX_S)
        log.warning("the admin process ended (%s); it starts again in %g s", why, pause_s)
        await trio.sleep(pause_s)


async def _run_once(config: NodeConfig) -> int:
    command = [sys.executable, "-P", "-m", "wormfs.web", "--from-node"]
    process = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE)
    assert process.stdin is not None
    try:
        with suppress(trio.BrokenResourceError):
            await process.stdin.send_all(pickle.dumps(replace(config, join_token="")))
        return await process.wait()
    finally:
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            with trio.move_on_after(_END_S):
                await process.wait()
            process.kill()
            await process.wait()
