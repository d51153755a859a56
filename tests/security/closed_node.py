"""A closed cluster of one node, and machines that have identities, good or bad."""

import contextlib
import datetime
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.support.clusters.harness import run_well, spawn, wait_until
from tests.support.clusters.live_files import contents_under
from wormfs.core.auth.identities import Identity, Kind
from wormfs.security.ca import CertificateAuthority, key_pem, new_key, signing_request
from wormfs.security.credentials import TlsCredentials, save_identity

_NODE = str(Path(sys.executable).parent / "wormfs-node")
_END_S = 30
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
DAY = datetime.timedelta(days=1)


@dataclass(slots=True)
class ClosedNode:
    """The running node, in a folder of its own."""

    folder: Path
    process: subprocess.Popen[bytes]
    streams: str
    """`host:port` of the stream server."""
    grpc: str
    """`host:port` of the gRPC server."""

    @property
    def local(self) -> str:
        """The address of its unix socket: root may do everything there."""
        return f"unix:{self.folder}/sock"

    @property
    def log(self) -> Path:
        """What it printed."""
        return self.folder / "log"

    def wormfs(self, command: str, *arguments: str | Path) -> str:
        """A command with the node's own identity that must succeed; its output."""
        return run_well(command, *arguments, "--config", self.config_of(self.folder / "security"))

    def config_of(self, identity: Path) -> Path:
        """A client.yaml for a machine that keeps its identity in this folder."""
        file = identity.with_name(f"{identity.name}.yaml")
        file.write_text(json.dumps({"cluster": [self.streams], "identity": str(identity)}), "utf-8")
        return file

    def machine(
        self,
        kind: Kind,
        name: str,
        *,
        valid: datetime.timedelta = DAY,
        made: datetime.timedelta = datetime.timedelta(),
        authority: CertificateAuthority | None = None,
    ) -> TlsCredentials:
        """A machine with a certificate of this cluster's authority, or another one. `made`: so long ago."""
        own = TlsCredentials(self.folder / "security")
        issuer = authority or own.ca()
        assert issuer is not None
        key, folder = new_key(), self.folder / f"{kind}-{name}"
        certificate = issuer.issue(
            signing_request(key),
            Identity(own.identity.cluster_id, kind, name),
            datetime.datetime.now(datetime.UTC) - made,
            valid=valid,
        )
        save_identity(
            folder,
            trusted_pem=(self.folder / "security" / "trusted.pem").read_bytes(),
            certificate_pem=certificate,
            private_key_pem=key_pem(key),
        )
        return TlsCredentials(folder)

    def memory_bytes(self) -> int:
        """What the process has in memory."""
        return int(Path(f"/proc/{self.process.pid}/statm").read_text("ascii").split()[1]) * _PAGE_BYTES

    def written(self) -> dict[Path, bytes]:
        """All files in its folder."""
        return dict(contents_under(self.folder))

    def descriptors(self) -> int:
        """How many files and sockets the process has open."""
        return len(os.listdir(f"/proc/{self.process.pid}/fd"))


def free_ports(count: int) -> list[int]:
    """Ports of 127.0.0.1 that nobody listens on now."""
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.socket()) for _ in range(count)]
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [probe.getsockname()[1] for probe in probes]


@contextlib.contextmanager
def closed_node(
    folder: Path, *, disks: int = 1, local: bool = True, more: Mapping[str, object] | None = None
) -> Iterator[ClosedNode]:
    """Start a node that forms a closed cluster in `folder`. Policy: (disks - 1)+1; 1+0 on one disk.

    `local=False`: it has no unix socket, so mounts of this machine show their identity as others do.
    `more`: other settings.
    """
    streams, grpc = (f"127.0.0.1:{port}" for port in free_ports(2))
    settings = {
        "home": folder / "home",
        "security.folder": folder / "security",
        "security.enforce": "true",
        "unix_socket": folder / "sock" if local else "",
        "grpc_listen": grpc,
        "policy.k": max(1, disks - 1),
        "policy.m": min(1, disks - 1),
        **(more or {}),
    }
    command = [_NODE, "--name", "node-1", "--listen", streams]
    for number in range(1, disks + 1):
        command += ["--disk", str(folder / f"disk-{number}")]
    for name, value in settings.items():
        command += ["--set", f"{name}={value}"]
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "log").open("wb") as log:
        process = spawn(command, stderr=log, stdin=subprocess.DEVNULL)
    node = ClosedNode(folder, process, streams, grpc)
    try:
        wait_until(
            lambda: (
                process.poll() is not None or f"node-1 serves {disks} disk" in node.log.read_text("utf-8")
            ),
            "the node serves its disks",
        )
        assert process.poll() is None, node.log.read_text("utf-8")
        if local:
            node.wormfs("status")
        yield node
    finally:
        process.terminate()
        try:
            process.wait(_END_S)
        finally:
            process.kill()
