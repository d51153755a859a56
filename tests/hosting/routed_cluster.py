"""Two servers on the internet, three hosted nodes behind one router, and a laptop behind another."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import trio

from tests.support.clusters.harness import (
    COMMAND_TIMEOUT_S,
    STATUS_CODES,
    WORMFS,
    run_command,
    spawn,
    wait_until,
)
from tests.support.network.net_routers import RoutedHosts
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.sockets import peer_of
from wormfs.security.credentials import TlsCredentials

SERVERS = ("server-1", "server-2")
BOXES = ("box-1", "box-2", "box-3")
HOME, CAFE = "home", "cafe"
"""The routers. The hosted nodes and `neighbour` are behind the first, `laptop` is behind the second."""
PORT = 7400
_NODE = str(Path(sys.executable).parent / "wormfs-node")
_START_S = 90


class RoutedCluster:
    """`/private` is an encrypted share. The policy is 4+1, so each node has a chunk of every stripe."""

    def __init__(self, folder: Path, prefix: str) -> None:
        self.folder = folder
        self.net = RoutedHosts(prefix, SERVERS, {HOME: [*BOXES, "neighbour"], CAFE: ["laptop"]})
        self.master = f"{self.net.addresses['server-1']}:{PORT}"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._arguments: dict[str, list[str]] = {}

    def up(self) -> None:
        """Start all. The hosted nodes get a token, a disk and the address of a server, and nothing else."""
        settings: tuple[str, ...] = (
            "security.enforce=true",
            "hosting.enabled=true",
            "policy.k=4",
            "policy.m=1",
        )
        settings += ("hosting.hour=3s", "hosting.prove_every=3s", "hosting.read_per_round=0")
        listen = ("--listen", self.master, "--grpc-listen", f"{self.net.addresses['server-1']}:{PORT + 1}")
        self._add("server-1", *listen, *(f"--set={each}" for each in settings))
        self.wait_serving("server-1")
        second = f"{self.net.addresses['server-2']}:{PORT}"
        self._add("server-2", "--listen", second, "--join", f"{self.master},{self._token('node')}")
        for box in BOXES:
            self._add(box, "--join", f"{self.master},{self._token('host')}")
        self.wormfs("mkdir", "/private")
        self.wormfs("share", "create", "/private", "--encrypted")
        self._laptop_token = self.wormfs("token", "create", "--share", "private").split()[0]
        self.wait_attached(*SERVERS)

    def _token(self, role: str) -> str:
        return self.wormfs("token", "create", "--role", role).split()[0]

    def _add(self, host: str, *arguments: str) -> None:
        own = self.folder / host
        own.mkdir()
        self._arguments[host] = [
            "--name",
            host,
            "--disk",
            f"{own}/disk",
            f"--set=home={own}/home",
            *arguments,
        ]
        self.start(host)

    def start(self, host: str, *more: str) -> None:
        """Start a node; its log begins anew."""
        command = [*self.net.within(host), _NODE, *self._arguments[host], *more]
        with (self.folder / host / "log").open("wb") as log:
            self.processes[host] = spawn(command, stderr=log, stdin=subprocess.DEVNULL)

    def stop(self, host: str) -> None:
        """SIGTERM; returns when the node is gone."""
        self.processes[host].terminate()
        assert self.processes[host].wait(COMMAND_TIMEOUT_S) == 0, self.log(host)

    def kill(self, *hosts: str) -> None:
        """SIGKILL."""
        for host in hosts:
            self.processes[host].kill()
            self.processes[host].wait()

    def log(self, host: str) -> str:
        """What a node printed since its last start."""
        return (self.folder / host / "log").read_text("utf-8")

    def mount_log(self) -> str:
        """What all mounts so far have printed."""
        file = self.folder / "mount.log"
        return file.read_text("utf-8") if file.exists() else ""

    def wait_serving(self, host: str) -> None:
        """Return when a node serves its disk."""
        process = self.processes[host]
        wait_until(lambda: process.poll() is not None or " serves " in self.log(host), "it serves", _START_S)
        assert process.poll() is None, self.log(host)

    def wait_attached(self, *servers: str) -> None:
        """Return when all hosted nodes have streams to these servers."""
        for server in servers:
            self.wait_serving(server)
        wait_until(
            lambda: all(self.metric(server, "relay_nodes") == len(BOXES) for server in servers),
            "all hosted nodes have streams to their relays",
            _START_S,
        )

    def identity(self, host: str) -> Path:
        """The folder with a machine's identity."""
        return self.folder / host / "home" / "security"

    def wormfs(self, *arguments: str | Path, host: str = "server-1") -> str:
        """A command on a machine, with its identity, that must succeed; its output."""
        done = run_command(
            [*self.net.within(host), WORMFS, *map(str, arguments)],
            env=os.environ | {"WORMFS_IDENTITY": str(self.identity(host)), "WORMFS_CLUSTER": self.master},
        )
        assert done.returncode in (STATUS_CODES if arguments[0] == "status" else (0,)), done.stderr
        return done.stdout

    @contextmanager
    def mounted(self) -> Iterator[Path]:
        """A new mount on the laptop, which may use `/private` only."""
        point = self.folder / "mnt"
        point.mkdir(exist_ok=True)
        joining = () if self.identity("laptop").exists() else ("--join", self._laptop_token)
        self.wormfs("mount", point, "--log-file", self.folder / "mount.log", *joining, host="laptop")
        try:
            yield point
        finally:
            self.wormfs("umount", point, host="laptop")

    def metric(self, server: str, name: str) -> float:
        """The value of one of a server's metrics."""

        async def ask() -> str:
            tls = TlsCredentials(self.identity("server-1")).client_context()
            async with open_connection(
                [f"{self.net.addresses[server]}:{PORT}"], timeout_s=10, tls=tls
            ) as node:
                method = m.MONITORING_GET_METRICS
                return (await node.call(method, method.request(), timeout_s=10)).message.text

        with self.net.entered(server):
            lines = trio.run(ask).splitlines()
        return float(next(line.split()[1] for line in lines if line.startswith(f"wormfs_{name} ")))

    def addresses(self, box: str) -> list[str]:
        """What the cluster map says of a hosted node."""

        async def ask() -> list[str]:
            tls = TlsCredentials(self.identity("server-1")).client_context()
            async with open_connection([self.master], timeout_s=10, tls=tls) as node:
                method = m.CLUSTER_GET_CLUSTER_MAP
                found = (await node.call(method, method.request(), timeout_s=10)).message
            return next(list(node.addresses) for node in found.nodes if node.name == f"host/{box}")

        with self.net.entered("server-1"):
            return trio.run(ask)

    def reach(self, host: str, addresses: list[str]) -> tuple[str, float]:
        """Connect from a machine. Returns the IP address at the other end, and the seconds."""
        tls = TlsCredentials(self.identity("server-1")).client_context()

        async def connect() -> tuple[str, float]:
            began_s = trio.current_time()
            async with open_connection(addresses, timeout_s=6, tls=tls) as node:
                return peer_of(node.sock).host, trio.current_time() - began_s

        with self.net.entered(host):
            return trio.run(connect)

    def chunk_nodes(self, path: str) -> list[list[str]]:
        """The nodes of each stripe of a file."""
        stripes = json.loads(self.wormfs("locate", path, "--json"))["stripes"]
        return [sorted(chunk["node"] for chunk in stripe["chunks"]) for stripe in stripes]


@contextmanager
def routed_cluster(folder: Path, prefix: str) -> Iterator[RoutedCluster]:
    """A running cluster in a new folder. `prefix` begins the names of its namespaces."""
    folder.mkdir()
    cluster = RoutedCluster(folder, prefix)
    with ExitStack() as stack:
        stack.callback(cluster.net.remove)
        stack.callback(lambda: cluster.kill(*cluster.processes))
        cluster.net.make()
        cluster.up()
        yield cluster
