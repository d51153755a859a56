"""A server with hosting turned on, and hosted nodes that join it with tokens. All are real processes."""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from tests.security.closed_node import ClosedNode, closed_node, free_ports
from tests.support.clusters.harness import run_well, spawn, wait_until
from tests.support.clusters.live_files import chunks_under
from wormfs.core.auth.identities import Kind
from wormfs.security.credentials import TlsCredentials

_NODE = str(Path(sys.executable).parent / "wormfs-node")


class Place(NamedTuple):
    """Where a chunk is."""

    node: str
    file: Path


@dataclass(slots=True)
class HostedNode:
    """One of them, with one disk."""

    name: str
    """Its identity: `host/anna/box-1`."""
    folder: Path
    address: str
    command: list[str]
    process: subprocess.Popen[bytes] = field(init=False)

    @property
    def credentials(self) -> TlsCredentials:
        """What its owner can use by hand."""
        return TlsCredentials(self.folder / "home" / "security")

    @property
    def log(self) -> str:
        """The node's output since its last start."""
        return (self.folder / "log").read_text("utf-8")

    def start(self) -> None:
        """Start the process; `wait` says when it serves."""
        with (self.folder / "log").open("wb") as log:
            self.process = spawn(self.command, stderr=log, stdin=subprocess.DEVNULL)

    def wait(self) -> None:
        """Return when it serves its disk."""
        wait_until(
            lambda: self.process.poll() is not None or " serves " in self.log, f"{self.name} serves", 90
        )
        assert self.process.poll() is None, self.log

    def kill(self) -> None:
        """SIGKILL."""
        self.process.kill()
        self.process.wait()

    def chunks(self) -> list[Path]:
        """The chunk files on its disk."""
        return chunks_under(self.folder / "disk")


@dataclass(slots=True)
class HostedCluster:
    """`/private` is an encrypted share."""

    server: ClosedNode
    hosts: dict[str, HostedNode] = field(default_factory=dict)

    def wormfs(self, command: str, *arguments: str | Path) -> str:
        """A command with the server's identity that must succeed; its output."""
        return self.server.wormfs(command, *arguments)

    def json(self, *arguments: str) -> Any:
        """What a command prints with `--json`."""
        return json.loads(self.wormfs(*arguments, "--json"))

    def add_host(self, owner: str, program: Sequence[str] = (_NODE,)) -> HostedNode:
        """Start one more hosted node of an account that exists."""
        name = f"box-{len(self.hosts) + 1}"
        token = self.wormfs("token", "create", "--role", "host", "--owner", owner).strip()
        folder, address = self.server.folder / name, f"127.0.0.1:{free_ports(1)[0]}"
        folder.mkdir()
        command = [
            *program,
            "--name",
            name,
            "--listen",
            address,
            "--disk",
            str(folder / "disk"),
            "--join",
            token,
        ]
        command += ["--set", f"home={folder / 'home'}", "--set", f"join={self.server.streams}"]
        command += ["--set", f"security.folder={folder / 'home' / 'security'}"]
        host = self.hosts[f"host/{owner}/{name}"] = HostedNode(
            f"host/{owner}/{name}", folder, address, command
        )
        host.start()
        return host

    def wait_online(self) -> None:
        """Return when all hosts get chunks. A host with a slow disk is late with its first heartbeat."""
        for host in self.hosts.values():
            host.wait()

        def are_heard() -> bool:
            return all(node["online"] and not node["suspected"] for node in self.json("status")["nodes"])

        wait_until(are_heard, "the master hears all hosts")

    def kill_hosts(self) -> None:
        """End all hosted nodes."""
        for host in self.hosts.values():
            host.kill()

    def places(self, path: str) -> list[list[Place]]:
        """Where the chunks of each stripe of a file are."""
        stripes = self.json("locate", path)["stripes"]
        return [[Place(chunk["node"], Path(chunk["path"])) for chunk in each["chunks"]] for each in stripes]

    @contextmanager
    def mounted(self) -> Iterator[Path]:
        """A new mount of a machine that may use `/private` only; it needs capabilities for all chunks."""
        laptop, point = self.server.machine(Kind.CLIENT, "laptop"), self.server.folder / "mnt"
        point.mkdir(exist_ok=True)
        config, log = self.server.config_of(laptop.folder), self.server.folder / "mount.log"
        run_well("mount", point, "--config", config, "--share", "private", "--log-file", log)
        try:
            yield point
        finally:
            run_well("umount", point)


@contextmanager
def hosted_cluster(
    folder: Path, owners: Sequence[str], *, disks: int = 3, settings: Mapping[str, object] | None = None
) -> Iterator[HostedCluster]:
    """`owners`: of each hosted node. `disks`, `settings`: of the server. The policy is 4+2."""
    policy = {"policy.k": 4, "policy.m": 2, "policy.chunk_size": "64KiB"}
    settings = {"hosting.enabled": "true", **policy, **(settings or {})}
    with closed_node(folder, disks=disks, local=False, more=settings) as server, ExitStack() as stack:
        cluster = HostedCluster(server)
        stack.callback(cluster.kill_hosts)
        for owner in dict.fromkeys(owners):
            cluster.wormfs("user", "add", owner, "--no-password")
        cluster.wormfs("mkdir", "/private")
        cluster.wormfs("share", "create", "/private", "--encrypted")
        # Before the hosts join: one that learns of the grant later cuts the laptop's link, and is avoided.
        cluster.wormfs("share", "grant", "private", "laptop", "--only")
        for owner in owners:
            cluster.add_host(owner)
        cluster.wait_online()
        yield cluster
