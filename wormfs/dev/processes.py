"""Starts and stops the nodes of a dev cluster."""

import contextlib
import logging
import os
import signal
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import trio

from wormfs.client.calls import node_map
from wormfs.core.errors import DeadlineError, UnavailableError, WormError
from wormfs.dev.layout import DevFolder, DevNode
from wormfs.etcd.member.command import data_argument
from wormfs.etcd.member.process import find_running
from wormfs.rpc.v1 import cluster_pb2
from wormfs.security.credentials import find_identity, use
from wormfs.system.processes import Process, spawn_detached

START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 30.0
_POLL_S = 0.05
_MAP_S = 2.0  # a node on this machine that has a map answers sooner
_RELEASE_S = 10.0
"""A thread may be in a sync, and the node's disks stay in use until that ends."""
log = logging.getLogger(__name__)


def end_nodes(nodes: Sequence[DevNode], *, kill: bool) -> None:
    """Stop nodes side by side; returns when all are gone."""
    running = [(node, process) for node in nodes if (process := node.process()) is not None]
    if not kill:
        for _, process in running:
            process.send(signal.SIGTERM)
    deadline = time.monotonic() + STOP_TIMEOUT_S
    for node, process in running:
        if kill or not process.wait_gone(max(0.0, deadline - time.monotonic())):
            process.end(timeout_s=0, kill=True)
        if not process.wait_released(_RELEASE_S):
            log.warning("%s has ended, but one of its threads still waits for a disk", node.name)
        with contextlib.suppress(FileNotFoundError):
            node.pid_file.unlink()


def end_members(nodes: Sequence[DevNode]) -> None:
    """Members of etcd outlive a node that was killed, but not the cluster."""
    for node in nodes:
        folder = node.etcd_folder
        found = find_running(folder / "pid", data_argument(folder / "data")) if folder.exists() else None
        if found is not None:
            found.send(signal.SIGTERM)
            trio.run(found.wait)


def spawn_node(node: DevNode) -> None:
    """Start a node's process, without waiting for it."""
    command_line = [*_node_command(), "--config", str(node.config)]
    # WORMFS_ variables are the caller's own settings; the node has its file.
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("WORMFS_") or name.startswith("WORMFS_TEST")
    }
    pid = spawn_detached(command_line, node.log, environment)
    temporary = node.pid_file.with_suffix(".new")
    temporary.write_text(f"{pid}\n", encoding="ascii")
    temporary.replace(node.pid_file)


def _node_command() -> list[str]:
    script = Path(sys.executable).parent / "wormfs-node"
    return [sys.executable, str(script)] if script.exists() else [sys.executable, "-m", "wormfs.cli.node"]


def start_nodes(
    folder: DevFolder, down: Sequence[DevNode], awaited: Sequence[DevNode], limit_s: float = START_TIMEOUT_S
) -> None:
    """Start nodes and wait until all of `awaited` serve and are online in the master's map.

    Raises UnavailableError with a node's last words when one ends, DeadlineError when it takes too long.
    """
    use(find_identity([folder.nodes()[0].security_folder]))
    for node in down:
        spawn_node(node)
    processes = {node: _running(node) for node in down}
    deadline = time.monotonic() + limit_s
    waiting = list(awaited)
    while waiting:
        for node, process in processes.items():
            if not process.running:
                raise UnavailableError(
                    f"{node.name} ended while starting: {node.last_words()} (see {node.log})"
                )
        if time.monotonic() > deadline:
            raise DeadlineError(
                f"not online after {limit_s:.0f} s: {', '.join(node.name for node in waiting)};"
                f" see {folder.path}/node-*/log"
            )
        waiting = _not_ready(folder.nodes(), awaited)
        if waiting:
            time.sleep(_POLL_S)


def _not_ready(nodes: Sequence[DevNode], awaited: Sequence[DevNode]) -> list[DevNode]:
    """Those that do not serve yet, or that the master does not know to be online.

    Each node is asked for its own state, because another node's map may be older than the last stop.
    """
    online = _online_names(_master(nodes))
    return [
        node
        for node in awaited
        if node.name not in online or node.name not in _online_names(node) or not _listens(node)
    ]


def _master(nodes: Sequence[DevNode]) -> DevNode | None:
    """The node that says itself that it is the master."""
    for node in nodes:
        if node.process() is not None:
            found = _map(node)
            if any(each.master and each.name == node.name for each in found.nodes):
                return node
    return None


def _online_names(node: DevNode | None) -> set[str]:
    """The nodes online in one node's own map; none while it has no map."""
    return {each.name for each in _map(node).nodes if each.online} if node is not None else set()


def _map(node: DevNode) -> cluster_pb2.ClusterMap:
    try:
        return node_map(node.addresses().streams, _MAP_S)
    except WormError:
        return cluster_pb2.ClusterMap()


def _listens(node: DevNode) -> bool:
    """Whether its gRPC server is there."""
    host, _, port = node.addresses().grpc.rpartition(":")
    try:
        socket.create_connection((host, int(port)), timeout=2).close()
    except OSError:
        return False
    return True


def _running(node: DevNode) -> Process:
    process = node.process()
    if process is None:
        raise UnavailableError(f"{node.name} ended at once: {node.last_words()} (see {node.log})")
    return process
