"""The file systems as people deploy them: three servers and two client machines, each in a namespace.

WormFS has the set-up of docs/operate/operations.md, with etcd and TLS. No peer encrypts.
"""

import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import yaml

from benches import fs, programs
from benches.peers import systems
from benches.peers.host import Host, open_host

_PROGRAMS = Path(sys.executable).parent


class Site(NamedTuple):
    """Machines on one switch."""

    servers: list[Host]
    clients: list[Host]


@contextmanager
def _site(folder: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        switch = stack.enter_context(open_host(folder / "switch", name="switch"))
        switch.run("ip", "link", "add", "switch", "up", "type", "bridge")
        hosts = []
        for number in range(1, 6):
            host = stack.enter_context(open_host(folder / f"machine-{number}", name=str(number)))
            host.address, port = f"10.76.0.{number}", f"port{number}"
            switch.run("ip", "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", host.name)
            switch.run("ip", "link", "set", port, "master", "switch", "up")
            host.run("ip", "address", "add", f"{host.address}/24", "dev", "eth0")
            host.run("ip", "link", "set", "eth0", "up")
            hosts.append(host)
        yield Site(hosts[:3], hosts[3:])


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
            disks=[str(server.make_folder(disk)) for disk in ("disk-1", "disk-2")],
            mounted_disks=False,
            home=str(server.make_folder("home")),
            listen=nodes[number],
            grpc_listen=f"{server.address}:7401",
            policy="4+2",
            metadata={"engine": "etcd", "managed": True, **etcd},
        )
        server.start(_PROGRAMS / "wormfs-node", "--config", node)
    first = site.servers[0]
    admin = config(first, "admin.yaml", cluster=nodes, identity=str(first.folder / "home/security"))

    def is_healthy() -> bool:
        with suppress(programs.BenchError):
            return bool(first.run(_PROGRAMS / "wormfs", "status", "--config", admin))
        return False

    programs.wait_until(is_healthy, "a healthy cluster")
    share = ["--share=bench"] if in_share else []
    if in_share:
        first.run(_PROGRAMS / "wormfs", "mkdir", "/bench", "--config", admin)
        first.run(_PROGRAMS / "wormfs", "share", "create", "/bench", "--config", admin)
    for number, client in enumerate(site.clients):
        told = first.run(
            _PROGRAMS / "wormfs", "token", "create", f"--name=client-{number}", *share, "--config", admin
        )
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
    bricks = [f"{each.address}:{each.make_folder(disk)}/brick" for disk in "ab" for each in site.servers]
    return systems.gluster_on(first, bricks, site.clients)


SYSTEMS: dict[str, Callable[[Site], str]] = {
    "wormfs": _wormfs,
    systems.IN_SHARE: lambda site: _wormfs(site, in_share=True),
    "gluster": _gluster,
    "moosefs": lambda site: systems.moosefs_on(site.servers, site.clients),
    "seaweedfs": lambda site: systems.seaweedfs_on(site.servers, site.clients),
}
"""Each function starts a system, mounts it on both clients, and returns a text with its version."""


@contextmanager
def started(system: str, folder: Path) -> Iterator[tuple[Site, str]]:
    """Start and mount one of SYSTEMS in `folder`; gives its machines and its version. Raises BenchError."""
    with _site(folder) as site:
        version = systems.version_in(SYSTEMS[system](site))
        mounts = [client.mount for client in site.clients]
        programs.wait_until(lambda: all(map(os.path.ismount, mounts)), f"the mounts of {system}")
        yield site, version
