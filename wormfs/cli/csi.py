"""`wormfs csi`: the processes of the Kubernetes driver, and the identity of its controller."""

import argparse
import logging
import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import trio

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.output import print_json
from wormfs.cli.parsing import Subparsers, command, command_with_actions, log_level
from wormfs.client.renewal import keep_renewed
from wormfs.csi.controller import Controller
from wormfs.csi.mounter import Mounter
from wormfs.csi.node import NodePlugin
from wormfs.csi.secret import controller_secret
from wormfs.csi.server import Service, serve
from wormfs.fs.tree import clean_path
from wormfs.settings.client import load_client_config
from wormfs.settings.kinds import LOG_LEVELS
from wormfs.settings.loader import Override, load
from wormfs.settings.metrics import MetricsConfig


def add_parsers(subparsers: Subparsers) -> None:
    """Add `csi secret`, `controller`, `node` and `mounter`."""
    actions = command_with_actions(subparsers, "csi")
    secret = command(
        actions,
        "secret",
        _secret,
        "make an administrator's identity for the controller, and print it as a Secret in JSON",
        examples=["wormfs csi secret | kubectl --namespace wormfs-csi apply -f -"],
    )
    secret.add_argument("--name", default="csi-controller", help="of the identity (csi-controller)")
    controller = _process(actions, "controller", _controller, "make, grant and delete volumes", "--root /k8s")
    controller.add_argument(
        "--root", default="/kubernetes", metavar="PATH", help="the directory of the volumes (/kubernetes)"
    )
    node = _process(actions, "node", _node, "answer the kubelet", "--mounter /run/mounter.sock")
    node.add_argument("--mounter", type=_path, required=True, metavar="FILE", help="the mounter's socket")
    example = "--state /var/lib/wormfs-csi --node-name worker-1"
    mounter = _process(actions, "mounter", _mounter, "run the mounts of a Kubernetes node", example)
    mounter.add_argument(
        "--state", type=_path, required=True, metavar="DIR", help="keeps the node's identity, and the logs"
    )
    mounter.add_argument("--node-name", required=True, metavar="NAME", help="as `kubectl get nodes` shows it")
    for parser in (secret, controller, mounter):
        add_cluster_options(parser)


def _process(
    actions: Subparsers, name: str, run: Callable[[argparse.Namespace], int], summary: str, example: str
) -> argparse.ArgumentParser:
    examples = [f"wormfs csi {name} --socket /run/{name}.sock {example}"]
    parser = command(actions, name, run, summary, examples=examples)
    parser.add_argument("--socket", type=_path, required=True, metavar="FILE", help="serve CSI calls there")
    parser.add_argument("--metrics", metavar="HOST:PORT", help="serve /metrics for Prometheus there")
    parser.add_argument(
        "--log-level", type=log_level, choices=LOG_LEVELS, default="info", help="what is logged (info)"
    )
    return parser


def _path(text: str) -> Path:
    return Path(text.removeprefix("unix://")).absolute()  # other CSI programs take such URLs


def _secret(arguments: argparse.Namespace) -> int:
    print_json(controller_secret(target_of(arguments), arguments.name))
    return 0


def _controller(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)
    _serve(arguments, Controller(target, clean_path(arguments.root)), target.addresses)
    return 0


def _node(arguments: argparse.Namespace) -> int:
    _serve(arguments, NodePlugin(arguments.mounter))
    return 0


def _mounter(arguments: argparse.Namespace) -> int:
    addresses = load_client_config(cluster=arguments.cluster, config=arguments.config).cluster
    mounter = Mounter(addresses, arguments.config, arguments.state, arguments.node_name)
    _serve(arguments, mounter, addresses)
    mounter.end_mounts()
    return 0


def _serve(arguments: argparse.Namespace, service: Service, addresses: Sequence[str] = ()) -> None:
    """`addresses`: of the nodes that renew the identity of this process."""
    flags = [] if arguments.metrics is None else [Override(("listen",), arguments.metrics, "--metrics")]
    metrics = load(
        MetricsConfig, file=None, environment=os.environ, prefix="WORMFS_METRICS_", overrides=flags
    )
    form = "%(asctime)s %(levelname)s %(name)s: %(message)s"
    logging.basicConfig(level=arguments.log_level.upper(), format=form, force=True)
    trio.run(serve, service, arguments.socket, metrics, partial(keep_renewed, lambda: addresses))
