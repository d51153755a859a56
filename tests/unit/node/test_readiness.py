"""The messages that a node sends to systemd from its start on."""

import datetime
import socket
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Kind
from wormfs.discovery import mdns
from wormfs.discovery.search import note_found
from wormfs.node.node import tell_when_served
from wormfs.node.trust.joining import join_with_token
from wormfs.node.trust.nearby import with_found_cluster
from wormfs.security.ca import CertificateAuthority
from wormfs.settings.node import NodeConfig, SecurityConfig

NOW = datetime.datetime.now(datetime.UTC)
NOBODY = "127.0.0.1:1"


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """The socket where systemd gets the messages."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"{tmp_path}/notify")
        manager.setblocking(False)
        monkeypatch.setenv("NOTIFY_SOCKET", f"{tmp_path}/notify")
        yield manager


async def test_a_node_that_waited_for_other_servers_says_when_it_serves(
    manager: socket.socket, autojump_clock: trio.testing.MockClock
) -> None:
    served: list[str] = []
    async with trio.open_nursery() as nursery:
        until = trio.current_time() + 10
        nursery.start_soon(tell_when_served, lambda: served[0] if served else None, until)
        await trio.sleep(9)
        with pytest.raises(BlockingIOError):
            manager.recv(1000)
        await trio.sleep(2)
        assert manager.recv(1000).startswith(b"READY=1\nSTATUS=waits for the other servers")
        served.append("c1")
    assert manager.recv(1000) == b"READY=1\nSTATUS=serves cluster c1"


async def without_mdns_answer(folder: Path) -> None:
    machine = make_machine(folder, CertificateAuthority.form(CLUSTER, NOW), Kind.HOST, "box")
    note_found(machine.folder, [NOBODY])
    await with_found_cluster(NodeConfig(security=SecurityConfig(folder=machine.folder)))


async def without_server_for_the_token(folder: Path) -> None:
    token, security = f"worm1.{'0' * 64}.1.secret", SecurityConfig(folder=folder / "security")
    await join_with_token(NodeConfig(join=(NOBODY,), join_token=token, security=security), "")


@pytest.mark.timeout(60)
@pytest.mark.parametrize("start", [without_mdns_answer, without_server_for_the_token])
async def test_a_node_whose_cluster_is_away_does_not_hold_up_the_boot(
    start: Callable[[Path], Awaitable[None]],
    manager: socket.socket,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: trio.testing.MockClock,
) -> None:
    monkeypatch.setattr(mdns, "own_interfaces", list)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(start, tmp_path)
        await trio.sleep(9)
        with pytest.raises(BlockingIOError):
            manager.recv(1000)
        await trio.sleep(60)
        assert manager.recv(1000).startswith(b"READY=1\nSTATUS=waits for the other servers")
        nursery.cancel_scope.cancel()
