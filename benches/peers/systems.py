"""The file systems that are compared. Each starts empty, on this machine, and stores data redundantly."""

import os
import re
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from benches import fs, programs
from benches.peers.host import ADDRESS, Host, open_host

SETTLE_S = 5.0
"""Time for the storage servers of a peer to register with their master."""


class Running(NamedTuple):
    """A mounted file system."""

    mount: Path
    version: str


def gluster_command(host: Host, *arguments: str) -> str:
    """Run `gluster`, and return its output. Raises BenchError."""
    return host.run("gluster", "--mode=script", f"--glusterd-sock={host.folder / 'sock'}", *arguments)


def gluster_volume(host: Host, *arguments: str) -> str:
    """The same for `gluster volume`."""
    return gluster_command(host, "volume", *arguments)


def start_glusterd(host: Host) -> None:
    """Start the daemon that manages a server's bricks."""
    programs.from_debian("glusterd", "glusterfs-server", "glusterfs-client")
    socket = host.folder / "sock"
    places = {
        "working-directory": host.make_folder("state"),
        "run-directory": host.make_folder("run"),
        "glusterd-sockfile": socket,
    }
    options = [f"--xlator-option=management.{key}={place}" for key, place in places.items()]
    host.start("glusterd", "-N", "--log-level=ERROR", "--log-file=-", *options, port=24007)
    programs.wait_until(socket.exists, "glusterd")


def gluster_on(server: Host, bricks: Sequence[str], clients: Sequence[Host]) -> str:
    """Make and mount a dispersed volume, 4+2 on six bricks."""
    gluster_volume(server, "create", "bench", "disperse", "6", "redundancy", "2", *bricks, "force")
    gluster_volume(server, "start", "bench")
    time.sleep(SETTLE_S)
    for client in clients:
        client.run("mount", "-t", "glusterfs", f"{server.address}:/bench", client.mount)
    return server.run("glusterd", "--version")


def gluster(host: Host) -> str:
    """All on one machine."""
    start_glusterd(host)
    return gluster_on(
        host, [f"{ADDRESS}:{host.make_folder(f'disk-{each}')}/brick" for each in range(6)], [host]
    )


def moosefs_command(program: str) -> list[str | Path]:
    """The command that runs a program of MooseFS. Debian 12 has only the slower 3.0."""
    root = programs.from_debian_unstable(
        "moosefs", "moosefs-master", "moosefs-chunkserver", "moosefs-client", "libfuse3-4", "zlib1g"
    )
    return programs.unpacked_command(root, program)


def moosefs_on(servers: Sequence[Host], clients: Sequence[Host], **of_master: object) -> str:
    """Two copies on chunk servers that sync what they write. The first server has the master, too."""

    def start(host: Host, program: str, folder: Path, **settings: object) -> None:
        settings |= {"WORKING_USER": "root", "WORKING_GROUP": "root", "DATA_PATH": folder}
        (folder / "cfg").write_text("".join(f"{key} = {value}\n" for key, value in settings.items()))
        host.run(*moosefs_command(program), "-c", folder / "cfg", "start")

    first = servers[0]
    master = first.make_folder("master")
    version = first.run(*moosefs_command("mfsmaster"), "-v")
    shutil.copy(programs.FOLDER / "moosefs/var/lib/mfs/metadata.mfs.empty", master / "metadata.mfs")
    (master / "exports").write_text("* / rw,alldirs,admin,maproot=0:0\n")
    start(first, "mfsmaster", master, EXPORTS_FILENAME=master / "exports", **of_master)
    for number, host in enumerate(servers):
        server = host.make_folder(f"server-{number}")
        (server / "disks").write_text("".join(f"{disk}\n" for disk in host.data_folders(f"disk-{number}")))
        start(
            host,
            "mfschunkserver",
            server,
            HDD_CONF_FILENAME=server / "disks",
            MASTER_HOST=first.address,
            CSSERV_LISTEN_PORT=9431 + number,
            HDD_FSYNC_BEFORE_CLOSE=1,
        )
    time.sleep(SETTLE_S)
    for client in clients:
        client.run(*moosefs_command("mfsmount"), client.mount, "-H", first.address)
    return version


def moosefs(host: Host, servers: int = 3, **of_master: object) -> str:
    """All on one machine. `of_master`: more settings."""
    return moosefs_on([host] * servers, [host], **of_master)


def seaweedfs_on(servers: Sequence[Host], clients: Sequence[Host]) -> str:
    """Two copies on volume servers. The first server has the master and the filer, too."""
    weed = programs.from_conda_forge("weed", "seaweedfs")

    def start(host: Host, role: str, port: int, *options: str) -> None:
        where = (f"-ip={host.address}", f"-port={port}")
        host.start(weed, f"-logdir={host.folder}", role, *where, *options, port=port)

    first = servers[0]
    master, folder = f"{first.address}:9333", first.make_folder("master")
    start(first, "master", 9333, f"-mdir={folder}", "-defaultReplication=001", "-volumeSizeLimitMB=1024")
    for number, host in enumerate(servers):
        disks = [str(disk) for disk in host.data_folders(f"disk-{number}")]
        places = (f"-dir={','.join(disks)}", f"-max={','.join(['20'] * len(disks))}")
        start(host, "volume", 8081 + number, *places, f"-mserver={master}")
    start(first, "filer", 8888, f"-master={master}", "-defaultReplicaPlacement=001")
    time.sleep(4 * SETTLE_S)  # a new master delays new volumes, and writes fail meanwhile
    for client in clients:
        places = (f"-dir={client.mount}", f"-cacheDir={client.make_folder('cache')}")
        filer = f"-filer={first.address}:8888"
        client.start(weed, f"-logdir={client.folder}", "mount", filer, "-replication=001", *places)
    return first.run(weed, "version")


OURS = ("wormfs", "wormfs-tls", "wormfs-etcd")
"""4+2 on six nodes: over unix sockets; over TCP with TLS; with the metadata in three etcd members."""
IN_SHARE = "wormfs-share"
"""On three servers only: the clients are bound to a share."""
PEERS: dict[str, Callable[[Host], str]] = {
    "gluster": gluster,
    "moosefs": moosefs,
    "seaweedfs": lambda host: seaweedfs_on([host] * 3, [host]),
}
"""Each function starts and mounts a peer, and returns a text with its version."""
CEPH = "ceph"
"""On three servers only."""
ALL_PEERS = (*PEERS, CEPH)


@contextmanager
def running(system: str, folder: Path) -> Iterator[Running]:
    """Start and mount a system of OURS or PEERS in `folder`; end it afterwards. Raises BenchError."""
    if system in OURS:
        folder /= fs.TCP_ONLY if system == "wormfs-tls" else system  # all mount points lie equally deep
        with fs.wormfs_mounted(folder, "--engine", "etcd" if system == "wormfs-etcd" else "embedded") as ours:
            yield Running(ours.mount, version_in(fs.wormfs("--version")))
    else:
        with open_host(folder / system) as host:
            version = version_in(PEERS[system](host))
            programs.wait_until(lambda: os.path.ismount(host.mount), f"the mount of {system}")
            yield Running(host.mount, version)


def version_in(text: str) -> str:
    """The first version number in a program's output."""
    found = re.search(r"\d+(\.\d+)+", text)
    return found[0] if found else ""
