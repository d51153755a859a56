"""Keeps the S3 processes (wormfs/s3) of a node running.

Each has its own listening socket on the same port (SO_REUSEPORT), and the kernel spreads connections over
these. With one common socket the process that wakes first would take a whole burst of connections.
"""

import logging

import trio

from wormfs.core.errors import ConfigError
from wormfs.core.repeats import RepeatFilter
from wormfs.node.children.s3_figures import PORT_REMEDY, S3Figures
from wormfs.node.children.supervision import child_process, keep_running
from wormfs.rpc.sockets import listen
from wormfs.settings.node import NodeConfig
from wormfs.system.retry import retry

_PORT_PAUSE_S = 1.0
log = logging.getLogger(__name__)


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
        if failing.is_news(error.message):
            log.error("%s; %s", figures.port_problem, PORT_REMEDY)

    probe = await retry(lambda: listen(address), on=ConfigError, pause_s=_PORT_PAUSE_S, failed=failed)
    probe.close()
    figures.port_problem = ""


async def _run_once(config: NodeConfig, figures: S3Figures) -> int:
    with figures.running():
        listener = await listen(config.s3.listen, shared=True)
        async with child_process(config, "wormfs.s3", listener=listener) as process:
            return await process.wait()
