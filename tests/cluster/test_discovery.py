"""On one network with two clusters and a false announcer, a token is enough to join the right cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from tests.support.clusters.etcd_members import free_ports
from tests.support.clusters.harness import WORMFS, run_command, run_well, wait_until
from tests.support.clusters.servers import Server, as_server
from tests.support.network.net_hosts import NetHosts
from tests.support.run.leftovers import TOKEN_VARIABLE, run_folder

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]
HOSTING = {"hosting": {"enabled": True}}
NAMES = ("ours", "theirs", "stranger", "new", "laptop")


@dataclass
class Network:
    folder: Path
    hosts: NetHosts
    servers: dict[str, Server]

    def wormfs(self, host: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Run a command on a host. Its configuration names an identity, and no cluster."""
        config = self.folder / f"{host}.yaml"
        config.write_text(json.dumps({"identity": str(self.folder / f"identity-{host}")}), encoding="utf-8")
        command = [*self.hosts.within(host), WORMFS, *map(str, arguments), "--config", str(config)]
        return run_command(command)

    def admin(self, server: str, *arguments: str) -> str:
        config = str(as_server(self.servers[server]))
        command = [*self.hosts.within(server), WORMFS, *arguments, "--config", config]
        return run_command(command).stdout

    def online(self, server: str) -> list[str]:
        nodes = json.loads(self.admin(server, "status", "--json"))["nodes"]
        return [node["name"] for node in nodes if node["online"]]

    def move(self, name: str, port: int) -> None:
        """Start a server again, at another address."""
        server = self.servers[name]
        server.stop()
        server.address = f"{self.hosts.addresses[name]}:{port}"
        settings = yaml.safe_load(server.config.read_text()) | {"listen": server.address}
        server.config.write_text(yaml.safe_dump(settings))
        server.start()


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    folder = tmp_path_factory.mktemp("nearby")
    addresses = {name: f"10.98.0.{number}" for number, name in enumerate(NAMES, 1)}
    hosts = NetHosts(f"{run_folder(os.environ[TOKEN_VARIABLE]).name}-mdns", addresses, "10.98.0.254")
    servers = {name: Server(folder, name, f"{addresses[name]}:7400", HOSTING) for name in NAMES[:2]}
    servers["new"] = Server(folder, "new", "127.0.0.1:7400", {})  # the default of `listen`
    stranger = None
    try:
        hosts.make()
        for name, server in servers.items():
            server.within = hosts.within(name)
        with ThreadPoolExecutor() as pool:
            list(pool.map(Server.start, [servers["ours"], servers["theirs"]]))
        given = [addresses["stranger"], str(folder), str(servers["ours"].security / "trusted.pem")]
        with (folder / "stranger.log").open("wb") as log:
            command = [
                *hosts.within("stranger"),
                sys.executable,
                "-m",
                "tests.support.network.false_announcer",
                *given,
            ]
            stranger = subprocess.Popen(command, stdout=log, stderr=log)
        wait_until(
            lambda: "ready" in (folder / "stranger.log").read_text(), "the unauthenticated client listens"
        )
        yield Network(folder, hosts, servers)
    finally:
        if stranger is not None:
            stranger.kill()
            stranger.wait()
        for server in servers.values():
            server.stop(kill=True)
        hosts.remove()


