"""The folder of a `wormfs dev` cluster: what lies where, and which of its nodes run.

DIR/client.yaml           for --config
DIR/admin-password        of the user `admin` of the web page, which node 1 serves
DIR/node-I/node.yaml      the node's configuration, made once by `dev up`
DIR/node-I/disk-J/        its disks, from 1
DIR/node-I/security/      its identity; whoever can read it has all rights in the cluster
DIR/node-I/pid, log, sock
"""

import datetime
import fcntl
import os
import random
import socket
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import NamedTuple

import yaml

from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.errors import ConfigError, DeadlineError, NotDirectoryError, NotFoundError
from wormfs.security.ca import CertificateAuthority
from wormfs.security.offline import give_identity
from wormfs.system.cores import usable_cores
from wormfs.system.processes import Process, command_line, find_process

_SOCKET_PATH_MAX_BYTES = 107  # sun_path of unix(7), without its NUL
# Below the range of ports that outgoing connections get (ip_local_port_range), so that no
# connection sits on a stopped node's port when it is started again.
_PORTS = range(10_000, 32_000)
_S3_PROCESSES_MAX = 4  # of all nodes together, which share this machine


ETCD_MEMBERS = 3
"""Nodes that run a member of etcd, with the engine etcd: the first ones."""


class NodeAddresses(NamedTuple):
    """Where a node's servers are reached from this machine."""

    streams: str
    """Its unix socket, if it has one; else `host:port`."""
    grpc: str
    admin: str = ""
    """`host:port` of its web page; empty: it has none."""
    s3: str = ""
    """The same for its S3 gateway."""


@dataclass(frozen=True, slots=True)
class DevNode:
    """One node's folder."""

    number: int
    folder: Path

    @property
    def name(self) -> str:
        """The node's name in the cluster."""
        return f"node-{self.number}"

    @property
    def config(self) -> Path:
        """Its node.yaml."""
        return self.folder / "node.yaml"

    @property
    def log(self) -> Path:
        """What it printed since it was made."""
        return self.folder / "log"

    @property
    def pid_file(self) -> Path:
        """Its process id, while it runs; may be stale after a crash."""
        return self.folder / "pid"

    def process(self) -> Process | None:
        """The running process; None when it is down.

        A process id may have been given to an unauthenticated client since: only a process that was started
        with this node's configuration counts.
        """
        try:
            pid = int(self.pid_file.read_text(encoding="ascii"))
        except FileNotFoundError, ValueError:
            return None
        process = find_process(pid)
        if process is None:
            return None
        arguments = command_line(pid)
        # A process just executed has no arguments for a moment: the kernel sets them last.
        if arguments and str(self.config) not in arguments:
            return None
        return process if process.running else None

    @property
    def security_folder(self) -> Path:
        """Where its identity is."""
        return self.folder / "security"

    @property
    def etcd_folder(self) -> Path:
        """Where its member of etcd keeps its data, if it runs one."""
        return self.folder / "etcd"

    def addresses(self) -> NodeAddresses:
        """What its configuration says. Raises ConfigError when that was damaged."""
        try:
            config = yaml.safe_load(self.config.read_text(encoding="utf-8"))
            unix_socket = config.get("unix_socket")
            streams = f"unix:{unix_socket}" if unix_socket else config["listen"]
            admin, s3 = (config.get(name, {}).get("listen", "") for name in ("admin", "s3"))
            return NodeAddresses(streams, config["grpc_listen"], admin, s3)
        except (OSError, yaml.YAMLError, KeyError, TypeError) as error:
            raise ConfigError(f"{self.config} cannot be read as a dev node's: {error}") from error

    def last_words(self) -> str:
        """The last line of its log that is not empty, for an error message."""
        try:
            with self.log.open("rb") as log:
                log.seek(max(0, self.log.stat().st_size - 4096))
                lines = [line for line in log.read().decode(errors="replace").splitlines() if line.strip()]
        except FileNotFoundError:
            return ""
        return lines[-1] if lines else ""


@dataclass(frozen=True, slots=True)
class DevSize:
    """What `dev up` makes."""

    nodes: int
    disks: int
    k: int
    m: int
    engine: str
    is_open: bool = False
    """Without identities, and so without TLS."""
    admin: bool = False
    """With the web page and the REST API."""
    s3_nodes: int = 0
    """So many nodes serve S3: the first ones."""
    zones: int = 0
    """The nodes take turns in so many zones."""


