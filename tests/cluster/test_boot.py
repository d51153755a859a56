"""Real nodes start before their addresses, ports, files, clocks and other servers are ready."""

import os
import socket
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import yaml

from tests.cluster.test_boot_disks import log_of
from tests.cluster.test_fast_disks import get, put, status
from tests.monitoring.watched import fetch, free_address, prepared, settings_of
from tests.s3 import sdk
from tests.s3.clusters import s3_cluster
from tests.storm import disks as storm_disks
from tests.support.clusters import admin_site
from tests.support.clusters.harness import WORMFS, run, run_command, run_well, spawn, wait_until
from wormfs.dev.layout import DevFolder, DevSize
from wormfs.dev.processes import spawn_node
from wormfs.rpc import methods as m
from wormfs.rpc.grpc_client import call
from wormfs.rpc.v1 import cluster_pb2

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
NODE = f"{WORMFS}-node"
THREE_ON_ETCD = DevSize(3, 1, 2, 1, "etcd")


class LoneNode:
    """A cluster of one node, with a socket in the place of systemd."""

    def __init__(self, folder, **settings):
        self.folder, self.address, self._told = folder, f"unix:{folder}/sock", []
        own = {"disks": [f"{folder}/disk"], "mounted_disks": False, "home": f"{folder}/home"}
        own |= {"unix_socket": f"{folder}/sock", "listen": "127.0.0.1:0", "security": {"enforce": False}}
        (folder / "node.yaml").write_text(yaml.safe_dump(own | {"policy": {"k": 1, "m": 0}} | settings))
        self.command = [NODE, "--config", f"{folder}/node.yaml"]

    @contextmanager
    def running(self, *prefix):
        self._told = []
        (self.folder / "notify").unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as self._manager:
            self._manager.bind(notify := f"{self.folder}/notify")
            self._manager.setblocking(False)
            with (self.folder / "log").open("w") as log:
                environment = os.environ | {"NOTIFY_SOCKET": notify}
                self.process = subprocess.Popen([*prefix, *self.command], stderr=log, env=environment)
            try:
                yield self
            finally:
                self.process.terminate()
                code = self.process.wait(60)
                print(self.log)
        assert (code, "Traceback" in self.log) == (0, False)

    @property
    def log(self):
        return (self.folder / "log").read_text()

    def told(self):
        assert self.process.poll() is None, self.log
        with suppress(BlockingIOError):
            while True:
                self._told += self._manager.recv(4096).decode().splitlines()
        return self._told

    def wait_status(self, text):
        def is_shown():
            return any(text in line for line in [each for each in self.told() if "STATUS=" in each][-1:])

        wait_until(is_shown, f"systemd shows `{text}`", 60)

    def inside(self, kind, *command):
        subprocess.run(["nsenter", "-t", str(self.process.pid), kind, *command], check=True)


def test_a_node_waits_for_its_address_and_serves_its_own_machine_meanwhile(short_folder):
    node = LoneNode(short_folder(), listen="192.0.2.1:7400", grpc_listen="192.0.2.1:7401")
    with node.running("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"):
        node.wait_status("cannot listen on 192.0.2.1:7400: Cannot assign requested address")
        run_well("mkdir", "--cluster", node.address, "/made")
        node.inside("--net", "ip", "address", "add", "192.0.2.1/32", "dev", "lo")
        node.wait_status("serves cluster")
        within = ["nsenter", "-t", str(node.process.pid), "--net"]
        assert "made" in run_command([*within, WORMFS, "ls", "--cluster", "192.0.2.1:7400", "/"]).stdout
    assert node.log.count("waiting for its address") == 1


@pytest.mark.unsampled
def test_a_node_waits_for_its_name_and_does_not_hold_up_systemd(short_folder):
    node = LoneNode(folder := short_folder(), listen="late.invalid:7400")
    (folder / "hosts").write_text("")
    script = f'ip link set lo up && mount --bind {folder}/hosts /etc/hosts && exec "$@"'
    with node.running("unshare", "--net", "--mount", "sh", "-c", script, "sh"):
        node.wait_status("cannot listen on late.invalid:7400")
        wait_until(lambda: "READY=1" in node.told(), "`systemctl start` returns")
        (folder / "hosts").write_text("127.0.0.1 late.invalid\n")
        node.wait_status("serves cluster")


def test_a_node_waits_for_ports_that_another_program_still_has(short_folder):
    addresses = streams, grpc, metrics = [free_address() for _ in range(3)]
    held = [socket.create_server((each.split(":")[0], int(each.split(":")[1]))) for each in addresses]
    node = LoneNode(short_folder(), listen=streams, grpc_listen=grpc, metrics={"listen": metrics})
    with held[0], held[1], held[2], node.running():
        node.wait_status(f"cannot listen on {streams}: Address already in use")
        held[0].close()
        wait_until(
            lambda: not run("ls", "--cluster", streams, "/").returncode, "it serves without the others"
        )
        node.wait_status(f"cannot listen on {grpc}")
        held[1].close()
        held[2].close()
        node.wait_status("serves cluster")
        wait_until(lambda: "metrics are served" in node.log, "the metrics port is open")
        assert "wormfs_" in fetch(metrics)
        assert call(grpc, m.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest(), timeout_s=30).master


