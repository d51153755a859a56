"""The S3 servers, each as three nodes whose data survives the loss of one.

A system runs in its own network namespace: its fixed ports are free, and it reaches no other host.
"""

import json
import os
import re
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from benches import fs, programs
from benches.peers.host import Host, open_host
from benches.peers.systems import version_in
from benches.programs import BenchError
from benches.s3.client import REGION, Access, Client
from benches.s3.load import BUCKET
from wormfs.dev.layout import DevFolder, DevSize

OURS = "wormfs"
_NODES = range(3)
_LOOPBACK = "127.0.0.1"
_S3_PORT = 9000


@dataclass(frozen=True, slots=True)
class Running:
    """The S3 address of a system's first node, and its version."""

    access: Access
    version: str


@dataclass(frozen=True, slots=True)
class System:
    """How to start a system, and what the report says of its redundancy and durability."""

    start: Callable[[Host], Running]
    setup: str
    syncs: bool = True
    """Whether an object is on disk when its PUT is answered."""


def _wormfs(host: Host) -> Running:
    """As on servers, the gateway reaches its own node by a unix socket, and the other two by TLS."""
    cluster = DevFolder(host.make_folder(fs.TCP_ONLY) / "wormfs")
    cluster.make(DevSize(len(_NODES), 1, 2, 1, "etcd", s3_nodes=1))
    with cluster.node(1).config.open("a", encoding="utf-8") as config:
        config.write(f"unix_socket: {json.dumps(str(host.folder / 'sock'))}\n")
    output = host.run(fs.WORMFS, "dev", "up", "--dir", cluster.path, "--json")
    try:
        s3 = json.JSONDecoder().raw_decode(output, output.index("{"))[0]["s3"]  # standard error is mixed in
        access = Access(s3["endpoint"], s3["access_key"], s3["secret_key"])
    except (ValueError, KeyError) as error:
        raise BenchError("`wormfs dev up --json` printed no S3 address and key") from error
    return Running(access, version_in(fs.wormfs("--version")))


def _minio(host: Host) -> Running:
    """In a container MinIO refuses drives at a loopback address, so it gets the namespace's other one."""
    minio, access = programs.from_conda_forge("minio", "minio-server"), _new_access(host.address)
    settings = (
        f"HOME={host.folder}",
        f"MINIO_ROOT_USER={access.access_key}",
        f"MINIO_ROOT_PASSWORD={access.secret_key}",
        "MINIO_STORAGE_CLASS_STANDARD=EC:1",
        "MINIO_CI_CD=on",  # allows drives on the root file system
        "MINIO_API_REQUESTS_MAX=1000",  # that mode assumes little memory, and would refuse requests
        "MINIO_UPDATE=off",
        "MINIO_CALLHOME_ENABLE=off",
        "MINIO_BROWSER=off",
    )
    drives = [f"http://{host.address}:{_S3_PORT + node}{host.make_folder(f'node-{node}')}" for node in _NODES]
    for node in _NODES:
        host.start("env", *settings, minio, "server", f"--address={host.address}:{_S3_PORT + node}", *drives)
    with _inside(host):
        # Two nodes would already accept writes, and store no parity. With `maintenance`, a node answers
        # 200 only if the drives of the other two are online.
        for node in _NODES:
            each = replace(access, endpoint=f"http://{host.address}:{_S3_PORT + node}")
            _retry(partial(_request, each, "GET", "/minio/health/cluster?maintenance=true"))
    return Running(access, host.run(minio, "--version").split()[2])


_GARAGE_CONFIG = """\
metadata_dir = "{folder}/metadata"
data_dir = "{folder}/data"
replication_factor = 2
metadata_fsync = true
data_fsync = true
compression_level = "none"
block_size = "10M"
rpc_bind_addr = "{rpc}"
rpc_public_addr = "{rpc}"
rpc_secret = "{secret}"
[s3_api]
s3_region = "{region}"
api_bind_addr = "{s3}"
"""


def _garage(host: Host) -> Running:
    garage, access, secret = (
        programs.from_conda_forge("garage", "garage"),
        _new_access(),
        secrets.token_hex(32),
    )

    def command(node: int) -> tuple[str | Path, ...]:
        return "env", "RUST_LOG=error", garage, "-c", host.folder / f"node-{node}.toml"

    admin = partial(host.run, *command(0))
    for node in _NODES:
        folder = host.make_folder(f"node-{node}")
        rpc, s3 = (f"{_LOOPBACK}:{port + node}" for port in (3901, _S3_PORT))
        config = _GARAGE_CONFIG.format(folder=folder, rpc=rpc, s3=s3, secret=secret, region=REGION)
        folder.with_suffix(".toml").write_text(config, encoding="utf-8")
        host.start(*command(node), "server", port=_S3_PORT + node)
        identity = host.run(*command(node), "node", "id", "--quiet").strip()
        if node:
            _retry(partial(admin, "node", "connect", identity))
        _retry(partial(admin, "layout", "assign", f"--zone={node}", "--capacity=100G", identity[:16]))
    admin("layout", "apply", "--version=1")
    _retry(partial(admin, "key", "import", "--yes", access.access_key, access.secret_key))
    admin("key", "allow", "--create-bucket", access.access_key)
    package = next(garage.parent.parent.glob("conda-meta/garage-*"), None)  # that build reports only a commit
    return Running(access, version_in(package.name if package else admin("--version")))


