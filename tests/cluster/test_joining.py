"""Machines join a closed cluster with tokens, and nobody gets in without one."""

import json
import os
import random
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.clusters.etcd_members import free_ports
from tests.support.clusters.harness import run, run_well, wait_until
from tests.support.clusters.servers import NODE, Server, as_server, machine


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[list[Server]]:
    """Two, the first of which is a closed cluster."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(2)]
    made = [Server(tmp_path, f"server-{number}", address, {}) for number, address in enumerate(addresses, 1)]
    try:
        made[0].start()
        yield made
    finally:
        for server in reversed(made):
            server.stop()


def test_machines_join_with_tokens_and_no_others_get_in(servers: list[Server], tmp_path: Path) -> None:
    first, second = servers
    admin = as_server(first)  # the server's own identity
    refused = run("status", "--config", machine(first.folder, "nobody", first.address))
    assert refused.returncode == 1
    assert refused.stderr.startswith("wormfs: this cluster needs an identity: join it with")

    token = run_well("token", "create", "--role", "node", "--config", admin).splitlines()[0]
    second.start("--join", f"{first.address},{token}")
    nodes = json.loads(run_well("status", "--json", "--config", admin))["nodes"]
    assert [node["name"] for node in nodes if node["online"]] == ["server-1", "server-2"]
    second.stop()
    second.start("--join", f"{first.address},{token}")  # a service keeps its command line
    assert not second.ended()

    laptop, point = machine(second.folder, "laptop", second.address), tmp_path / "mnt"
    point.mkdir()
    ours = run_well("token", "create", "--name", "laptop", "--config", admin).splitlines()[0]
    mounted = run_well("mount", point, "--config", laptop, "--join", ours, "--log-file", tmp_path / "log")
    try:
        assert "this machine is client/laptop now" in mounted
        (point / "file").write_bytes(b"content" * 20_000)
    finally:
        run_well("umount", point)
    run_well("mount", point, "--config", laptop, "--log-file", tmp_path / "log")  # as what it is now
    try:
        assert (point / "file").read_bytes() == b"content" * 20_000
    finally:
        run_well("umount", point)

    thief = run("mount", point, "--config", machine(first.folder, "thief", first.address), "--join", ours)
    assert thief.returncode == 1
    assert "client/laptop has used join token" in thief.stderr
    kept = json.loads(run_well("token", "list", "--json", "--config", admin))
    assert {each["used_by"] for each in kept} == {"node/server-2", "client/laptop"}
    everything = first.text() + second.text() + json.dumps(kept) + (tmp_path / "log").read_text()
    assert not any(each.rpartition(".")[2] in everything for each in (token, ours))


@pytest.mark.unsampled
def test_a_server_that_lost_its_security_folder_gets_a_new_authority(servers: list[Server]) -> None:
    server = servers[0]
    admin = as_server(server)
    cluster_id = json.loads(run_well("status", "--json", "--config", admin))["cluster_id"]
    server.stop()
    (server.folder / "home" / "security").rename(server.folder / "lost")
    server.start()
    assert server.ended()
    assert "belongs to a closed cluster, and its identity is not in" in server.text().splitlines()[-1]
    subprocess.run([NODE, "--config", str(server.config), "--new-authority"], check=True, timeout=60)
    server.start()
    assert json.loads(run_well("status", "--json", "--config", admin))["cluster_id"] == cluster_id
    assert (
        "it belongs to another cluster"
        in run("status", "--config", machine(server.folder, "lost", server.address)).stderr
    )
    assert run_well("token", "create", "--config", admin).startswith("worm1.")


def test_a_mount_with_a_token_waits_for_the_cluster(servers, tmp_path):
    first, point = servers[0], tmp_path / "mnt"
    point.mkdir()
    token = run_well("token", "create", "--name", "laptop", "--config", as_server(first)).splitlines()[0]
    laptop = machine(first.folder, "laptop", first.address)
    command = ("mount", point, "--config", laptop, "--join", token, "--log-file", tmp_path / "log")
    first.stop()
    assert run(*command).returncode == 3

    host, port = first.address.split(":")
    with ThreadPoolExecutor(1) as pool:
        with socket.create_server((host, int(port))) as listener:  # shows that one attempt has failed
            listener.settimeout(60)
            mounting = pool.submit(run_well, *command, "--wait", "60")
            listener.accept()[0].close()
        first.start()
        printed = mounting.result()
    try:
        assert "this machine is client/laptop now" in printed
        (point / "file").write_bytes(b"content")
        assert (point / "file").read_bytes() == b"content"
    finally:
        run_well("umount", point)


def test_a_token_can_hold_a_client_to_reading_one_share(servers: list[Server], tmp_path: Path) -> None:
    server, point = servers[0], tmp_path / "mnt"
    admin, viewer = as_server(server), machine(tmp_path, "viewer", server.address)
    point.mkdir()
    run_well("mount", point, "--config", admin, "--log-file", tmp_path / "log")
    try:
        (point / "photos").mkdir()
        (point / "photos" / "cat").write_bytes(b"meow" * 50_000)
        (point / "secret").write_bytes(b"secret" * 50_000)
    finally:
        run_well("umount", point)
    run_well("share", "create", "/photos", "--config", admin)
    limits = "--share", "photos", "--read-only"
    token = run_well("token", "create", "--name", "viewer", *limits, "--config", admin).split()[0]
    run_well("mount", point, "--config", viewer, "--join", token, "--log-file", tmp_path / "log")
    try:
        assert [each.name for each in point.iterdir()] == ["cat"]
        assert (point / "cat").read_bytes() == b"meow" * 50_000
        with pytest.raises(OSError, match="Read-only file system"):
            (point / "dog").write_bytes(b"woof")
    finally:
        run_well("umount", point)


@pytest.mark.unsampled
@pytest.mark.timeout(300)
def test_the_first_servers_join_before_there_is_a_master(tmp_path: Path) -> None:
    """etcd needs two of the three for a master, and only the first has the authority's key at first."""
    net = f"127.{os.getpid() % 250 + 1}.{random.randrange(250)}"
    hosts = [f"{net}.{number}" for number in (1, 2, 3)]
    metadata = {"engine": "etcd", "managed": True, "endpoints": [f"{host}:2379" for host in hosts]}
    servers = []
    for number, host in enumerate(hosts, 1):
        own = {"member": f"{host}:2379", "folder": str(tmp_path / f"etcd-{number}")}
        servers.append(Server(tmp_path, f"server-{number}", f"{host}:7400", {"metadata": metadata | own}))
    try:
        servers[0].start()
        admin = as_server(servers[0])
        tokens = [run_well("token", "create", "--role", "node", "--config", admin).split()[0] for _ in "23"]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda server, token: server.start("--join", token), servers[1:], tokens))
        last = as_server(servers[2])
        wait_until(lambda: len(_users(last)) == len(tokens), "the master knows the tokens", 60)
        assert _users(last) == {"node/server-2", "node/server-3"}
        servers[0].stop()
        made = "token", "create", "--config", last
        wait_until(lambda: run(*made).returncode == 0, "another master lets machines in", 60)
    finally:
        for server in servers:
            server.stop()


def _users(config: Path) -> set[str]:
    """Who joined with tokens, as the master knows it; empty while there is none."""
    done = run("token", "list", "--json", "--config", config)
    return {each["used_by"] for each in json.loads(done.stdout)} if done.returncode == 0 else set()