class DevFolder:
    """DIR of a dev cluster."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()

    @property
    def client_config(self) -> Path:
        """DIR/client.yaml; its presence says that the cluster was made."""
        return self.path / "client.yaml"

    @property
    def password_file(self) -> Path:
        """Has the password for the web page; only its owner may read it."""
        return self.path / "admin-password"

    def nodes(self) -> list[DevNode]:
        """Every node, in order. Raises NotFoundError when there is no cluster in DIR."""
        if not self.client_config.exists():
            raise NotFoundError(
                f"{self.path} holds no dev cluster; make one with: wormfs dev up --dir {self.path}"
            )
        return self._made_nodes()

    def _made_nodes(self) -> list[DevNode]:
        found = [
            DevNode(int(folder.name.removeprefix("node-")), folder)
            for folder in self.path.glob("node-*")
            if folder.name.removeprefix("node-").isdigit() and (folder / "node.yaml").exists()
        ]
        return sorted(found, key=lambda node: node.number)

    def node(self, number: int) -> DevNode:
        """One node. Raises NotFoundError."""
        nodes = self.nodes()
        for node in nodes:
            if node.number == number:
                return node
        raise NotFoundError(f"{self.path} has no node {number}; it has 1 to {len(nodes)}")

    def engine(self) -> str:
        """Where its metadata lives. Raises ConfigError when the first node's configuration was damaged."""
        return str(self._made_with("metadata")["engine"])

    def policy(self) -> str:
        """The policy it was made with, as K+M. Raises ConfigError as engine()."""
        policy = self._made_with("policy")
        return f"{policy['k']}+{policy['m']}"

    def zone_count(self) -> int:
        """How many zones its nodes name. Raises ConfigError as engine()."""
        try:
            configs = [yaml.safe_load(node.config.read_text(encoding="utf-8")) for node in self.nodes()]
            return len({config["zone"] for config in configs if "zone" in config})
        except (OSError, yaml.YAMLError, TypeError) as error:
            raise ConfigError(f"{self.path} cannot be read as a dev cluster: {error}") from error

    def _made_with(self, key: str) -> dict[str, object]:
        file = self.node(1).config
        try:
            return dict(yaml.safe_load(file.read_text(encoding="utf-8"))[key])
        except (OSError, yaml.YAMLError, KeyError, TypeError, ValueError) as error:
            raise ConfigError(f"{file} cannot be read as a dev node's: {error}") from error

    def addresses(self) -> tuple[str, ...]:
        """Where clients reach it. Raises ConfigError when client.yaml was damaged."""
        try:
            return tuple(yaml.safe_load(self.client_config.read_text(encoding="utf-8"))["cluster"])
        except (yaml.YAMLError, KeyError, TypeError) as error:
            raise ConfigError(f"{self.client_config} cannot be read as a dev cluster's: {error}") from error

    @contextmanager
    def locked(self, timeout_s: float = 120, *, make: bool = False) -> Iterator[None]:
        """Hold DIR against other `dev` commands; `make` it first. Raises DeadlineError, NotDirectoryError."""
        if self.path.exists() and not self.path.is_dir():
            raise NotDirectoryError(
                f"{self.path} is not a directory; name a new one, or one of a dev cluster"
            )
        if make:
            self.path.mkdir(parents=True, exist_ok=True)
        elif not self.path.exists():
            self.nodes()  # says that there is none, and what to do
        descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            deadline = time.monotonic() + timeout_s
            while True:
                try:
                    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
                except BlockingIOError:
                    if time.monotonic() > deadline:
                        raise DeadlineError(
                            f"another `wormfs dev` command holds {self.path}; wait for it to end"
                        ) from None
                    time.sleep(0.1)
            yield
        finally:
            os.close(descriptor)

    def make(self, size: DevSize) -> None:
        """Write the folders and configurations of a new cluster; client.yaml last."""
        ports = _free_ports(2 * size.nodes + size.s3_nodes + 1)
        addresses = [f"127.0.0.1:{port}" for port in ports[: size.nodes]]
        members = _etcd_endpoints(min(size.nodes, ETCD_MEMBERS), ports) if size.engine == "etcd" else []
        if not size.is_open:
            self._identify(size.nodes, masters=size.nodes)
        for number in range(1, size.nodes + 1):
            folder = self.path / f"node-{number}"
            disks = [folder / f"disk-{disk}" for disk in range(1, size.disks + 1)]
            for disk in disks:
                disk.mkdir(parents=True, exist_ok=True)
            config: dict[str, object] = {
                "name": folder.name,
                "listen": addresses[number - 1],
                "grpc_listen": f"127.0.0.1:{ports[size.nodes + number - 1]}",
                "disks": [str(disk) for disk in disks],
                "mounted_disks": False,
                "home": "",
                "security": {
                    "enforce": not size.is_open,
                    "folder": str(DevNode(number, folder).security_folder),
                },
                "audit": {"folder": str(folder / "audit")},
            }
            if size.zones:
                config["zone"] = f"zone-{(number - 1) % size.zones + 1}"
            if size.admin and number == 1:
                config["admin"] = {"listen": f"127.0.0.1:{ports[-1]}", "public_metrics": True}
            if number <= size.s3_nodes:
                config["s3"] = {
                    "listen": f"127.0.0.1:{ports[2 * size.nodes + number - 1]}",
                    "processes": max(1, min(usable_cores(), _S3_PROCESSES_MAX) // size.s3_nodes),
                }
            unix_socket = folder / "sock"
            if len(os.fsencode(unix_socket)) <= _SOCKET_PATH_MAX_BYTES:
                config["unix_socket"] = str(unix_socket)
            # More replicas of the metadata than etcd has members would make nothing safer.
            if number > max(1, len(members)):
                config["join"] = addresses[: max(1, len(members))]
            else:
                config["cluster"] = {"name": self.path.name}
                config["policy"] = {"k": size.k, "m": size.m}
                config["metadata"] = {"engine": size.engine}
            if number <= len(members):
                config["metadata"] = {
                    "engine": size.engine,
                    "endpoints": members,
                    "managed": True,
                    "member": members[number - 1],
                    "folder": str(DevNode(number, folder).etcd_folder),
                }
            _write_yaml(folder / "node.yaml", config)
        clients: dict[str, object] = {"cluster": [node.addresses().streams for node in self._made_nodes()]}
        if not size.is_open:
            clients["identity"] = str(DevNode(1, self.path / "node-1").security_folder)
        _write_yaml(self.client_config, clients)

    def _identify(self, nodes: int, *, masters: int) -> None:
        """Form the cluster's CA, and give each node its identity; the first ones may be master."""
        now, cluster_id = datetime.datetime.now(datetime.UTC), str(uuid.uuid4())
        ca = CertificateAuthority.form(cluster_id, now)
        for number in range(1, nodes + 1):
            node = DevNode(number, self.path / f"node-{number}")
            identity = Identity(cluster_id, Kind.NODE, node.name)
            give_identity(
                node.security_folder,
                ca,
                identity,
                now,
                may_be_master=number <= masters,
                addresses=[IPv4Address("127.0.0.1")],
            )


def _write_yaml(path: Path, content: dict[str, object]) -> None:
    path.write_text(yaml.safe_dump(content, sort_keys=False, allow_unicode=True), encoding="utf-8")


def _etcd_endpoints(count: int, taken: Sequence[int] = ()) -> list[str]:
    """Client addresses of etcd members; each one's peers use the port after it."""
    return [f"127.0.0.1:{port}" for port in _free_ports(count, width=2, taken=taken)]


def _free_ports(count: int, *, width: int = 1, taken: Sequence[int] = ()) -> list[int]:
    """Ports of 127.0.0.1 that nobody listens on, nor on the next `width - 1`. Raises NotFoundError.

    `taken`: ports that somebody is about to listen on, and these must not overlap.
    """
    found: list[int] = []
    for port in random.SystemRandom().sample(_PORTS, len(_PORTS)):
        apart = all(abs(port - other) >= width for other in (*found, *taken))
        if apart and all(_is_free(port + more) for more in range(width)):
            found.append(port)
            if len(found) == count:
                return found
    raise NotFoundError(f"no {count} free ports on 127.0.0.1")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
