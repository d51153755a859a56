"""`status` after a power cut, on servers that have joined by token, whose identities name no address."""

import os
import socket
import subprocess
from contextlib import suppress

import pytest

from tests.cluster.joined_servers import LIMIT_S
from tests.cluster.test_membership import _three, servers  # noqa: F401
from tests.support.clusters.harness import wait_until
from tests.support.clusters.small_disks import small_disk, take_bytes

pytestmark = [pytest.mark.cluster, pytest.mark.unsampled, pytest.mark.timeout(600)]


def test_the_first_server_that_is_back_counts_itself(servers):  # noqa: F811
    _, first, second, third = _three(servers)
    wait_until(lambda: len(second.members()) == 3, "all servers have a member", LIMIT_S)
    for server in first, second, third:
        server.kill()
    second.start(wait=False)
    said = []

    def counts_itself():
        said.append(second.call("status").stderr)
        return "1 of 3" in said[-1]

    wait_until(counts_itself, "the server counts its own member", 60)
    assert f"2 are needed. Start {first.host} or {third.host}." in said[-1]
    assert "does not answer" not in said[-1]


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system")
def test_a_server_with_a_full_system_disk_says_so_and_need_not_be_started(servers, monkeypatch):  # noqa: F811
    _, first, second, third = _three(servers)
    wait_until(lambda: len(second.members()) == 3, "all servers have a member", LIMIT_S)
    for server in first, second, third:
        server.kill()
    home = first.folder / "home"
    before, told = home.rename(home.with_name("before")), []

    def shown():
        with suppress(BlockingIOError):
            while True:
                told.append(manager.recv(4096).decode())
        return told[-1] if told else ""

    with small_disk(home, 600), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        subprocess.run(["cp", "-a", f"{before}/.", home], check=True)
        ballast = take_bytes(home)
        manager.bind(notify := str(first.folder / "notify"))
        manager.setblocking(False)
        with monkeypatch.context() as patch:
            patch.setenv("NOTIFY_SOCKET", notify)
            first.start(wait=False)
        third.start(wait=False)
        wait_until(lambda: "No space left on device" in shown(), "systemd is told", 60)
        wait_until(
            lambda: shown() and f"2 are needed. Start {second.host}. " in third.call("status").stderr,
            "only the server that is off is to be started",
            60,
        )
        ballast.unlink()
        wait_until(lambda: "serves cluster" in shown(), "the server serves again", LIMIT_S)
        first.end()
