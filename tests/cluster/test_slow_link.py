"""A client whose link is the limit sends no parity, on three servers with etcd and TLS."""

import os
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from tests.support.clusters.harness import wait_until
from tests.support.network.net_cluster import net_cluster

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.fuse,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces are root's to make"),
]
FILM = Random(1).randbytes(64 << 20)


def write_synced(path):
    with path.open("wb", buffering=0) as file:
        file.write(FILM)
        os.fsync(file.fileno())


def test_a_slow_link_carries_no_parity_and_the_files_survive_a_server(tmp_path):
    with net_cluster(tmp_path / "c", nodes=3, policy=(4, 2), disks=[2] * 3) as net:
        net.up()
        # Beside other tests a server may wait 2 s for a core. The default would then send its stripes again.
        one, other = net.mount(1, straggler="8s"), net.mount(2)

        def sent_bytes():
            return net.hosts.sent_bytes("client-1")

        with net.hosts.limited("client-1", "100mbit"), ThreadPoolExecutor(1) as program:
            before = sent_bytes()
            write_synced(one / "first")
            assert 1 < (sent_bytes() - before) / len(FILM) < 1.4  # with all parity and packet headers: 1.57

            before, writing = sent_bytes(), program.submit(write_synced, one / "second")
            wait_until(lambda: sent_bytes() > before + len(FILM) // 2, "half of the film is sent", 60)
            net.kill(lost := net.master() % 3 + 1)
            writing.result()
        assert [(other / name).read_bytes() == FILM for name in ("first", "second")] == [True, True]
        net.start(lost)
        net.wait_online()
        checked = net.wormfs("fsck", "--verify-data", "--cluster", net.addresses)
        assert checked.returncode == 0, checked.stdout + checked.stderr
