"""`wormfs status`: who is believed, and what is said when nobody is master or nobody answers."""

import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NoReturn

import pytest
import trio

from wormfs.cli import status as status_module
from wormfs.cli.main import main
from wormfs.cli.status import status_json
from wormfs.cli.status_text import status_text
from wormfs.client.status import ask_status, without_master
from wormfs.core.errors import NotMasterError, UnavailableError
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.system.machine import machine_id

BEGAN_MS = 1_795_280_412_345  # 2026-11-21 17:00:12 UTC


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wormfs.client.status.ELECTION_S", 0.5)


def cluster_map(addresses: Sequence[str], *, master: int, online: Sequence[int] = (1, 2, 3)) -> pb.ClusterMap:
    found = pb.ClusterMap(name="c", version=BEGAN_MS)
    for number, address in enumerate(addresses, 1):
        found.nodes.add(
            number=number,
            name=f"node-{number}",
            addresses=[address],
            machine_id=machine_id(Path(address.removeprefix("unix:"))),
            master=number == master,
            online=number in online,
        )
        state = pb.DISK_STATE_ONLINE if number in online else pb.DISK_STATE_OFFLINE
        found.disks.add(number=number, node=number, state=state, total_bytes=9, free_bytes=5)
    return found


@asynccontextmanager
async def nodes(folder: Path, count: int, *, master: int, up: Sequence[int]) -> AsyncIterator[list[str]]:
    """Nodes whose map names `master`; only those `up` listen, and only the master answers GetStatus."""
    addresses = [f"unix:{folder}/{number}" for number in range(1, count + 1)]
    found = cluster_map(addresses, master=master)

    async def get_map(
        _: RequestContext, __: pb.GetClusterMapRequest, ___: DataBuffer | None
    ) -> pb.ClusterMap:
        return found

    async def answer(_: RequestContext, __: pb.GetStatusRequest, ___: DataBuffer | None) -> pb.StatusReply:
        return pb.StatusReply(map=found, master=f"node-{master}", health="healthy")

    async def refuse(_: RequestContext, __: pb.GetStatusRequest, ___: DataBuffer | None) -> NoReturn:
        raise NotMasterError("not the metadata master")

    async with trio.open_nursery() as nursery:
        for number in up:
            registry = Registry()
            registry.add(m.CLUSTER_GET_CLUSTER_MAP, get_map)
            registry.add(m.CLUSTER_GET_STATUS, answer if number == master else refuse)
            await nursery.start(serve_streams, registry, [addresses[number - 1]])
        yield addresses
        nursery.cancel_scope.cancel()


async def test_the_master_is_found_through_another_node(tmp_path: Path) -> None:
    async with nodes(tmp_path, 3, master=3, up=(1, 2, 3)) as addresses:
        reply = await ask_status(addresses[:1], 5)
    assert (reply.master, reply.health) == ("node-3", "healthy")
    assert not status_json(reply)["map_is_old"]


async def test_without_a_master_the_map_is_called_old(tmp_path: Path) -> None:
    async with nodes(tmp_path, 3, master=3, up=(1, 2)) as addresses:
        reply = await ask_status(addresses[:2], 5)
    assert (reply.master, reply.health) == ("", "failed")
    text = status_text(reply)
    assert text.startswith("cluster    c: failed\nproblem    No master: node-3 (")
    assert "NODE    WAS     METADATA" in text
    assert "survives" not in text
    assert "room" not in text
    assert reply.warnings[0].startswith("No master: node-3 (")
    assert "as they last were known, under the master that began 2026-11-21 17:00:12 UTC:\n" in text
    plain = status_json(reply)
    assert plain["map_is_old"]
    assert not any(node["master"] for node in plain["nodes"])


async def test_a_master_that_hangs_is_waited_for_once(tmp_path: Path) -> None:
    """It takes connections and never answers; the others name it."""
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(f"{tmp_path}/3")
        silent.listen()
        async with nodes(tmp_path, 3, master=3, up=(1,)) as addresses:
            began_s = trio.current_time()
            reply = await ask_status([addresses[2], addresses[0]], 1)
            assert trio.current_time() - began_s < 3
    assert reply.master == ""


def test_a_port_that_never_answers_ends_it_in_time(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(status_module, "STATUS_LIMIT_S", 0.5)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(UnavailableError, match="No server can be reached"):
            trio.run(ask_status, [address], 0.5)
        assert main(["status", "--cluster", address]) == 3
    said = capsys.readouterr()
    assert said.out == ""
    assert said.err.count("\n") == 1


@pytest.mark.parametrize(
    ("master", "health", "code"),
    [("", "failed", 3), ("node-1", "healthy", 0), ("node-1", "degraded", 4), ("node-1", "failed", 5)],
)
def test_the_exit_code_tells_the_health(
    master: str, health: str, code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    reply = pb.StatusReply(map=cluster_map(["x:1"], master=0), health=health, master=master)

    async def answer(addresses: Sequence[str], limit_s: float) -> pb.StatusReply:
        assert limit_s <= 10
        return reply

    monkeypatch.setattr(status_module, "ask_status", answer)
    for arguments in ([], ["--json"]):
        assert main(["status", "--cluster", "x:1", *arguments]) == code
        assert health in capsys.readouterr().out


def test_a_map_of_unknown_age_says_nothing_of_it() -> None:
    found = cluster_map(["x:1"], master=1)
    found.version = 7
    text = status_text(without_master(found, UnavailableError("why")))
    assert "\nNodes and disks as they last were known:\n" in text
