"""Runs one S3 process of a node. The node starts these itself if `s3.listen` is set in node.yaml."""

import argparse
import socket
import sys

import trio

from wormfs.core.errors import WormError
from wormfs.daemon.certificate import S3Certificate, keep_refreshing, use_node_identity
from wormfs.daemon.lifetime import config_from_node, until_stopped
from wormfs.daemon.logging import set_up_logging
from wormfs.daemon.visitors import OwnNode
from wormfs.rpc.local_identity import as_node
from wormfs.rpc.memory import collect_rarely, raise_mmap_threshold
from wormfs.rpc.native_link import use_threads
from wormfs.rpc.sockets import Listener, parse_address
from wormfs.s3.gateway import serve
from wormfs.s3.meter import RequestMeter
from wormfs.settings.node import NodeConfig


def main() -> int:
    """Serve until SIGTERM, or until the node ends. Returns the exit code."""
    parser = argparse.ArgumentParser(prog="python -m wormfs.s3", description=__doc__)
    parser.add_argument("--socket", type=int, metavar="FD", help=argparse.SUPPRESS)
    descriptor = parser.parse_args().socket
    if descriptor is None:
        parser.error("the node starts this process: set s3.listen in node.yaml, and restart the node")
    try:
        config = config_from_node()
        set_up_logging(config.log.level, as_json=config.log.json, node=config.name)
        raise_mmap_threshold()
        collect_rarely()
        with as_node(config.stream_addresses()), socket.socket(fileno=descriptor) as sock:
            sock.setblocking(False)
            trio.run(_run, config, Listener(sock, parse_address(config.s3.listen)))
    except WormError as error:
        print(f"wormfs S3 process: {error.message}", file=sys.stderr)
        return error.exit_code
    return 0


async def _run(config: NodeConfig, listener: Listener) -> None:
    use_node_identity(config)
    use_threads(config.link_threads)
    certificate = S3Certificate(config) if config.s3.uses_tls else None
    async with until_stopped(with_node=True) as nursery:
        node, meter = OwnNode(config.stream_addresses()[:1], nursery), RequestMeter()
        nursery.start_soon(meter.keep_reporting, node)
        if certificate is None:
            nursery.start_soon(keep_refreshing, lambda: use_node_identity(config))
            nursery.start_soon(serve, config, node, listener, None, meter)
        else:
            nursery.start_soon(certificate.keep_fresh)
            nursery.start_soon(serve, config, node, listener, lambda: certificate.context, meter)


if __name__ == "__main__":
    sys.exit(main())
