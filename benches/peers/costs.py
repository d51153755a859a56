"""`make bench-costs`: what work costs three servers and two clients, beside MooseFS. Needs root.

Processor seconds for each GiB, also of plain TLS; disk syncs and inodes for each small file; a commit beside
a bare put to etcd; the time of the main threads; and how long eight mounts wait when the master's server
dies. Syncs are counted on the whole machine, so keep it idle.
"""

import json
import os
import shlex
import socket
import ssl
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from benches import fs, results
from benches.peers import commits, deployed, main_threads
from benches.peers.host import Host
from benches.peers.site import Site
from benches.programs import exit_at_sigterm, run
from benches.scale.figures import MIB, Figures, processor_s
from benches.teambench import PHOTO_BYTES
from wormfs.system.durable import fsync_folder

_GIB_IN_MIB = 1024
_FILES = 1000
_MOUNTS = 8
_CALM_S = 10.0
"""For etcd's leader to leave the master's server."""


def main() -> None:
    """Measure, and print a table."""
    exit_at_sigterm()
    found: dict[str, Figures] = {}
    with tempfile.TemporaryDirectory(prefix="wormfs-costs-") as name:
        folder = Path(name).resolve()
        for system in ("wormfs", "moosefs"):
            with deployed.started(system, folder / system) as (site, _):
                found[system] = _large_file(site) | _small_files(site, folder)
                if system == "wormfs":
                    found[system] |= _commits(site, folder) | _main_threads(site)
                    found[system]["failover with 8 mounts, s"] = _failover_s(site)
        found["plain TLS"] = _plain_tls(folder)
    lines = [
        [row, *[f"{each[row]:.2f}" if row in each else "" for each in found.values()]]
        for row in found["wormfs"]
    ]
    print(results.markdown_table(["cost", *found], lines))
    print(f"written to {results.write(found, prefix='costs-')}")


def _large_file(site: Site) -> Figures:
    """One client writes a GiB with fsync, and the other one reads it."""
    writer, reader = site.clients
    block, figures = os.urandom(MIB), Figures()

    def write() -> None:
        with (writer.mount / "large").open("wb", buffering=0) as file:
            for _ in range(_GIB_IN_MIB):
                file.write(block)
            os.fsync(file.fileno())

    def read() -> None:
        with (reader.mount / "large").open("rb", buffering=0) as file:
            while file.read(MIB):
                pass

    for what, work, client in (("write", write, writer), ("read", read, reader)):
        used_s = _processor_s_of(work, [client], site.servers)
        figures[f"{what} a GiB: client, CPU s"], figures[f"{what} a GiB: servers, CPU s"] = used_s
    return figures


def _main_threads(site: Site) -> Figures:
    writer, reader = site.clients
    (writer.mount / "serial").mkdir()
    cluster = main_threads.Cluster(
        writer.mount / "serial",
        reader.mount / "serial",
        writer.pids(),
        reader.pids(),
        [pid for server in site.servers for pid in server.pids()],
        _master(site).pids(),
        1 + deployed.POLICY_M / deployed.POLICY_K,
    )
    return {f"main thread of {row}, ms": figure for row, figure in main_threads.measure(cluster).items()}


def _processor_s_of(work: Callable[[], None], *groups: Sequence[Host]) -> list[float]:
    """What the processes of each group of hosts use during the work."""
    pids = [[pid for host in group for pid in host.pids()] for group in groups]
    before = [processor_s(*each) for each in pids]
    work()
    return [processor_s(*each) - began_s for each, began_s in zip(pids, before, strict=True)]


def _small_files(site: Site, folder: Path) -> Figures:
    def inodes() -> int:
        return sum(
            len(folders + files) for each in site.servers for _, folders, files in os.walk(each.folder)
        )

    photos, before = site.clients[0].mount / "photos", inodes()
    photos.mkdir()
    with _traced_syncs(folder / "tracing") as trace:
        for number in range(_FILES):
            (photos / str(number)).write_bytes(os.urandom(PHOTO_BYTES))
        fsync_folder(photos)
        time.sleep(1)  # followers and packs that sync late
        syncs = sum(not line.startswith("#") for line in trace.read_text(errors="replace").splitlines())
    return {"file of 150 KB: syncs": syncs / _FILES, "file of 150 KB: inodes": (inodes() - before) / _FILES}