def test_a_node_and_a_mount_find_the_tokens_cluster_and_find_it_again(network: Network) -> None:
    new, point, log = network.servers["new"], network.folder / "mnt", network.folder / "mount.log"
    point.mkdir()
    new.start("--join", network.admin("ours", "token", "create", "--role", "node").split()[0])
    assert 'found the cluster on the local network: 10.98.0.1:7400"' in new.text()
    assert "serves 1 disk on 10.98.0.4:7400" in new.text()
    token = network.admin("ours", "token", "create").split()[0]
    done = network.wormfs("laptop", "mount", point, "--join", token, "--log-file", log)
    assert done.returncode == 0, done.stderr
    try:
        assert "found the cluster on the local network: 10.98.0.1:7400\n" in done.stdout
        (point / "file").write_bytes(b"content" * 50_000)
    finally:
        run_well("umount", point)

    new.stop()
    network.move("ours", 7500)
    new.start()  # without the token, too
    assert network.online("ours") == ["ours", "new"]
    done = network.wormfs("laptop", "mount", point, "--log-file", log)
    assert done.returncode == 0, done.stderr
    try:
        assert (point / "file").read_bytes() == b"content" * 50_000
    finally:
        run_well("umount", point)
    assert network.online("theirs") == ["theirs"]
    assert set((network.folder / "stranger.log").read_text().splitlines()) >= {"was asked"}
    assert "got the secret" not in (network.folder / "stranger.log").read_text()


@pytest.mark.unsampled
def test_a_hard_mount_finds_a_server_that_comes_late_at_a_new_address(network: Network) -> None:
    point, options = network.folder / "late", ("--hard", "--log-file", network.folder / "late.log")
    point.mkdir()
    token = network.admin("theirs", "token", "create").split()[0]
    assert network.wormfs("stranger", "mount", point, "--join", token, *options).returncode == 0
    (point / "file").write_bytes(b"content")
    run_well("umount", point)
    network.servers["theirs"].stop()
    done = network.wormfs("stranger", "mount", point, *options)
    assert (done.returncode, "programs wait" in done.stderr) == (0, True), done.stderr
    try:
        network.move("theirs", 7600)
        assert subprocess.check_output(["cat", point / "file"], timeout=60) == b"content"
    finally:
        run_well("umount", "--force", point)


def test_a_hosted_node_needs_only_its_token_and_announces_nothing(network: Network) -> None:
    box = Server(network.folder, "box", "10.98.0.5:7400", HOSTING)
    box.within = network.hosts.within("laptop")
    try:
        box.start("--join", network.admin("theirs", "token", "create", "--role", "host").split()[0])
        box.stop()
        box.start()
        assert sorted(network.online("theirs")) == ["host/box", "theirs"]
        assert "announces" not in box.text()
    finally:
        box.stop(kill=True)


def test_a_token_of_an_absent_cluster_gets_one_line_and_forms_nothing(network: Network) -> None:
    token = f"worm1.{'0' * 64}.1.secret"
    lonely = Server(network.folder, "lonely", "10.98.0.5:7400", {})
    lonely.within = network.hosts.within("laptop")
    lonely.start("--join", token, wait=False)
    try:
        done = network.wormfs("new", "mount", lonely.folder / "disk", "--join", token)
        wait_until(lonely.ended, "the node gives up")
    finally:
        lonely.stop()
    said = (
        "no server of the join token's cluster answers on the local network (only 10 other servers): "
        "start one with `hosting.enabled: true`, or give its address with"
    )
    assert (done.returncode, done.stderr) == (3, f"wormfs: {said} --cluster HOST:PORT\n")
    assert lonely.text() == f"wormfs-node: {said} --join HOST:PORT\n"
    assert not lonely.security.exists()
    assert not list((lonely.folder / "disk").iterdir())


def test_a_joined_node_forms_no_cluster_on_new_disks_and_loopback_is_not_announced(tmp_path: Path) -> None:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(2)]
    first, second = (
        Server(tmp_path, "first", addresses[0], HOSTING),
        Server(tmp_path, "second", addresses[1], {}),
    )
    try:
        first.start()
        assert "is not announced by mDNS" in first.text()
        token = run_well("token", "create", "--role", "node", "--config", as_server(first)).split()[0]
        second.start("--join", f"{first.address},{token}")
        second.stop()
        (tmp_path / "empty").mkdir()
        second.start("--disk", str(tmp_path / "empty"))
        assert second.ended()
        assert "with a token, so it forms no cluster of its own" in second.text().splitlines()[-1]
    finally:
        second.stop(kill=True)
        first.stop(kill=True)
