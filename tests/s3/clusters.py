"""Real clusters in which every node serves S3, and their users and keys."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import yaml

from tests.monitoring.watched import free_address
from tests.support.clusters.harness import Cluster, run_well
from tests.support.clusters.live_files import is_stored_under
from wormfs.dev.layout import DevFolder, DevSize
from wormfs.system.processes import command_line


class Key(NamedTuple):
    access_key: str
    secret_key: str


@dataclass
class S3Cluster:
    cluster: Cluster
    endpoints: list[str]
    """The URL of each node, in order."""
    key: Key
    """`s3/dev`: of an admin who uses all files as root."""

    @property
    def endpoint(self) -> str:
        return self.endpoints[0]

    @property
    def ca_file(self) -> Path:
        """What clients trust for HTTPS."""
        return DevFolder(self.cluster.folder).node(1).security_folder / "trusted.pem"

    def new_user(self, name: str, role: str = "none", uid: int | None = None) -> Key:
        """Add a user with the key `NAME/first`. With `uid` it may use all files, else what is granted."""
        user = () if uid is None else ("--user", f"{uid}:{uid}")
        self.cluster.wormfs("user add", name, "--no-password", "--role", role, *user)
        return self.new_key(f"{name}/first")

    def new_key(self, *arguments: str) -> Key:
        """`arguments`: those of `wormfs s3-key create`."""
        made = json.loads(self.cluster.wormfs("s3-key create", "--json", *arguments))
        return Key(made["access_key"], made["secret_key"])

    def grant(self, bucket: str, user: str, *options: str) -> None:
        self.cluster.wormfs("share grant", bucket, f"user/{user}", *options)

    def pids(self, node: int = 1) -> list[int]:
        """The S3 processes of a node."""
        children = []
        for task in Path(f"/proc/{self.cluster.pid(node)}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
                children += map(int, (task / "children").read_text().split())
        return sorted({pid for pid in children if "wormfs.s3" in command_line(pid)})

    def has_on_a_disk(self, data: bytes) -> bool:
        """Whether a file of the first node has a part of these bytes in the clear."""
        return is_stored_under(self.cluster.folder / "node-1", data[100:132])

    def log(self, node: int = 1) -> str:
        return DevFolder(self.cluster.folder).node(node).log.read_text()


@contextmanager
def s3_cluster(
    folder: Path,
    *,
    nodes: int = 1,
    engine: str = "",
    policy: tuple[int, int] = (2, 1),
    is_open: bool = False,
    admin: bool = False,
    metrics: bool = False,
    proxies: tuple[str, ...] = (),
    **s3: object,
) -> Iterator[S3Cluster]:
    """By default one node has the embedded engine, more have etcd. `s3`: settings, such as `tls=True`."""
    layout, cluster = DevFolder(folder), Cluster(folder)
    disks, engine = -(-sum(policy) // nodes), engine or ("embedded" if nodes == 1 else "etcd")
    layout.make(DevSize(nodes, disks, *policy, engine, is_open, admin, s3_nodes=nodes))
    for node in layout.nodes():
        config = yaml.safe_load(node.config.read_text())
        config["s3"] |= {"processes": 1, **s3}
        if proxies:
            config["trusted_proxies"] = list(proxies)
        if metrics:
            config["metrics"] = {"listen": free_address()}
        node.config.write_text(yaml.safe_dump(config))
    try:
        printed = json.loads(run_well("dev", "up", "--dir", folder, "--json"))
        cluster.addresses, found = ",".join(printed["cluster"]), printed["s3"]
        yield S3Cluster(cluster, found["endpoints"], Key(found["access_key"], found["secret_key"]))
    finally:
        cluster.tear_down()
