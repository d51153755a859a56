"""A dev cluster with mounts, and the figures that its processes give."""

import glob
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from benches import fs
from benches.programs import BenchError, run
from benches.scale.figures import MIB, Figures, latencies, moved_mib, processor_s
from wormfs.client.calls import Target, call_master, node_map
from wormfs.dev.layout import DevFolder, DevNode
from wormfs.rpc.methods import CLUSTER_REPAIR_NOW
from wormfs.rpc.v1.cluster_pb2 import RepairNowRequest
from wormfs.security.credentials import find_identity, use
from wormfs.system.durable import fsync_folder

_DISKS_LEAST = 6
_PATIENCE_S = 1800
_POLL_S = 0.02
_QUIET_S, _QUIET_MIB = 8, 4
"""The catalog's copy begins 5 s after a start."""


class Cluster:
    """4+2 on any number of nodes. All measurements go into `figures`."""

    def __init__(self, folder: Path, engine: str, nodes: int) -> None:
        self.figures: Figures = {}
        self.mounts: list[Path] = []
        self._dev = DevFolder(folder)
        self._options = (f"--engine={engine}", f"--nodes={nodes}", f"--disks={-(-_DISKS_LEAST // nodes)}")

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start all nodes, and stop them afterwards. Notes the time to start. Raises BenchError."""
        try:
            self._start("start of all nodes")
            yield
        finally:
            fs.wormfs("dev", "down", "--dir", self._dev.path)

    def _start(self, name: str) -> None:
        began_s = time.perf_counter()
        up = ("dev", "up", "--dir", self._dev.path, "--no-admin", "--no-s3", f"--wait={_PATIENCE_S}")
        run(fs.WORMFS, *up, *self._options, timeout_s=2 * _PATIENCE_S)
        self.figures[f"{name}, s"] = time.perf_counter() - began_s
        master = self.master_pid()
        self.figures[f"{name}: master, CPU s"] = processor_s(master)
        self.figures[f"{name}: master reads, MiB"] = moved_mib(master)[0]

    def kill_and_start(self) -> None:
        """Kill all nodes, and note what their start costs."""
        fs.wormfs("dev", "down", "--dir", self._dev.path, "--kill")
        self._start("start after SIGKILL")

    def settle(self) -> None:
        """Wait until the master has done what it leaves for after its start, and note that work."""
        master, began_s = self.master_pid(), time.perf_counter()
        busy_s, read_mib = began_s, moved_mib(master)[0]
        while time.perf_counter() < busy_s + _QUIET_S:
            time.sleep(0.5)
            if (now_mib := moved_mib(master)[0]) > read_mib + _QUIET_MIB:
                busy_s, read_mib = time.perf_counter(), now_mib
            if busy_s > began_s + _PATIENCE_S:
                raise BenchError(f"the master still reads, {_PATIENCE_S} s after its start")
        self.figures["master until it is quiet, CPU s"] = processor_s(master)
        self.figures["master until it is quiet: reads, MiB"] = moved_mib(master)[0]

    def turn_catalog_off(self) -> None:
        """From the next start on."""
        for node in self._dev.nodes():
            with node.config.open("a", encoding="utf-8") as file:
                file.write("catalog_every: 0s\n")

    @contextmanager
    def mounted(self, count: int = 1) -> Iterator[Path]:
        """New mounts, so with cold caches; gives the first. Notes the most memory so far."""
        self.mounts = [self._dev.path / f"mount-{number}" for number in range(count)]
        with ExitStack() as stack:
            for mount in self.mounts:
                mount.mkdir(exist_ok=True)
                fs.wormfs("mount", mount, "--config", self._dev.client_config, "--log-file", f"{mount}.log")
                stack.callback(fs.wormfs, "umount", mount)
            yield self.mounts[0]
            for role, pids in self._pids().items():
                name = f"peak memory of {role}, MiB"
                self.figures[name] = max(self.figures.get(name, 0), max(map(fs.peak_bytes, pids)) / MIB)

    def metadata_disks(self) -> list[list[Path]]:
        """The disks of each node that has a state of the metadata."""
        folders = [node.folder for node in self._dev.nodes()]
        return [sorted(each.glob("disk-*")) for each in folders if any(each.glob("disk-*/metadata/state"))]

    def master_pid(self) -> int:
        """The master's process."""
        return int(self._master().pid_file.read_text(encoding="ascii"))

    def _master(self) -> DevNode:
        nodes = [node for node in self._dev.nodes() if node.process() is not None]
        use(find_identity([nodes[0].security_folder]))
        masters = [each.name for each in node_map(nodes[0].addresses().streams, 30).nodes if each.master]
        return next((node for node in nodes if node.name in masters), nodes[0])

    def _pids(self) -> dict[str, list[int]]:
        return {"mount": list(map(fs.mount_process, self.mounts)), "master": [self.master_pid()]}

    @contextmanager
    def costs(self, name: str, count: int) -> Iterator[None]:
        """Note the rate of `count` operations, and the processor time of mounts and master for each."""
        pids = self._pids()
        used_s = {role: processor_s(*each) for role, each in pids.items()}
        began_s = time.perf_counter()
        yield
        self.figures[f"{name}, 1/s"] = count / (time.perf_counter() - began_s)
        for role, each in pids.items():
            self.figures[f"{name}: {role}, CPU us"] = 1e6 * (processor_s(*each) - used_s[role]) / count

    def measure(self, name: str, count: int, work: Callable[[], Sequence[float]]) -> None:
        """Note costs and latencies of `work`, which returns the seconds of each operation.

        The rate includes one sync of each mount at the end, so no work is left over.
        """
        with self.costs(name, count):
            times_s = work()
            for mount in self.mounts:
                fsync_folder(mount)
        self.figures |= latencies(name, times_s)

    def first_repair_s(self) -> float:
        """Kill a node, and give its disks up; the seconds from then until a disk has a new chunk."""

        def chunks() -> set[str]:
            """Path.glob would raise if a node removed a folder meanwhile."""
            return set(glob.glob("node-*/disk-*/chunks/*/*/*", root_dir=self._dev.path))

        master, before = self._master(), chunks()
        victim = next(node for node in self._dev.nodes() if node != master)
        fs.wormfs("dev", "stop", "--dir", self._dev.path, f"--node={victim.number}", "--kill")
        target, until_s = Target((master.addresses().streams,), 30), time.perf_counter() + _PATIENCE_S
        is_given_up, began_s = False, 0.0
        while not is_given_up or chunks() <= before:
            if time.perf_counter() > until_s:
                raise BenchError(f"no chunk of {victim.name} was rebuilt in {_PATIENCE_S} s")
            if not is_given_up:  # the master takes some seconds to miss the node
                began_s = time.perf_counter()
                is_given_up = bool(call_master(target, CLUSTER_REPAIR_NOW, RepairNowRequest()).disks)
            time.sleep(_POLL_S)
        return time.perf_counter() - began_s

    def fail_over_s(self) -> float:
        """Kill the master; the seconds until each mount has made a new directory durable."""
        for mount in self.mounts:
            (mount / f"before-{mount.name}").mkdir()
            fsync_folder(mount)
        master = self._master().process()
        began_s = time.perf_counter()
        if master is not None:
            master.end(timeout_s=0, kill=True)
        for mount in self.mounts:
            (mount / f"after-{mount.name}").mkdir()
            fsync_folder(mount)
        return time.perf_counter() - began_s