def _seaweedfs(host: Host) -> Running:
    weed, access = programs.from_conda_forge("weed", "seaweedfs"), _new_access()
    key = {"accessKey": access.access_key, "secretKey": access.secret_key}
    config = host.folder / "s3.json"
    config.write_text(
        json.dumps({"identities": [{"name": "bench", "credentials": [key], "actions": ["Admin"]}]})
    )

    def start(role: str, port: int, *options: str) -> None:
        host.start(
            weed, f"-logdir={host.folder}", role, f"-ip={_LOOPBACK}", f"-port={port}", *options, port=port
        )

    master = f"-master={_LOOPBACK}:9333"
    folder = host.make_folder("master")
    start("master", 9333, f"-mdir={folder}", "-peers=none", "-defaultReplication=001", "-telemetry=false")
    s3 = (
        "-s3",
        f"-s3.port={_S3_PORT}",
        f"-s3.config={config}",
        "-s3.port.iceberg=0",
        "-s3.localSocket=s3.sock",
    )
    for node in _NODES:
        folder = host.make_folder(f"node-{node}")
        start("volume", 8081 + node, master, f"-dir={folder}", "-max=50")
        own = (f"-defaultStoreDir={folder}", f"-localSocket=filer-{node}.sock")
        start("filer", 8881 + node, master, *own, *(() if node else s3))
    rule = "fs.configure -locationPrefix=/buckets/ -replication=001 -fsync -apply"
    output = host.run("sh", "-c", f'echo {rule} | "$0" shell {master} -filer={_LOOPBACK}:8881', weed)
    if not re.search(r'"fsync":\s*true', output):
        raise BenchError(f"SeaweedFS did not accept its fsync option: {output[-500:]}")
    return Running(access, version_in(host.run(weed, "version")))


SYSTEMS = {
    OURS: System(_wormfs, "2+1, metadata in three etcd members, TLS between nodes. Syncs data and metadata."),
    "minio": System(
        _minio, "distributed, 2+1 (EC:1), no TLS between nodes. Syncs files by default, but not directories."
    ),
    "garage": System(
        _garage,
        "two copies (writes need both), encrypted RPC, 10 MB blocks, no compression. "
        "data_fsync and metadata_fsync are on.",
    ),
    "seaweedfs": System(
        _seaweedfs,
        "two copies (001), three filers that copy metadata asynchronously, one master, no TLS. "
        "`fs.configure -fsync` is on, but version 4.18 answers S3 PUTs without a sync all the same.",
        syncs=False,
    ),
}


@contextmanager
def running(name: str, folder: Path) -> Iterator[Running]:
    """Start one of SYSTEMS with a bucket. The body runs in the system's namespace. Raises BenchError."""
    with open_host(folder) as host:
        for route in host.run("ip", "route", "show", "table", "local").splitlines():
            if route.startswith("local"):  # delayed ACKs would add 40 ms to Garage's small requests
                host.run("ip", "route", "change", *route.split(), "table", "local", "quickack", "1")
        system = SYSTEMS[name].start(host)
        with _inside(host):
            _retry(partial(_request, system.access, "PUT", f"/{BUCKET}"))
            for number in range(50):  # one of SeaweedFS's first PUTs to a bucket can stall for seconds
                _retry(partial(_request, system.access, "PUT", f"/{BUCKET}/warm-up/{number}", bytes(4096)))
            yield system


@contextmanager
def _inside(host: Host) -> Iterator[None]:
    """Move this thread, and the threads that it starts, to the host's network namespace."""
    with open("/proc/self/ns/net", "rb") as own, open(f"/run/netns/{host.name}", "rb") as other:
        try:
            os.setns(other)
            yield
        finally:
            os.setns(own)


def _new_access(address: str = _LOOPBACK) -> Access:
    """A random key in Garage's format, which the other peers accept too."""
    return Access(f"http://{address}:{_S3_PORT}", f"GK{secrets.token_hex(12)}", secrets.token_hex(32))


def _request(access: Access, method: str, target: str, body: bytes = b"") -> None:
    with closing(Client(access)) as client:
        client.request(method, target, memoryview(body)).read()


def _retry(step: Callable[[], object], timeout_s: float = 60) -> None:
    """Repeat a step of the set-up while the servers start. Raises its last BenchError."""
    until_s = time.monotonic() + timeout_s
    while time.monotonic() < until_s:
        with suppress(BenchError):
            step()
            return
        time.sleep(0.2)
    step()
