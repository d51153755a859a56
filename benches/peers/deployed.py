"""The file systems as people deploy them: three servers and two client machines, each in a namespace.

WormFS has the set-up of docs/operate/operations.md, with etcd and TLS. Of the peers, only Ceph encrypts.
"""

import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import yaml

from benches import fs, programs
from benches.peers import ceph, systems
from benches.peers.host import Host
from benches.peers.site import PLAIN, Hardware, Site, open_site

ADMIN_CONFIG = "admin.yaml"
POLICY_K, POLICY_M = 4, 2
_PROGRAMS = Path(sys.executable).parent


def admin(site: Site, *arguments: str) -> str:
    """Run a `wormfs` command as the administrator, on the first server; its output. Raises BenchError."""
    first = site.servers[0]
    return first.run(fs.WORMFS, *arguments, "--config", first.folder / ADMIN_CONFIG)


def elections(site: Site) -> int:
    """How often a WormFS node has become master. Raises BenchError."""
    count = sum(server.log.read_bytes().count(b" is master now") for server in site.servers)
    if not count:
        raise programs.BenchError("no node has logged its election, so failovers cannot be counted")
    return count


def depositions(site: Site) -> list[str]:
    """The lines in which masters have logged why they lost their role."""
    lines = [line for server in site.servers for line in server.log.read_text(errors="replace").splitlines()]
    return [line for line in lines if "this node is no longer master" in line]


def _wormfs(site: Site, *, in_share: bool = False) -> str:
    """4+2 on three servers with two disks each. `in_share`: the clients may use one share only."""

    def config(host: Host, name: str, /, **settings: object) -> Path:
        (host.folder / name).write_text(yaml.safe_dump(settings))
        return host.folder / name

    nodes, members = ([f"{server.address}:{port}" for server in site.servers] for port in (7400, 2379))
    for number, server in enumerate(site.servers):
        etcd = {"endpoints": members, "member": members[number], "folder": str(server.folder / "etcd")}
        node = config(
            server,
            "node.yaml",
            name=f"server-{number + 1}",
            disks=[str(disk) for disk in server.disks],
            mounted_disks=False,
            home=str(server.make_folder("home")),
            listen=nodes[number],
            grpc_listen=f"{server.address}:7401",
            policy=f"{POLICY_K}+{POLICY_M}",
            metadata={"engine": "etcd", "managed": True, **etcd},
        )
        server.start(_PROGRAMS / "wormfs-node", "--config", node)
    first = site.servers[0]
    config(first, ADMIN_CONFIG, cluster=nodes, identity=str(first.folder / "home/security"))

    def is_healthy() -> bool:
        with suppress(programs.BenchError):
            return bool(admin(site, "status"))
        return False

    programs.wait_until(is_healthy, "a healthy cluster")
    share = ["--share=bench"] if in_share else []
    if in_share:
        admin(site, "mkdir", "/bench")
        admin(site, "share", "create", "/bench")
    for number, client in enumerate(site.clients):
        told = admin(site, "token", "create", f"--name=client-{number}", *share)
        own = config(client, "client.yaml", cluster=nodes, identity=str(client.folder / "identity"))
        token = re.findall(r"worm1\S+", told)[0]
        client.run(_PROGRAMS / "wormfs", "mount", client.mount, "--config", own, "--join", token, *share)
    return fs.wormfs("--version")


def _gluster(site: Site) -> str:
    """A dispersed volume, 4+2 on three servers with two bricks each."""
    first = site.servers[0]
    for server in site.servers:
        systems.start_glusterd(server)
    for server in site.servers[1:]:
        systems.gluster_command(first, "peer", "probe", server.address)
    time.sleep(systems.SETTLE_S)
    bricks = [f"{each.address}:{each.disks[disk]}/brick" for disk in (0, 1) for each in site.servers]
    return systems.gluster_on(first, bricks, site.clients)


SYSTEMS: dict[str, Callable[[Site], str]] = {
    "wormfs": _wormfs,
    systems.IN_SHARE: lambda site: _wormfs(site, in_share=True),
    "gluster": _gluster,
    "moosefs": lambda site: systems.moosefs_on(site.servers, site.clients),
    "seaweedfs": lambda site: systems.seaweedfs_on(site.servers, site.clients),
    systems.CEPH: ceph.start,
}
"""Each function starts a system, mounts it on both clients, and returns a text with its version."""


@contextmanager
def started(system: str, folder: Path, hardware: Hardware = PLAIN) -> Iterator[tuple[Site, str]]:
    """Start and mount one of SYSTEMS in `folder`; gives its machines and its version. Raises BenchError."""
    with open_site(folder, hardware) as site:
        version = systems.version_in(SYSTEMS[system](site))
        mounts = [client.mount for client in site.clients]
        programs.wait_until(lambda: all(map(os.path.ismount, mounts)), f"the mounts of {system}")
        yield site, version
