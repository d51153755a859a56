"""Faults of the master's server, of etcd's members, and of clients."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial

import trio

from tests.storm.disks import LoopDisk
from tests.storm.sick.cluster import SickCluster
from tests.storm.sick.rule import LEASE_STALL_S, Fault, Sickness
from tests.support.clusters.harness import mount_pid
from tests.support.network.net_cluster import ETCD_PORT
from tests.support.network.packet_filter import Drop, Way
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.tls import TlsFiles
from wormfs.etcd.types import EtcdOptions, EtcdStatus
from wormfs.security.ca import NODE_DNS_NAME


def _host(cluster: SickCluster, node: int) -> str:
    return cluster.hosts.addresses[f"node-{node}"]


def _member(cluster: SickCluster, node: int) -> str:
    return f"{_host(cluster, node)}:{ETCD_PORT}"


async def _etcd_leader(cluster: SickCluster, move_to: int = 0) -> EtcdStatus:
    own = cluster.identity("admin")
    tls = TlsFiles(own / "trusted.pem", own / "identity.pem", own / "identity.pem", NODE_DNS_NAME)
    endpoints = tuple(_member(cluster, node) for node in cluster.nodes)
    async with EtcdClient(EtcdOptions(endpoints, tls, timeout_s=20)) as client:
        statuses = await client.status()
        leader = next(each for each in statuses if each.leader == each.member_id)
        if move_to:
            await client.move_leader(leader.endpoint, statuses[move_to - 1].member_id)
        return leader


def _server(cluster: SickCluster, role: str) -> int:
    """The server that is only "master", only etcd's "leader", "both" or "neither"."""
    cluster.wait_leader_away()
    master = cluster.master()
    endpoint = trio.run(_etcd_leader, cluster, master if role == "both" else 0).endpoint
    leader = next(node for node in cluster.nodes if _member(cluster, node) == endpoint)
    neither = min(set(cluster.nodes) - {master, leader})
    return {"master": master, "both": master, "leader": leader, "neither": neither}[role]


@contextmanager
def _drops_large(role: str, ways: tuple[Way, ...], cluster: SickCluster) -> Iterator[Sickness]:
    node = _server(cluster, role)
    with cluster.losing(f"node-{node}", *(Drop(way, longer_than=1000) for way in ways)):
        yield _wrong_mtu(cluster, node)


@contextmanager
def _small_port(mtu: int, cluster: SickCluster) -> Iterator[Sickness]:
    node = _server(cluster, "master")
    with cluster.hosts.port_mtu(f"node-{node}", mtu):
        yield _wrong_mtu(cluster, node)


def _wrong_mtu(cluster: SickCluster, node: int) -> Sickness:
    return Sickness([f"{_member(cluster, node)} is not well (its link loses large"], ask=node % 3 + 1)


@contextmanager
def _silent_master(cluster: SickCluster) -> Iterator[Sickness]:
    node = _server(cluster, "master")
    with cluster.losing(f"node-{node}", Drop("in"), Drop("out")):
        yield Sickness([f"node-{node} is offline"], ask=node % 3 + 1)


@contextmanager
def _etcd_disk(
    role: str, hurt: Callable[[LoopDisk], AbstractContextManager[None]], cluster: SickCluster
) -> Iterator[Sickness]:
    node = _server(cluster, role)
    sound = [f"{_member(cluster, each)} is not well (its disk" for each in cluster.nodes if each != node]
    with hurt(cluster.etcd_disks[node]):
        yield Sickness([_member(cluster, node)], sound)


@contextmanager
def _all_etcd_disks_slow(cluster: SickCluster) -> Iterator[Sickness]:
    def leaders() -> tuple[int, int]:
        elections = sum(log.read_bytes().count(b"is master now") for log in cluster.logs())
        return elections, trio.run(_etcd_leader, cluster).raft_term

    cluster.wait_leader_away()
    before, sickness = leaders(), Sickness([], ["etcd member"], is_slower=True)
    with ExitStack() as stack:
        for disk in cluster.etcd_disks.values():
            stack.enter_context(disk.slowed(40))
        yield sickness
    if leaders() != before:
        sickness.broken.append("the master or etcd's leader changed, although all disks were equally slow")


