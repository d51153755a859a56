"""CephFS with the promises of WormFS: 4+2 on six disks, encrypted links, and durable fsyncs.

Three monitors, one metadata server and ceph-fuse. BlueStore keeps its database on the servers' system disks.
"""

import os
import uuid
from contextlib import suppress
from pathlib import Path

from benches import programs
from benches.peers.host import Host
from benches.peers.site import Site

_PACKAGES = ("ceph-mon", "ceph-mgr", "ceph-osd", "ceph-mds", "ceph-fuse")
_MONITOR_PORT = 3300
_DATA_POOL = "files"
_SETTINGS = {
    "ms_bind_msgr1": "false",
    **{f"ms_{kind}_mode": "secure" for kind in ("cluster", "service", "client")},
    "osd_crush_chooseleaf_type": 0,  # the machines share one host name
    "osd_pool_default_pg_autoscale_mode": "off",
    "osd_memory_target": "1G",
    "mon_data_avail_crit": 1,
    "bluestore_block_create": "true",
    "bluestore_block_size": "12G",
    "bluestore_block_db_create": "true",
    "bluestore_block_db_size": "2G",
}


class _Cluster:
    """The files that all daemons share lie with the first server."""

    def __init__(self, site: Site) -> None:
        self._servers = site.servers
        self._first = site.servers[0]
        self._folder = self._first.make_folder("ceph")
        self._config, self._keys = self._folder / "ceph.conf", self._folder / "keyring"
        self._id = str(uuid.uuid4())
        self._osds = list(enumerate((server, disk) for server in site.servers for disk in server.disks))

    def run(self, host: Host, program: str, *arguments: str | Path) -> str:
        # Its daemons stay in their parent's session. Ctrl-C would end them under a busy mount.
        return host.run("setsid", "--wait", program, "--conf", self._config, *arguments)

    def admin(self, command: str) -> str:
        return self.run(self._first, "ceph", *command.split())

    def configure(self) -> None:
        sections: dict[str, dict[str, object]] = {
            "global": {
                "fsid": self._id,
                "mon_host": " ".join(map(_monitor_address, self._servers)),
                "public_network": f"{self._first.address.rpartition('.')[0]}.0/24",
                "keyring": self._keys,
                "admin_socket": "",
                "log_file": self._folder / "$name.log",
                "mon_cluster_log_file": self._folder / "cluster.log",
                **dict.fromkeys(("run_dir", "crash_dir", "mgr_data", "mds_data"), self._folder),
                **_SETTINGS,
            }
        }
        for number, server in enumerate(self._servers):
            sections[f"mon.{number}"] = {"mon_data": server.make_folder("monitor")}
        for number, (server, disk) in self._osds:
            sections[f"osd.{number}"] = {
                "osd_data": server.make_folder(f"osd-{number}"),
                "bluestore_block_path": disk / "block",
                "bluestore_block_db_path": server.folder / f"database-{number}",
            }
        with self._config.open("w") as file:
            for name, settings in sections.items():
                print(
                    f"[{name}]", *(f"{key} = {value}" for key, value in settings.items()), sep="\n", file=file
                )
        self._first.run("ceph-authtool", "--create-keyring", self._keys)
        rights = [word for kind in ("mon", "mgr", "osd", "mds") for word in ("--cap", kind, "allow *")]
        for name in ("mon.", "mgr.a", "mds.a", "client.admin", *(f"osd.{each}" for each, _ in self._osds)):
            self._first.run("ceph-authtool", self._keys, "--gen-key", "--name", name, *rights)

    def start_daemons(self) -> None:
        monitors = self._folder / "monitors"
        self._first.run("monmaptool", "--create", "--fsid", self._id, monitors)
        for number, server in enumerate(self._servers):
            self._first.run("monmaptool", "--addv", str(number), _monitor_address(server), monitors)
        for number, server in enumerate(self._servers):
            self.run(server, "ceph-mon", f"--id={number}", "--mkfs", "--monmap", monitors)
            self.run(server, "ceph-mon", f"--id={number}")
        self.run(self._first, "ceph-mgr", "--id=a")
        for number, (server, _) in self._osds:
            self.admin(f"osd create {(osd_id := uuid.uuid4())} {number}")
            self.run(server, "ceph-osd", f"--id={number}", "--mkfs", f"--osd-uuid={osd_id}")
            self.run(server, "ceph-osd", f"--id={number}")

    def make_file_system(self) -> None:
        self.admin("osd erasure-code-profile set parity k=4 m=2 plugin=isa crush-failure-domain=osd")
        self.admin(f"osd pool create {_DATA_POOL} 32 32 erasure parity")
        self.admin(f"osd pool set {_DATA_POOL} allow_ec_overwrites true")
        for replicated in ("names", "backtraces"):
            self.admin(f"osd pool create {replicated} 8")
        self.admin("fs new bench names backtraces")
        self.admin(f"fs add_data_pool bench {_DATA_POOL}")
        self.run(self._servers[1], "ceph-mds", "--id=a")
        programs.wait_until(self._is_ready, "Ceph's metadata server and placement groups")

    def _is_ready(self) -> bool:
        with suppress(programs.BenchError):
            count, _, states = self.admin("pg stat").partition(" pgs: ")
            return states.startswith(f"{count} active+clean;") and "up:active" in self.admin("mds stat")
        return False


def _monitor_address(server: Host) -> str:
    return f"[v2:{server.address}:{_MONITOR_PORT}]"


def start(site: Site) -> str:
    """Start CephFS, mount it on the clients, and return a text with its version. Raises BenchError."""
    programs.from_debian("ceph-fuse", *_PACKAGES)
    cluster = _Cluster(site)
    cluster.configure()
    cluster.start_daemons()
    cluster.make_file_system()
    for client in site.clients:
        cluster.run(client, "ceph-fuse", client.mount, "-o", "allow_other")
    os.setxattr(site.clients[0].mount, "ceph.dir.layout.pool", _DATA_POOL.encode())
    return cluster.admin("--version")
