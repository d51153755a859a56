"""Takeovers and upgrades of a mount on three servers with etcd and TLS, while servers fail."""

import os

import pytest

from tests.net_cluster import lent, net_cluster
from tests.takeovers import check_appends, kill, upgrade

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def running(short_folder):
    with net_cluster(short_folder() / "c", nodes=3) as net:
        net.up()
        for client in net.clients:
            net.mount(client)
        yield net


@pytest.fixture
def net(running):
    with lent(running) as net:
        yield net


@pytest.mark.unsampled
@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDWR | os.O_SYNC], ids=["buffered", "synced"])
@pytest.mark.parametrize("replace", [upgrade, kill])
def test_appends_of_two_mounts_stay_whole(net, replace, flags, rounds):
    check_appends(net, net.mounts, replace, rounds(1, 30), flags)


def test_a_takeover_works_without_the_server_that_the_mount_was_given(net, monkeypatch):
    given = net.master() % 3 + 1
    with monkeypatch.context() as patch:
        patch.setattr(net, "addresses", net.addresses.split(",")[given - 1])
        point = net.mount(1, "given-one", write_back="1h")
    with (point / "given-one").open("wb", buffering=0) as file:
        net.kill(given)
        for replace in (upgrade, kill):
            file.write(b"dirty")
            replace(point)
    assert (net.mounts[1] / "given-one").read_bytes() == b"dirty" * 2