@contextmanager
def _corrupt_wal(cluster: SickCluster) -> Iterator[Sickness]:
    node = _server(cluster, "master")
    with max(cluster.etcd_disks[node].path.glob("data/member/wal/*.wal")).open("r+b") as wal:
        os.pwrite(wal.fileno(), b"damage", 40)
    cluster.signal_members(signal.SIGKILL, node)
    yield Sickness([_member(cluster, node)], ["start wormfs-node"])


@contextmanager
def _corrupt_database(cluster: SickCluster) -> Iterator[Sickness]:
    """The leader no longer finds the master's epoch, so it alone refuses the appends."""
    node = _server(cluster, "leader")
    with (cluster.etcd_disks[node].path / "data/member/snap/db").open("r+b") as database:
        epochs = list(re.finditer(rb"/epoch\x10.{1,12}?\x2a[\x01-\x04](\d)", database.read(), re.DOTALL))
        assert epochs, "the database has the key"
        for found in epochs:
            os.pwrite(database.fileno(), bytes([found[1][0] ^ 1]), found.start(1))
    yield Sickness([_member(cluster, node)], ["start wormfs-node"])


@contextmanager
def _client_without_master(cluster: SickCluster) -> Iterator[Sickness]:
    master = _host(cluster, cluster.master())
    with cluster.losing("client-1", Drop("in", master), Drop("out", master)):
        yield Sickness(["cannot reach the master"])


@contextmanager
def _dead_client(cluster: SickCluster) -> Iterator[Sickness]:
    """A third mount lists the programs' files again and again, so it stops with leases that they need."""
    point = cluster.mount(2, "dead")
    with ExitStack() as stack:
        stack.callback(cluster.unmount, point)
        lists = ["sh", "-c", 'while ls -lR "$0" >/dev/null 2>&1 || test -d "$0"; do :; done', point]
        lister = stack.enter_context(subprocess.Popen(lists, start_new_session=True))
        stack.callback(os.killpg, lister.pid, signal.SIGKILL)
        time.sleep(2)
        pid = mount_pid(point)
        os.kill(pid, signal.SIGSTOP)
        stack.callback(os.kill, pid, signal.SIGCONT)
        yield Sickness([], stall_s=LEASE_STALL_S)


def _slowed(operations_s: int) -> Callable[[LoopDisk], AbstractContextManager[None]]:
    return lambda disk: disk.slowed(operations_s)


FAULTS: dict[str, Fault] = {
    "silent-master": _silent_master,
    **{
        f"mtu-{role}": partial(_drops_large, role, ("in", "out"))
        for role in ("master", "leader", "both", "neither")
    },
    "mtu-master-in": partial(_drops_large, "master", ("in",)),
    "mtu-master-out": partial(_drops_large, "master", ("out",)),
    **{f"mtu-port-{mtu}": partial(_small_port, mtu) for mtu in (1000, 1450)},
    "etcd-leader-10-iops": partial(_etcd_disk, "leader", _slowed(10)),
    "etcd-leader-40-iops": partial(_etcd_disk, "leader", _slowed(40)),
    "etcd-leader-frozen": partial(_etcd_disk, "leader", LoopDisk.frozen),
    "etcd-master-10-iops": partial(_etcd_disk, "master", _slowed(10)),
    "etcd-all-40-iops": _all_etcd_disks_slow,
    "etcd-corrupt-wal": _corrupt_wal,
    "etcd-corrupt-database": _corrupt_database,
    "client-without-master": _client_without_master,
    "dead-client": _dead_client,
}
