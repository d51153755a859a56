"""Real nodes find out which of their disks share a drive, and which of them share a machine."""

import json
import os
from collections import Counter
from contextlib import ExitStack
from random import Random

import pytest
import yaml

from tests.monitoring.watched import free_address
from tests.support.clusters.drives import container, partitions
from tests.support.clusters.harness import run_well, wait_until
from tests.support.clusters.servers import Server, as_server
from tests.support.clusters.small_disks import small_disk
from tests.support.network.net_hosts import run_tool

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.geteuid() != 0, reason="loop devices need root")]
CONTENT = Random(7).randbytes(5 << 20)


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


def started(stack, folder, name="a", within=(), **given):
    server = Server(folder, name, free_address(), {"security": {"enforce": False}, **given})
    server.within = within
    stack.callback(server.stop)
    server.start(wait=False)
    return server


def serving(stack, folder, disks, k, m, **given):
    server = started(stack, folder, disks=[str(each) for each in disks], policy={"k": k, "m": m}, **given)
    wait_until(lambda: "serves" in server.text(), "the node serves")
    return server


def ask(server, *words):
    return run_well(*words, "--config", as_server(server))


def status(server):
    return json.loads(ask(server, "status", "--json"))


def notes(server):
    return [each["text"] for each in status(server)["problems"]]


def put(server):
    (server.folder / "f").write_bytes(CONTENT)
    ask(server, "put", server.folder / "f", "/f")


def stripes(server):
    found = json.loads(ask(server, "locate", "/f", "--json"))["stripes"]
    return [[chunk["disk"] for chunk in each["chunks"]] for each in found]


@pytest.mark.parametrize("are_loops", [False, pytest.param(True, marks=pytest.mark.unsampled)])
def test_three_partitions_of_one_drive_survive_no_loss(stack, tmp_path, are_loops):
    points = [tmp_path / name for name in "xyz"]
    server = serving(
        stack, tmp_path, stack.enter_context(partitions(tmp_path / "i", *points, are_loops=are_loops)), 2, 1
    )
    put(server)
    found = status(server)
    assert (found["survival"]["disks"], found["survival"]["writable_disks"]) == (0, 0)
    assert [each["disk"] for each in found["weak_points"] if each["disk"]] == [1, 2, 3]
    assert "disks 1, 2 and 3 of a share a drive" in ask(server, "status")
    assert "share a drive" in found["survival"]["disks_reason"]
    assert "no loss of a disk" in ask(server, "plan")
    assert "no loss of a disk" in ask(server, "policy", "list")
    assert {len(each) for each in stripes(server)} == {3}  # a narrower stripe would survive no more


def test_chunks_and_metadata_leave_a_drive_that_a_disk_has_moved_to(stack, tmp_path):
    first, spare = stack.enter_context(partitions(tmp_path / "i", tmp_path / "first", tmp_path / "spare"))
    second, third = (stack.enter_context(small_disk(tmp_path / name, 256)) for name in ("second", "third"))
    server = serving(stack, tmp_path, [first, second, third], 2, 1)
    put(server)
    found = status(server)
    assert (found["survival"]["disks"], found["metadata_disks"]) == (1, [str(first), str(second)])
    assert "would be lost with it" in found["trial"]
    assert not found["problems"]
    server.stop()
    run_tool("cp", "--archive", f"{second}/.", str(spare))
    run_tool("mount", "--bind", str(spare), str(second))
    stack.callback(run_tool, "umount", "--lazy", str(second))
    server.start(wait=False)
    wait_until(lambda: server.text().count("serves") == 2, "the node serves again")
    wait_until(lambda: all(Counter(each)[3] == 1 == len(each) - 1 for each in stripes(server)), "all are 1+1")
    wait_until(
        lambda: len(found := status(server)["metadata_disks"]) == 2 and str(third) in found, "it moved"
    )
    wait_until(lambda: status(server)["survival"]["disks"] == 1, "the loss of a drive is survived")
    assert any("disks 1 and 2 of a share a drive" in each for each in notes(server))
    server.stop(kill=True)
    settings = yaml.safe_load(server.config.read_text()) | {"disks": [str(third)]}
    server.config.write_text(yaml.safe_dump(settings))
    server.start("--forget-missing-disks")
    server.start()
    ask(server, "get", "/f", tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == CONTENT


def test_the_setting_names_drives_that_the_node_cannot_see(stack, tmp_path):
    disks = [tmp_path / name for name in "xyz"]
    named = [f"{disks[0]}=one", f"{disks[2]}=one"]
    server = serving(stack, tmp_path, disks, 2, 1, disk_drives=named)
    put(server)
    assert "disks 1 and 3 of a share a drive, and count as one disk" in notes(server)
    assert all(sorted(each) in ([1, 2], [2, 3]) for each in stripes(server))


@pytest.mark.parametrize(("manager", "servers"), [("lxc", 0), ("a-test", 1)])
def test_containers_with_boot_ids_of_their_own_are_one_server(stack, tmp_path, manager, servers):
    first = started(stack, tmp_path, "a", container(tmp_path, manager), policy={"k": 1, "m": 1})
    second = started(stack, tmp_path, "b", container(tmp_path, manager), join=[first.address])
    first.wait_served()
    second.wait_served()
    wait_until(lambda: len(status(first)["disks"]) == 2, "both have joined")
    (policy,) = json.loads(ask(first, "plan", "--json"))["policies"]
    assert policy["stages"][0]["servers"] == servers
    assert ("a, b run on one machine, and count as one server" in notes(first)) == (not servers)