def test_a_node_writes_nothing_beneath_a_home_that_is_mounted_late(short_folder):
    node = LoneNode(folder := short_folder())
    (folder / "home").mkdir()
    (folder / "fstab").write_text(f"none {folder}/home tmpfs nofail 0 0\n")
    script = f'mount --bind {folder}/fstab /etc/fstab && exec "$@"'
    with node.running("unshare", "--mount", "sh", "-c", script, "sh"):
        node.wait_status(f"{folder}/home is not mounted")
        node.inside("--mount", "mount", f"{folder}/home")
        node.wait_status("serves cluster")
    assert not list((folder / "home").iterdir())


@contextmanager
def mounted_at(point, source):
    storm_disks.tool("mount", "--bind", source, point)
    try:
        yield
    finally:
        storm_disks.tool("umount", point)


@pytest.mark.parametrize("late", ["home", pytest.param("home/security", marks=pytest.mark.unsampled)])
def test_a_late_home_that_fstab_does_not_name_is_no_error_of_the_configuration(short_folder, late):
    node = LoneNode(folder := short_folder(), security={"enforce": True})
    (point := folder / late).mkdir(parents=True)
    (folder / "volume").mkdir()

    def serve():
        with mounted_at(point, folder / "volume"), node.running():
            node.wait_status("serves cluster")

    def on_disk():
        return {path: path.stat().st_mtime_ns for path in (folder / "disk").rglob("*")}

    serve()
    before, done = on_disk(), run_command(node.command)
    assert (done.returncode, f"{point} is not mounted" in done.stderr) == (1, True), done.stderr
    assert (on_disk(), list(point.iterdir())) == (before, [])
    serve()
    assert run_command([*node.command, "--forget-missing-disks"]).returncode == 0
    done = run_command(node.command)
    assert (done.returncode, "--new-ca" in done.stderr) == (2, True), done.stderr


def test_an_etcd_program_that_is_not_there_yet_is_no_error_of_the_configuration(short_folder):
    folder, member = short_folder(), free_address()
    etcd = {"engine": "etcd", "endpoints": [member], "member": member, "managed": True}
    node = LoneNode(folder, metadata=etcd | {"folder": f"{folder}/etcd", "binary": f"{folder}/late/etcd"})
    done = run_command(node.command)
    assert (done.returncode, "metadata.binary" in done.stderr.splitlines()[-1]) == (1, True), done.stderr


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        (("--config", "/proc/self/mem"), 1, "Input/output error"),
        (("--set", "metrics.token_file=/proc/self/mem"), 1, "Input/output error"),
        (("--set", "metrics.token_file=/proc/late"), 1, "No such file"),
        (("--set", "metrics.token_file=/proc"), 2, "Is a directory"),
        (("--config", "/proc/none"), 2, "No such file"),
        (("--listen", "127.0.0.1:9", "--grpc-listen", "127.0.0.1:9"), 2, "give each its own port"),
    ],
)
def test_exit_code_2_is_only_for_what_a_person_must_edit(short_folder, arguments, code, text):
    done = run_command([*LoneNode(short_folder(), metrics={"listen": free_address()}).command, *arguments])
    assert (done.returncode, text in done.stderr.splitlines()[-1]) == (code, True), done.stderr


def start_only(cluster, *nodes):
    for node in nodes:
        spawn_node(DevFolder(cluster.folder).nodes()[node - 1])


@pytest.mark.unsampled
def test_the_first_server_that_is_back_names_the_others(short_folder):
    with prepared(short_folder(), THREE_ON_ETCD) as three:
        three.up()
        run_well("dev", "down", "--dir", three.folder)
        start_only(three, 1)
        own, *others = settings_of(three, 1)["metadata"]["endpoints"]
        said = []

        def counts_itself():
            said.append(run("status", "--cluster", three.local(1)).stderr)
            return "1 of 3" in said[-1]

        wait_until(counts_itself, "the server counts its own member", 40)
        assert f"2 are needed. Start {others[0]} or {others[1]}." in said[-1]
        assert not [each for each in said if f"Start {own}" in each or f"of {own}" in each]


