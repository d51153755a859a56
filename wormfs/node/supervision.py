"""Keeps the admin process and the S3 processes running beside the node.

A child reads its settings from its standard input, and ends when that pipe closes. So the child never
outlives the node, however the node ends.

Each S3 process has its own listening socket on the same port (SO_REUSEPORT), and the kernel spreads
connections over these. With one common socket the process that wakes first would take a whole burst.
"""

import logging
import pickle
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import trio

from wormfs.core.errors import ConfigError
from wormfs.core.repeats import RepeatFilter
from wormfs.metrics.s3_figures import ADDRESS_REMEDY, PORT_REMEDY, S3Figures
from wormfs.node.listening import listen_when_possible
from wormfs.rpc.sockets import AddressError, Listener, listen
from wormfs.settings.node import NodeConfig
from wormfs.system.retry import retry
from wormfs.system.worker import NodeWorker

_PAUSE_MIN_S = 0.5
_PAUSE_MAX_S = 60.0
_END_S = 5.0
_PORT_PAUSE_S = 1.0
log = logging.getLogger(__name__)


async def keep_admin_running(config: NodeConfig) -> None:
    """Run the admin process (wormfs/web) if the configuration wants one; until cancelled."""

    async def run_once() -> int:
        (await listen_when_possible(config.admin.listen, "to serve the web page")).close()
        async with child_process(config, "wormfs.web", "--from-node") as process:
            return await process.wait()

    if config.admin.listen and config.admin.start:
        await keep_running("the admin process", run_once)


async def keep_running(
    name: str, run_once: Callable[[], Awaitable[int]], worker: str = "admin-process"
) -> None:
    """Run a process again whenever it ends, until cancelled. `run_once` returns its exit code."""
    pause_s = _PAUSE_MIN_S

    async def run() -> None:
        nonlocal pause_s
        began_s, code = trio.current_time(), 0
        try:
            code = await run_once()
            why = f"exit code {code}"
        except (OSError, ConfigError) as error:
            why = str(error)
        lasted = trio.current_time() - began_s > _PAUSE_MAX_S
        was_killed = code in (-signal.SIGKILL, -signal.SIGTERM)  # so the next start will probably work
        pause_s = _PAUSE_MIN_S if lasted or was_killed else min(2 * pause_s, _PAUSE_MAX_S)
        log.warning("%s ended (%s); it starts again in %g s", name, why, pause_s)

    await NodeWorker(worker, f"starts {name} again when it ends", log).run(run, lambda: pause_s, at_once=True)


@asynccontextmanager
async def child_process(
    config: NodeConfig, module: str, *arguments: str, listener: Listener | None = None
) -> AsyncIterator[trio.Process]:
    """Run a module until the block ends. The child takes over `listener`, as `--socket`. Raises OSError."""
    passed = [listener.fileno()] if listener is not None else []
    command = [sys.executable, "-P", "-m", module, *arguments, *[f"--socket={each}" for each in passed]]
    try:
        process = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, pass_fds=passed)
    finally:
        if listener is not None:
            listener.close()  # else clients would queue up for a child that has ended
    assert process.stdin is not None
    try:
        with suppress(trio.BrokenResourceError):
            await process.stdin.send_all(pickle.dumps(replace(config, join_token="")))
        yield process
    finally:
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            with trio.move_on_after(_END_S):
                await process.wait()
            process.kill()
            await process.wait()


async def keep_s3_running(config: NodeConfig, figures: S3Figures) -> None:
    """Start the processes if the configuration wants them, and each again when it ends; until cancelled."""
    if not config.s3.listen:
        return
    await _wait_for_port(config.s3.listen, figures)
    log.info("S3 is served at %s", config.s3_endpoint)
    async with trio.open_nursery() as nursery:
        for number in range(config.s3.process_count):
            nursery.start_soon(
                keep_running, "an S3 process", lambda: _run_once(config, figures), f"s3-process {number + 1}"
            )


async def _wait_for_port(address: str, figures: S3Figures) -> None:
    """Bind once without sharing, or this node would share the port with another node of this machine."""
    failing = RepeatFilter()

    def failed(error: ConfigError) -> None:
        figures.port_problem = f"S3 is not served: {error.message}"
        is_late = isinstance(error, AddressError) and not error.is_taken
        figures.port_remedy = ADDRESS_REMEDY if is_late else PORT_REMEDY
        if failing.is_news(error.message):
            log.error("%s; %s", figures.port_problem, figures.port_remedy)

    probe = await retry(lambda: listen(address), on=ConfigError, pause_s=_PORT_PAUSE_S, failed=failed)
    probe.close()
    figures.port_problem = ""


async def _run_once(config: NodeConfig, figures: S3Figures) -> int:
    with figures.running():
        listener = await listen(config.s3.listen, shared=True)
        async with child_process(config, "wormfs.s3", listener=listener) as process:
            return await process.wait()
