"""Runs the admin process of a node. The node starts it itself, unless `admin.start` is false."""

import argparse
import sys
from pathlib import Path

lazy import trio

from wormfs.core.errors import ConfigError, WormError
from wormfs.web.lazy_imports import load_on_first_use
lazy from wormfs.daemon.certificate import WebCertificate
lazy from wormfs.daemon.lifetime import config_from_node, until_stopped
lazy from wormfs.daemon.logging import set_up_logging
lazy from wormfs.daemon.user import become_node_user
lazy from wormfs.rpc.local_identity import as_node
lazy from wormfs.rpc.memory import raise_mmap_threshold
lazy from wormfs.rpc.native_link import use_threads
lazy from wormfs.rpc.sockets import listen
lazy from wormfs.settings.node import NodeConfig, load_node_config
lazy from wormfs.web.app import make_app
lazy from wormfs.web.http.server import serve_https
lazy from wormfs.web.services import WebServices

_REUSED_MAX_BYTES = 1 << 20
"""Longer blocks, such as stripes and the 19 MiB of a password's hash, go back to the system when freed."""


def main() -> int:
    """Serve until SIGTERM, or until the node ends. Returns the exit code."""
    parser = argparse.ArgumentParser(prog="python -m wormfs.web", description=__doc__)
    parser.add_argument("--config", type=Path, metavar="FILE", help="node.yaml of the node on this server")
    parser.add_argument("--from-node", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    try:
        config = config_from_node() if arguments.from_node else load_node_config(arguments.config)
        become_node_user(config, take_folders=False)
        set_up_logging(config.log.level, as_json=config.log.json, node=config.name)
        raise_mmap_threshold(_REUSED_MAX_BYTES)
        with as_node(config.stream_addresses()):
            trio.run(_run, config, arguments.from_node)
    except WormError as error:
        print(f"wormfs admin process: {error.message}", file=sys.stderr)
        return error.exit_code
    return 0


async def _run(config: NodeConfig, from_node: bool) -> None:
    if not config.admin.listen:
        raise ConfigError("admin.listen is not set: give an address, such as 0.0.0.0:7443")
    use_threads(config.link_threads)
    certificate = WebCertificate(config)
    listener = await listen(config.admin.listen)
    async with until_stopped(with_node=from_node) as nursery:
        app = make_app(WebServices(config, certificate, nursery))
        nursery.start_soon(certificate.keep_fresh)
        nursery.start_soon(serve_https, app, listener, certificate)


if __name__ == "__main__":
    load_on_first_use()
    sys.exit(main())
