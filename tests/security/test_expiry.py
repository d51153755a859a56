"""A cluster outlives the ten years of its CA's certificate, and so do machines that were off."""

import datetime
import json
import os
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
import yaml

from tests.security.aging import YEAR, age
from tests.support.clusters.harness import Cluster, run, run_well, wait_until
from wormfs.client.joining import Joiner, join
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import parse_token
from wormfs.security.ca import made_at

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
PHOTO = bytes(range(256)) * 1000


@pytest.fixture
def cluster(short_folder: Callable[[], Path]) -> Iterator[Cluster]:
    made = Cluster(short_folder() / "c")
    yield made
    made.tear_down()


def joined(cluster: Cluster, name: str) -> Path:
    """The client.yaml of a machine that joins with a new token."""
    token = parse_token(cluster.wormfs("token create").split()[0])
    nodes = sorted(cluster.folder.glob("node-*/node.yaml"))
    servers = [yaml.safe_load(each.read_text())["listen"] for each in nodes]  # a unix socket has no TLS
    trio.run(join, Joiner(token, Kind.CLIENT, name), servers, cluster.folder / name)
    file = cluster.folder / f"{name}.yaml"
    file.write_text(yaml.safe_dump({"cluster": servers, "identity": str(cluster.folder / name)}))
    return file


def put_photo(cluster: Cluster) -> None:
    (cluster.folder / "photo").write_bytes(PHOTO)
    cluster.wormfs("put", cluster.folder / "photo", "/photo")


def photo_seen_by(machine: Path) -> bytes:
    copy = machine.with_suffix(".photo")
    copy.unlink(missing_ok=True)
    run_well("get", "/photo", copy, "--config", machine)
    return copy.read_bytes()


def years_left(cluster: Cluster) -> float:
    (authority,) = json.loads(cluster.wormfs("security status", "--json"))["authorities"]
    return (authority["until_s"] - time.time()) / YEAR.total_seconds()


def problems(cluster: Cluster) -> str:
    found = json.loads(run("status", "--json", "--cluster", cluster.addresses).stdout)["problems"]
    return "\n".join(f"{each['alert']} {each['text']}: {each['remedy']}" for each in found)


@pytest.mark.parametrize(
    "size",
    [
        pytest.param({"nodes": 1, "disks": 2, "policy": "1+1"}, id="one server"),
        pytest.param({"nodes": 3, "policy": "2+1", "engine": "etcd"}, id="etcd", marks=pytest.mark.unsampled),
    ],
)
def test_a_cluster_whose_ca_has_expired_comes_back_by_itself(cluster: Cluster, size: dict) -> None:
    cluster.up(**size)
    put_photo(cluster)
    laptop, stolen = joined(cluster, "laptop"), joined(cluster, "stolen")
    cluster.wormfs("security remove", "client/stolen")
    cluster.tear_down()
    age(cluster.folder, 11 * YEAR)

    cluster.up()
    assert photo_seen_by(laptop) == PHOTO
    assert photo_seen_by(joined(cluster, "new")) == PHOTO
    refused = run("ls", "/", "--config", stolen)
    assert refused.returncode == 1
    assert "client/stolen was shut out" in refused.stderr
    assert 5 < years_left(cluster) < 10
    assert "if the date is wrong, set the clock" in problems(cluster)
    wait_until(lambda: run("status", "--cluster", cluster.addresses).returncode == 0, "it is healthy", 60)
    cluster.wormfs("security rotate")
    assert photo_seen_by(laptop) == PHOTO


def test_the_ca_is_renewed_in_good_time_and_earlier_copies_work_until_they_end(cluster: Cluster) -> None:
    cluster.up(nodes=1, disks=2, policy="1+1")
    put_photo(cluster)
    laptop = joined(cluster, "laptop")
    cluster.tear_down()
    age(cluster.folder, 9.9 * YEAR)
    shutil.copy(cluster.folder / "laptop" / "trusted.pem", earlier := cluster.folder / "earlier")

    cluster.up()
    assert 5 < years_left(cluster) < 10
    assert photo_seen_by(laptop) == PHOTO
    shutil.copy(earlier, cluster.folder / "laptop" / "trusted.pem")
    assert photo_seen_by(laptop) == PHOTO
    assert "CertificateExpires earlier copies of the certificate of the cluster's CA" in problems(cluster)


def test_a_cluster_that_was_formed_under_a_wrong_clock_is_mended_by_a_command(cluster: Cluster) -> None:
    cluster.up(nodes=1, disks=2, policy="1+1")
    put_photo(cluster)
    laptop = joined(cluster, "laptop")
    cluster.tear_down()
    age(cluster.folder, -20 * YEAR)

    renew = "security", "renew", "--node-config", cluster.folder / "node-1/node.yaml"
    assert "restart wormfs-node" in run_well(*renew)
    assert json.loads(run_well(*renew, "--json"))["changed"] is False
    cluster.up()
    assert photo_seen_by(laptop) == PHOTO


@pytest.mark.fuse
@pytest.mark.unsampled
def test_a_mount_writes_on_while_three_servers_renew_the_ca(cluster: Cluster) -> None:
    cluster.up(nodes=3, policy="2+1", engine="etcd")
    cluster.tear_down()
    formed_s = made_at((cluster.folder / "node-1/security/trusted.pem").read_bytes())
    age(cluster.folder, 5 * YEAR - datetime.timedelta(seconds=int(time.time() - formed_s) + 40))
    cluster.up()
    point, written = cluster.mount(), []
    trusted = [cluster.folder / f"node-{each}/etcd/trusted.pem" for each in (1, 2, 3)]

    def members_trust_the_renewal() -> bool:
        with (point / str(len(written))).open("wb") as file:
            file.write(PHOTO)
            os.fsync(file.fileno())
        written.append(Path(file.name).name)
        return all(each.read_text().count("BEGIN") == 2 for each in trusted)

    assert not members_trust_the_renewal()
    wait_until(members_trust_the_renewal, "all etcd members have restarted", 240)
    wait_until(lambda: run("status", "--cluster", cluster.addresses).returncode == 0, "it is healthy", 60)
    assert years_left(cluster) > 9
    assert {(cluster.remount(point) / written[-1]).read_bytes(), (point / "0").read_bytes()} == {PHOTO}