def run_while_node_2_starts(three, tmp_path, *calls):
    """Node 3 is down, and node 2 reaches the master through a link that is made late. Returns the results."""
    three.stop(2)
    three.stop(3)
    wait_until(lambda: run("put", "--cluster", three.local(1), tmp_path / "big", "/no").returncode, "refused")
    settings_of(three, 2, join=[f"unix:{three.folder}/link"])
    start_only(three, 2)
    wait_until(lambda: "waiting to join" in log_of(three, 2).rpartition("stopped")[2], "the node listens")
    with ThreadPoolExecutor() as pool:
        running = [pool.submit(each) for each in calls]
        wait(running, 5)  # they would have failed by now
        (three.folder / "link").symlink_to(three.folder / "node-1/sock")
        return [each.result() for each in running]


@pytest.mark.parametrize(
    "way", ["commands", pytest.param("soft mount", marks=[pytest.mark.fuse, pytest.mark.unsampled])]
)
def test_reads_and_writes_wait_for_a_node_that_is_starting(short_folder, tmp_path, way):
    with prepared(short_folder(), DevSize(3, 1, 2, 1, "embedded")) as three:
        three.up()
        (tmp_path / "big").write_bytes(content := os.urandom(3_000_000))
        three.wormfs("put", tmp_path / "big", "/big")
        if way == "commands":
            read = [WORMFS, "get", "--cluster", three.local(1), "/big", tmp_path / "got"]
            write = [WORMFS, "put", "--cluster", three.local(1), tmp_path / "big", "/again"]
        else:
            point = three.mount()
            read = ["cp", point / "big", tmp_path / "got"]
            write = ["dd", f"if={tmp_path}/big", f"of={point}/again", "bs=1M", "conv=fsync", "status=none"]
        done = run_while_node_2_starts(
            three, tmp_path, partial(run_command, read), partial(run_command, write)
        )
        assert [each.stderr for each in done] == ["", ""]
        assert (tmp_path / "got").read_bytes() == content == get(three, tmp_path, "again")


@pytest.mark.unsampled
def test_s3_and_rest_wait_for_a_node_that_is_starting(short_folder, tmp_path):
    with (
        s3_cluster(short_folder() / "c", nodes=3, engine="embedded", admin=True) as s3,
        closing(sdk.connect(s3)) as boto,
        admin_site.Site(s3.cluster) as site,
    ):
        (tmp_path / "big").write_bytes(content := os.urandom(3_000_000))
        boto.create_bucket(Bucket="photos")
        boto.put_object(Bucket="photos", Key="big", Body=content)
        s3.cluster.wormfs("put", tmp_path / "big", "/big")
        by_s3, by_rest, _, stored, _ = run_while_node_2_starts(
            s3.cluster,
            tmp_path,
            partial(sdk.get, boto, "photos", "big"),
            lambda: admin_site.get(site.admin, "/big").content,
            lambda: boto.put_object(Bucket="photos", Key="again", Body=content),
            lambda: admin_site.put(site.admin, "/again", content),
            lambda: boto.copy_object(Bucket="photos", Key="copy", CopySource="photos/big"),
        )
        admin_site.ok(stored)
        assert by_s3 == by_rest == content == get(s3.cluster, tmp_path, "again")
        for key in ("again", "copy"):
            assert sdk.get(boto, "photos", key) == content


@pytest.mark.unsampled
@pytest.mark.parametrize("engine", ["embedded", "etcd"])
@pytest.mark.parametrize("behind_s", [int(time.time()) - 1000, 30 * 86400], ids=["1970", "a month"])
def test_servers_with_wrong_clocks_serve_once_the_clocks_are_set(short_folder, tmp_path, engine, behind_s):
    source = Path(storm_disks.__file__).with_name("dials.c")
    storm_disks.tool("cc", "-O2", "-shared", "-fPIC", "-o", tmp_path / "dials.so", source)
    (dials := tmp_path / "dials").write_bytes(struct.pack("qqq", -behind_s, 0, 0))
    preload = ("env", f"LD_PRELOAD={tmp_path}/dials.so", f"STORM_DIALS={dials}")
    with prepared(short_folder(), DevSize(3, 1, 2, 1, engine)) as three:
        three.up()
        content = put(three, tmp_path, "file")
        run_well("dev", "down", "--dir", three.folder)
        nodes = []
        for node in DevFolder(three.folder).nodes():
            with node.log.open("w") as log:
                nodes.append(spawn([*preload, NODE, "--config", str(node.config)], stderr=log))
            node.pid_file.write_text(f"{nodes[-1].pid}\n")
        wait_until(
            lambda: all("clock" in log_of(three, node) for node in (1, 2, 3)), "all name the clock", 90
        )
        with dials.open("r+b", buffering=0) as file:
            file.write(bytes(8))
        wait_until(lambda: status(three).get("health") == "healthy", "the cluster is whole", 120)
        assert [node.poll() for node in nodes] == [None] * 3
        assert get(three, tmp_path, "file") == content
        run_well("dev", "down", "--dir", three.folder)
        assert [node.wait(60) for node in nodes] == [0] * 3
