"""Two dev clusters with a long link between them, and a mount of each."""

import json
import os
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import trio

from benches import fs, programs
from benches.mirror.wan import free_port, wan_to
from benches.scale import stopped
from wormfs.client.calls import Target, call_master
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.dev.layout import DevFolder
from wormfs.rpc import methods
from wormfs.rpc.v1.mirrors_pb2 import ListMirrorsRequest, MirrorStatus
from wormfs.security.credentials import find_identity, use
from wormfs.system.processes import resident_bytes

ROUND_TRIP_S, BYTES_S = 0.05, 100e6 / 8
_PATIENCE_S = 7200
_SOURCE = ("--nodes=3", "--disks=2", "--policy=4+2", "--engine=etcd")
_TARGET = ("--nodes=1", "--disks=3", "--policy=2+1")
_SMALL_CACHE = "metadata_cache: 16MiB\n"
"""The target's is full early then. The default one fills for a million files, which looks like growth."""
_CGROUPS = (Path("/sys/fs/cgroup/cpu"), Path("/sys/fs/cgroup"))


@contextmanager
def _idle_cgroup() -> Iterator[Path]:
    """Gives the file that takes process ids. `chrt --idle` would only count within a session (autogroups)."""
    root = next(each for each in _CGROUPS if (each / "cgroup.procs").exists())
    (cgroup := root / f"wormfs-mirror-{os.getpid()}").mkdir()
    try:
        (cgroup / "cpu.idle").write_text("1")
        yield cgroup / "cgroup.procs"
    finally:
        programs.wait_until(lambda: not (cgroup / "cgroup.procs").read_text(), "the target's end", 30)
        cgroup.rmdir()


class Sites:
    """`a` is the source. Its methods raise BenchError."""

    def __init__(self, folder: Path, target_folder: Path, stack: ExitStack) -> None:
        """`stack` takes all down."""
        self._idle = "sh", "-c", 'echo $$ > "$0" && exec "$@"', stack.enter_context(_idle_cgroup())
        self.folder, self.at_a, self.at_b = folder, folder / "at-a", folder / "at-b"
        self._a, self._b = DevFolder(folder / "a"), DevFolder(target_folder / "b")
        for site, mount, size in ((self._a, self.at_a, _SOURCE), (self._b, self.at_b, _TARGET)):
            stack.callback(fs.wormfs, "dev", "down", "--dir", site.path)
            self._up(site, *size)
            if site is self._b:
                fs.wormfs("dev", "down", "--dir", site.path)
                site.node(1).config.write_text(site.node(1).config.read_text() + _SMALL_CACHE)
                self._up(site)
            mount.mkdir()
            self._mount(site, mount)
            stack.callback(fs.wormfs, "umount", mount)
        port = free_port()
        wan = stack.enter_context(wan_to(port, ROUND_TRIP_S, BYTES_S))
        options = f"--listen={port}", f"--address={wan.address}", "--json"
        self._token = json.loads(self._wormfs(self._b, "mirror", "token", *options))["token"]
        use(find_identity([self._a.node(1).security_folder]))

    def _up(self, site: DevFolder, *size: str) -> None:
        up = ("dev", "up", f"--dir={site.path}", "--no-admin", "--no-s3", "--wait=600", *size)
        programs.run(*(self._idle if site is self._b else ()), fs.WORMFS, *up)

    def _wormfs(self, site: DevFolder, *arguments: str | Path) -> str:
        return fs.wormfs(*arguments, "--config", site.client_config)

    def _mount(self, site: DevFolder, point: Path) -> None:
        self._wormfs(site, "mount", point, "--log-file", f"{point}.log")

    def remount(self) -> None:
        """Flush the source's mount, and empty all caches."""
        fs.wormfs("umount", self.at_a)
        programs.drop_caches()
        self._mount(self._a, self.at_a)

    def share(self, name: str) -> Path:
        """A new one at the source."""
        (self.at_a / name).mkdir()
        self._wormfs(self._a, "share", "create", f"/{name}")
        return self.at_a / name

    def filled_share(self, name: str, directories: int, files_each: int) -> Path:
        """A new one with empty files, which are put into the metadata of the stopped source."""
        top = self.share(name)
        (top / stopped.MODEL).mkdir()
        (top / stopped.MODEL / stopped.MODEL).touch()
        inode = top.stat().st_ino
        fs.wormfs("umount", self.at_a)
        fs.wormfs("dev", "down", "--dir", self._a.path)
        for node in self._a.nodes():
            stopped.fill_replica(sorted(node.folder.glob("disk-*")), directories, files_each, inode)
        os.sync()
        self._up(self._a)
        self._mount(self._a, self.at_a)
        return top

    def status(self, name: str) -> MirrorStatus:
        """As the source has it."""
        request = ListMirrorsRequest(with_past=True)
        listed = call_master(Target(self._addresses(), 60), methods.MIRRORS_LIST_MIRRORS, request).mirrors
        return next(each for each in listed if each.share == name)

    async def sample_lags_s(self, name: str, stop: threading.Event) -> list[float]:
        """Four times a second. Over one connection: TLS handshakes would load the master that is measured."""
        lags_s, request = list[float](), ListMirrorsRequest()
        async with trio.open_nursery() as nursery:
            master = await PeerTable(self._addresses(), nursery, ClientOptions()).reach_master(election_s=60)
            with closing(master):
                while not stop.is_set():
                    reply = await master.call(methods.MIRRORS_LIST_MIRRORS, request, timeout_s=60)
                    lags_s += [each.lag_s for each in reply.message.mirrors if each.share == name]
                    await trio.sleep(0.25)
        return lags_s

    def _addresses(self) -> tuple[str, ...]:
        return tuple(node.addresses().streams for node in self._a.nodes())

    def mirror(
        self, name: str, watch: Callable[[int], object] = lambda _: None, options: Sequence[str] = ()
    ) -> None:
        """Add a mirror, and wait for its first copy. `watch` gets the count of paths so far, often."""
        self._wormfs(self._a, "mirror", "add", name, "--to", self._token, *options)
        while not (found := self.status(name)).HasField("lag_s"):
            if found.failures:
                raise programs.BenchError(f"the first copy has failed: {found.problem}")
            watch(found.changes_done)
            time.sleep(0.25)

    def wait_in_sync(self, name: str) -> None:
        """Until the target has all that was written before the call."""
        began_s = time.monotonic()
        programs.wait_until(
            lambda: time.monotonic() - began_s > self.status(name).lag_s + 0.1, "the mirror", _PATIENCE_S
        )

    def end_mirror(self, name: str) -> None:
        """Remove it at the source."""
        self._wormfs(self._a, "mirror", "remove", name)

    def verify(self, name: str) -> None:
        """Fails unless both sites are equal."""
        self._wormfs(self._a, "mirror", "verify", name)

    def masters_memory_mib(self) -> list[float]:
        """Of the largest node of each site."""
        pids = [[int(node.pid_file.read_text()) for node in site.nodes()] for site in (self._a, self._b)]
        return [max(map(resident_bytes, each)) / 2**20 for each in pids]


@contextmanager
def two_sites(*, target_in_memory: bool = False) -> Iterator[Sites]:
    """`target_in_memory`: its flushes do not delay those of the source, as if it had disks of its own."""
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-mirror-") as folder,
        tempfile.TemporaryDirectory(dir="/dev/shm" if target_in_memory else folder) as target_folder,
        ExitStack() as stack,
    ):
        yield Sites(Path(folder), Path(target_folder), stack)
