"""Waits for the cluster to heal after a wave, and judges it at the end."""

import time
from collections.abc import Callable

from tests.storm.cluster import BridgedCluster, StormCluster
from tests.storm.damage import Damage
from tests.storm.model import BrokenPromiseError
from tests.storm.plan import NODES
from wormfs.core.errors import WormError
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2, job_pb2

PATIENCE_S = 180.0
"""For each step of healing. A quiet machine needs some seconds."""
_SCRUB_AGAIN_S = 3.0
_CALL_S = 20.0


def wait_for(cluster: BridgedCluster, lacking: Callable[[], str]) -> None:
    """Wait until `lacking` returns nothing. Raises BrokenPromiseError, also if a node has ended."""
    until_s = time.monotonic() + PATIENCE_S
    while True:
        for node in cluster.nodes:
            if (code := cluster.exit_code(node)) is not None:
                raise BrokenPromiseError(f"node-{node} ended by itself, with exit code {code}")
        try:
            what = lacking()
        except WormError as error:
            what = error.message
        if not what:
            return
        if time.monotonic() > until_s:
            raise BrokenPromiseError(f"not healed after {PATIENCE_S:.0f} s: {what}")
        time.sleep(0.25)


class Healing:
    """The storm does two things for the cluster, as the calendar and an admin would.

    It starts the deep scrub that would run within a month, and it forgets a wiped disk when the cluster says
    that no file needs the disk. It never starts a repair.
    """

    def __init__(self, cluster: StormCluster) -> None:
        self._cluster = cluster
        self._scrub_s = 0.0
        self.master = 0

    def wait(self, damage: Damage | None = None) -> None:
        """Return when every stripe is whole again. Raises BrokenPromiseError."""
        wait_for(self._cluster, self._nodes_lacking)
        if damage is not None:
            self._scrub_s = 0.0
            wait_for(self._cluster, lambda: self._chunks_lacking(damage))
        wait_for(self._cluster, self._health_lacking)

    def _status(self) -> cluster_pb2.StatusReply:
        status = self._cluster.status()
        self.master = int(status.master.removeprefix("node-"))
        return status

    def _nodes_lacking(self) -> str:
        disks = self._status().map.disks
        online = {disk.uuid for disk in disks if disk.state == cluster_pb2.DISK_STATE_ONLINE}
        lacking = [node for node in NODES if self._cluster.disk_uuid(node) not in online]
        return f"the disks of nodes {lacking} are not online" if lacking else ""

    def _chunks_lacking(self, damage: Damage) -> str:
        unmended = damage.unmended()
        if unmended and any(report.job.state == job_pb2.JOB_STATE_RUNNING for report in self._status().jobs):
            self._scrub_s = time.monotonic() + _SCRUB_AGAIN_S
        elif unmended and time.monotonic() > self._scrub_s:
            request = cluster_pb2.StartJobRequest(kind=job_pb2.JOB_KIND_SCRUB, deep=True)
            with self._cluster.client(1) as client:
                client.call(methods.CLUSTER_START_JOB, request, timeout_s=_CALL_S)
            self._scrub_s = time.monotonic() + _SCRUB_AGAIN_S
        return f"{len(unmended)} chunks are not mended: {'; '.join(unmended[:5])}" if unmended else ""

    def _health_lacking(self) -> str:
        status = self._status()
        offline = [disk for disk in status.map.disks if disk.state != cluster_pb2.DISK_STATE_ONLINE]
        in_use = {self._cluster.disk_uuid(node) for node in NODES}
        for disk in offline:
            if disk.uuid not in in_use and disk.number in status.repair.empty_disks:
                with self._cluster.client(1) as client:
                    request = cluster_pb2.ForgetDiskRequest(disk=disk.number)
                    client.call(methods.CLUSTER_FORGET_DISK, request, timeout_s=_CALL_S)
        behind = [each.name for each in status.replicas if not each.online or each.lags]
        # The cluster may rightly take a disk that the storm hurts so often for a dying one.
        problems = [
            each for each in status.problems if each.severity != "note" and each.alert != "DiskFailing"
        ]
        if offline or behind or problems:
            return f"{status.health}; {'; '.join(status.warnings)}; replicas behind: {behind}"
        return ""


def check_logs(cluster: BridgedCluster) -> None:
    """No node and no mount met an exception that it did not expect. Raises BrokenPromiseError."""
    for path in cluster.logs():
        text = path.read_text(encoding="utf-8", errors="replace")
        if (at := text.find("Traceback (most recent call last)")) >= 0:
            raise BrokenPromiseError(f"{path} has a traceback:\n{text[max(0, at - 300) : at + 6000]}")


def check_cluster(cluster: BridgedCluster) -> None:
    """Garbage goes, chunks and parity are sound, replicas are equal. Raises BrokenPromiseError."""

    def garbage() -> str:
        count = cluster.status().garbage_chunk_count
        return f"{count} chunks of garbage are left" if count else ""

    wait_for(cluster, garbage)
    for command in (("fsck", "--verify-data"), ("scrub", "--parity", "--watch"), ("metadata", "verify")):
        done = cluster.command(*command)
        if done.returncode:
            raise BrokenPromiseError(f"wormfs {' '.join(command)}:\n{done.stdout}{done.stderr}")
