"""Three servers with etcd and TLS, and two clients: a request meets the damage before any scrub does."""

import os
from random import Random

import pytest

from tests.damage.faults import flip_in_state
from tests.harness import wait_until
from tests.net_cluster import net_cluster

pytestmark = [pytest.mark.unsampled, pytest.mark.timeout(600)]


def test_a_reader_gets_the_right_bytes_from_the_next_master(short_folder):
    precious = Random(1).randbytes(3000)
    with net_cluster(short_folder() / "c", nodes=3) as net:
        one, other = net.up().mount(1), net.mount(2)
        (one / "file").touch()
        os.setxattr(one / "file", "user.a", precious)
        for number in range(400):  # more than SQLite's cache holds
            (one / str(number)).touch()
            os.setxattr(one / str(number), "user.a", bytes(60_000))
        master = net.master()
        for node in (master, master % 3 + 1):
            assert flip_in_state(net.folder / f"node-{node}", precious[2000:2020])

        assert os.getxattr(other / "file", "user.a") == precious
        assert any("no longer master" in line and "damaged" in line for line in net.log_tails(1000))

        def ask(*command):
            return net.wormfs(*command, "--cluster", net.addresses)

        wait_until(lambda: ask("fsck", "--verify-data").returncode == 0, "fsck is clean", 120)
        wait_until(lambda: ask("status").stdout.count("found damaged metadata") == 2, "status names both")
        assert ask("metadata", "verify").returncode == 0
