"""The storm's cluster: eight nodes and two clients, each a host with a network and a clock of its own."""

import ctypes
import os
import signal
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path

import yaml

from tests.storm.disks import LoopDisk, tool
from tests.storm.plan import NODES, REPLICAS, K, M
from tests.support.clusters import harness
from tests.support.network.net_cluster import GRPC_PORT, STREAM_PORT, NetCluster
from tests.support.network.net_hosts import BRIDGE, NetHosts
from tests.support.run import own_namespaces
from wormfs.core.errors import WormError
from wormfs.rpc import methods
from wormfs.rpc.grpc_client import GrpcClient
from wormfs.rpc.v1 import cluster_pb2, replication_pb2
from wormfs.security.credentials import TlsCredentials
from wormfs.store.disk import read_identity

CHUNK_SIZE_BYTES = 64 << 10
"""Small chunks: many stripes for few bytes."""
_IMPATIENT = {"repair_after": "2s", "fold_after": "5s", "dedup_after": "3s", "pack_after": "8s"}
_MOUNT_OPTIONS = {"local_reads": False, "cache": "8MiB", "overlay_min": "64KiB"}
_DIALS = struct.Struct("qqq")  # dials.c


class _DialledHosts(NetHosts):
    """Hosts whose programs obey dials.c."""

    def __init__(self, prefix: str, hosts: dict[str, str], folder: Path) -> None:
        super().__init__(prefix, hosts, "10.99.0.254", single_frames=False)
        self._folder = folder

    def make(self) -> None:
        source = Path(__file__).with_name("dials.c")
        tool("cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", self._folder / "dials.so", source)
        for host in self.addresses:
            self.dials(host).write_bytes(bytes(_DIALS.size))
        super().make()

    def dials(self, host: str) -> Path:
        return self._folder / f"{host}.dials"

    def within(self, host: str) -> Sequence[str]:
        preload = ("env", f"LD_PRELOAD={self._folder / 'dials.so'}", f"STORM_DIALS={self.dials(host)}")
        return (*super().within(host), *(() if host == BRIDGE else preload))