@contextmanager
def _traced_syncs(point: Path) -> Iterator[Path]:
    """Gives a file that gets a line for each fsync and fdatasync on this machine."""
    with ExitStack() as stack:
        point.mkdir(exist_ok=True)
        run("mount", "-t", "tracefs", "tracefs", point)
        stack.callback(run, "umount", point)
        instance = point / "instances" / f"wormfs-{os.getpid()}"
        instance.mkdir()
        stack.callback(instance.rmdir)
        for call in ("fsync", "fdatasync"):
            (instance / f"events/syscalls/sys_enter_{call}/enable").write_text("1")
        yield instance / "trace"


def _master(site: Site) -> Host:
    status = json.loads(deployed.admin(site, "status", "--json"))
    return site.servers[int(status["master"].removeprefix("server-")) - 1]


def _commits(site: Site, folder: Path) -> Figures:
    """The master's time for a synced write of 4 KiB, and that of a bare put from its server."""
    master, mount, out = _master(site), site.clients[0].mount, folder / "put"
    files = (master.folder / "node.yaml", master.folder / "home/security", mount / "synced", out)
    command = shlex.join(map(str, ("env", "-C", Path.cwd(), sys.executable, "-m", commits.__name__, *files)))
    profile = json.loads(master.run(fs.WORMFS, "profile", mount, "--json", "--run", command))
    (write,) = [each for each in profile["operations"] if each["operation"] == "write"]
    master_us = sum([call["server_us"] * call["count"] for call in write["calls"]]) / write["count"]
    return {
        "commit of 4 KiB in the master, ms": master_us / 1e3,
        "bare put of 4 KiB to etcd, ms": float(out.read_text()) * 1e3,
    }


def _failover_s(site: Site) -> float:
    """From a power cut of the master's server until each mount has made a directory durable."""
    with ExitStack() as stack:
        mounts = [client.mount for client in site.clients]
        for number in range(len(mounts), _MOUNTS):
            client = site.clients[number % len(site.clients)]
            mounts.append(client.make_folder(f"mnt-{number}"))
            client.run(fs.WORMFS, "mount", mounts[-1], "--config", client.folder / "client.yaml")
            stack.callback(run, "umount", "--lazy", "--no-canonicalize", mounts[-1])
        time.sleep(_CALM_S)
        master = _master(site)

        def change(mount: Path) -> None:
            fsync_folder(tempfile.mkdtemp(dir=mount))

        for mount in mounts:
            change(mount)
        master.run("ip", "link", "set", "eth0", "down")  # a dead server closes no connection
        began_s = time.perf_counter()
        master.kill("--config")
        with ThreadPoolExecutor(_MOUNTS) as threads:
            list(threads.map(change, mounts))
        return time.perf_counter() - began_s


def _plain_tls(folder: Path) -> Figures:
    """A GiB through one TLS connection on loopback, with nothing else to do."""
    pem = folder / "tls.pem"
    subject = ("-subj", "/CN=bench", "-addext", "subjectAltName=DNS:bench")
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", *subject, "-keyout", pem, "-out", pem)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(pem)

    def receive_s(listener: socket.socket) -> float:
        with server.wrap_socket(listener.accept()[0], server_side=True) as link:
            began_s, buffer = time.thread_time(), bytearray(MIB)
            for _ in range(_GIB_IN_MIB):
                view = memoryview(buffer)
                while view:
                    view = view[link.recv_into(view) :]
            link.sendall(b".")
            return time.thread_time() - began_s

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as threads:
        receiver = threads.submit(receive_s, listener)
        plain, block = socket.create_connection(listener.getsockname()), os.urandom(MIB)
        with ssl.create_default_context(cafile=pem).wrap_socket(plain, server_hostname="bench") as link:
            began_s = time.thread_time()
            for _ in range(_GIB_IN_MIB):
                link.sendall(block)
            sent_s = time.thread_time() - began_s
            link.recv(1)
        received_s = receiver.result()
    return {
        "write a GiB: client, CPU s": sent_s,
        "write a GiB: servers, CPU s": received_s,
        "read a GiB: client, CPU s": received_s,
        "read a GiB: servers, CPU s": sent_s,
    }


if __name__ == "__main__":
    main()
