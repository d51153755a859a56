"""`wormfs plan`, for new clusters and for changes of one that exists."""

import json

import pytest

from wormfs.cli import plan
from wormfs.cli.main import main
from wormfs.rpc.v1 import cluster_pb2 as pb

TB = 10**12


def planned(capsys: pytest.CaptureFixture[str], words: str) -> dict:
    assert main(["plan", "--json", *words.split()]) == 0
    return json.loads(capsys.readouterr().out)


def stages(found: dict) -> list[tuple[int, ...]]:
    """Of the first policy: terabytes, k, zones and servers."""
    return [
        (round(each["usable_bytes"] / TB), each["widest_k"], each["zones"], each["servers"])
        for each in found["policies"][0]["stages"]
    ]


@pytest.fixture
def three_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    reply = pb.StatusReply(engine="etcd", map=pb.ClusterMap(policy={"k": 4, "m": 2}))
    for node in (1, 2, 3):
        reply.map.nodes.add(number=node, name=f"n{node}")
        reply.map.disks.extend(pb.DiskInfo(number=2 * node + at, node=node, total_bytes=TB) for at in (0, 1))

    async def ask(*_: object) -> pb.StatusReply:
        return reply

    monkeypatch.setattr(plan, "ask_status", ask)
    monkeypatch.setenv("WORMFS_CLUSTER", "127.0.0.1:9")


def test_a_small_zone_ends_the_first_stage(capsys: pytest.CaptureFixture[str]) -> None:
    found = planned(capsys, "--new --add a:2x2x10TB b:2x5TB --policy 1+1")
    assert stages(found) == [(10, 1, 1, 1), (24, 1, 0, 1)]
    assert (found["zones"], found["servers"], found["metadata"]) == (2, 3, {"zones": 0, "servers": 1})


@pytest.mark.usefixtures("three_servers")
@pytest.mark.parametrize(
    ("words", "expected", "metadata"),
    [
        ("", (4, 4, 0, 1), (0, 1)),
        ("--remove n3", (2, 2, 0, 1), (0, 0)),
        ("--zone n1:a n2:b n3:c", (4, 4, 1, 1), (1, 1)),
        ("--add 3x2x1TB", (8, 4, 0, 2), (0, 2)),
        ("--add-disks n1:2TB@ssd n2:2TB@ssd n3:2TB@ssd --policy 1+2@ssd", (2, 1, 0, 2), (0, 1)),
    ],
)
def test_changes_of_a_cluster(capsys: pytest.CaptureFixture[str], words: str, expected, metadata) -> None:
    found = planned(capsys, words)
    assert (stages(found)[0], tuple(found["metadata"].values())) == (expected, metadata)


@pytest.mark.usefixtures("three_servers")
@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("--new", "from 1 to 1000 disks"),
        ("--add 4x8", "from 100MB to 10PB"),
        ("--add 0x4x8TB", "from 1 to 1000 disks"),
        ("--add 999x1TB", "from 1 to 1000 disks"),
        ("--add-disks 2x8TB", "such as node-1:2x8TB"),
        ("--remove n9", "there is no node n9"),
        ("--policy 40+2", "at most 32 chunks"),
    ],
)
def test_bad_input_gets_one_line(capsys: pytest.CaptureFixture[str], words: str, text: str) -> None:
    try:
        code = main(["plan", *words.split()])
    except SystemExit as exit:
        code = exit.code
    out, err = capsys.readouterr()
    assert (bool(code), out, err.count("\n"), text in err) == (True, "", 1, True), err