class BridgedCluster(NetCluster):
    """Commands and calls come from the bridge, which no fault touches. See `running`."""

    def loop_disks(self) -> Iterable[LoopDisk]:
        """Their images are in the folder `images`."""
        raise NotImplementedError

    def command(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """A `wormfs` command with all rights."""
        return harness.run(*arguments, "--cluster", self.addresses, timeout_s=300)

    def client(self, node: int) -> GrpcClient:
        """A channel to a node, with all rights."""
        return GrpcClient(f"{self._address(node)}:{GRPC_PORT}", TlsCredentials(self.identity("admin")))

    def status(self, node: int = 1) -> cluster_pb2.StatusReply:
        """Raises WormError while there is no master, or this node is down."""
        with self.client(node) as client:
            return client.call(methods.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest(), timeout_s=10)

    def exit_code(self, node: int) -> int | None:
        """None while the node runs."""
        return self._processes[node].poll()

    def logs(self) -> list[Path]:
        return sorted([*self.folder.glob("node-*/log"), *self.folder.glob("*.log")])

    def _identify(self) -> None:
        super()._identify()
        self.identity("admin").parent.mkdir()
        tool("cp", "-a", self.identity("node-1"), self.identity("admin"))  # node 1 may renew its own


class StormCluster(BridgedCluster):
    """Each node has one disk."""

    hosts: _DialledHosts

    def __init__(self, folder: Path, prefix: str) -> None:
        super().__init__(folder, prefix=prefix, nodes=len(NODES), policy=(K, M))
        self.hosts = _DialledHosts(prefix, self.hosts.addresses, folder)
        self.disks = {
            node: LoopDisk(folder / "images" / str(node), folder / f"node-{node}" / "disk") for node in NODES
        }

    def loop_disks(self) -> Iterable[LoopDisk]:
        return self.disks.values()

    def mount_all(self) -> list[Path]:
        """Mount it on each client."""
        return [self.mount(client, "mnt", **_MOUNT_OPTIONS) for client in self.clients]

    def stripes_of(self, paths: Iterable[str], master: int) -> set[int]:
        """The ids of the stripes that these files have now; a file that cannot be asked for is left out."""

        def locate(path: str) -> list[int]:
            with suppress(WormError):
                request = cluster_pb2.LocateRequest(path=path.encode())
                reply = client.call(methods.CLUSTER_LOCATE, request, timeout_s=10)
                return [place.stripe.stripe_id for place in reply.stripes]
            return []

        with self.client(master) as client, ThreadPoolExecutor(32) as threads:
            return set(chain.from_iterable(threads.map(locate, paths)))

    def disk_uuid(self, node: int) -> str:
        """Empty until the node has made a new disk its own."""
        identity = read_identity(self.disks[node].path)
        return identity["uuid"] if identity else ""

    def send(self, node: int, number: signal.Signals) -> None:
        self._processes[node].send_signal(number)

    def pid(self, node: int) -> int:
        return self._processes[node].pid

    def ask_for_checkpoint(self, node: int) -> str:
        """Make the node take a checkpoint, if it has a replica. Returns what came of it."""
        try:
            request = replication_pb2.GetSnapshotRequest(at_least=self.status().durable_sequence)
            with self.client(node) as client:
                client.call(methods.REPLICATION_GET_SNAPSHOT, request, timeout_s=10)
        except WormError as error:
            return error.message
        return "taken"

    def set_clock(self, host: str, offset_s: int) -> None:
        """The host's wall clock is so far ahead of the true time."""
        self._dial(host, 0, offset_s)

    def set_delay(self, node: int, delay_s: float) -> None:
        """Each sync and each read of a chunk on the node's disk takes so much longer."""
        self._dial(f"node-{node}", 1, self.disks[node].path.stat().st_dev if delay_s else 0)
        self._dial(f"node-{node}", 2, round(delay_s * 1e6))

    def rejoin(self, node: int) -> None:
        """Undo `isolate`."""
        self._lose(f"node-{node}", [])

    def _dial(self, host: str, place: int, value: int) -> None:
        with self.hosts.dials(host).open("r+b", buffering=0) as dials:
            os.pwrite(dials.fileno(), struct.pack("q", value), 8 * place)

    def _configure(self, number: int) -> None:
        super()._configure(number)
        self.disks[number].make()
        config = yaml.safe_load(self._config(number).read_text(encoding="utf-8")) | _IMPATIENT
        config |= {"mounted_disks": True, "home": str(self.folder / f"node-{number}" / "home")}
        config["policy"]["chunk_size"] = CHUNK_SIZE_BYTES
        if number not in REPLICAS:
            del config["metadata"]
            config["join"] = [f"{self._address(node)}:{STREAM_PORT}" for node in REPLICAS]
        self._config(number).write_text(yaml.safe_dump(config, sort_keys=False), encoding="utf-8")


@contextmanager
def running[Cluster: "BridgedCluster"](cluster: Cluster) -> Iterator[Cluster]:
    """Run a cluster. Moves this process into the bridge's network, and into a mount table of its own.

    The disks end with the mount table; the logs stay in the cluster's folder.
    """
    folder = cluster.folder
    own_namespaces.enter()
    (folder / "images").mkdir()
    tool("mount", "-t", "tmpfs", "images", folder / "images")
    try:
        cluster.up()
        with Path("/run/netns", cluster.hosts.name(BRIDGE)).open("rb") as network:
            if ctypes.CDLL(None, use_errno=True).setns(network.fileno(), 0):
                raise OSError(ctypes.get_errno(), "setns")
        os.environ["WORMFS_IDENTITY"] = str(cluster.identity("admin"))
        yield cluster
    finally:
        try:
            cluster.tear_down()
        except (AssertionError, subprocess.SubprocessError) as error:  # it must not hide the storm's verdict
            print(f"storm: the cluster did not end cleanly: {error}", file=sys.stderr)
        harness.FORKED.close()
        for path in (*(disk.path for disk in cluster.loop_disks()), folder / "images"):
            subprocess.run(["umount", "--lazy", path], check=False, capture_output=True, timeout=60)
