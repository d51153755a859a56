"""A bug in background work ends no node, holds up no other item, and is reported."""

import logging
from contextlib import suppress
from functools import partial

import pytest
import trio
import yaml

from tests.monitoring.watched import free_address
from tests.support.clusters.harness import run_well
from tests.support.waiting import until
from tests.unit.node.serving import open_machine
from tests.unit.node.space_world import space_world
from wormfs.core.errors import FatalError, UnavailableError
from wormfs.core.events import NewFormatUsed
from wormfs.core.state import Decision
from wormfs.metadata.state.content import SqliteContent
from wormfs.node.monitoring.activity import PastActivity
from wormfs.node.node import run_node
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.settings.node import load_node_config
from wormfs.system.worker import Worker
from wormfs.workers import collector
from wormfs.workers.compactor import moves

pytestmark = pytest.mark.timeout(120)


@pytest.fixture(autouse=True)
def contained(monkeypatch):
    monkeypatch.setattr(Worker, "contains_bugs", True)


def bug(*_):
    raise KeyError("planted")


def failing_if(is_bad, function):
    return lambda *given: (bug if is_bad(*given) else function)(*given)


def node_config(folder, name, **more):
    (folder / name).mkdir()
    settings = {"name": name, "disks": [str(folder / name)], "mounted_disks": False, "home": ""}
    settings |= {"listen": free_address(), "grpc_listen": free_address(), "security": {"enforce": False}}
    (folder / "node.yaml").write_text(yaml.safe_dump(settings | {"policy": {"k": 1, "m": 1}} | more))
    return load_node_config(folder / "node.yaml", environment={})


async def until_alerts(address, subjects):
    found = None
    with trio.move_on_after(60):
        while found != subjects:
            await trio.sleep(0.2)
            with suppress(UnavailableError):
                async with open_connection([address], timeout_s=30) as link:
                    reply = await link.call(
                        m.CLUSTER_GET_STATUS, m.CLUSTER_GET_STATUS.request(), timeout_s=30
                    )
                found = {each.subject for each in reply.message.problems if each.alert == "WorkerFailing"}
    assert found == subjects


@pytest.mark.process
async def test_bugs_on_all_nodes_raise_the_alert_until_they_end(short_folder, monkeypatch, nursery):
    folder = short_folder()
    first = node_config(folder, "first")
    with monkeypatch.context() as planted:
        planted.setattr(PastActivity, "add", bug)
        planted.setattr(collector, "free_orphans", bug)
        nursery.start_soon(run_node, first)
        nursery.start_soon(run_node, node_config(folder, "second", join=[first.listen]))
        failing = {"worker activity on first", "worker activity on second", "worker collector on first"}
        await until_alerts(first.listen, failing)
        listed = await trio.to_thread.run_sync(run_well, "workers", "--cluster", first.listen)
    rows = [line.split()[:3] for line in listed.splitlines()]
    assert ["activity", "second", "failing"] in rows
    assert ["collector", "master", "failing"] in rows
    assert "on second: KeyError: 'planted'" in listed
    await until_alerts(first.listen, set())


async def test_packing_and_the_collector_skip_a_file_that_fails(tmp_path, monkeypatch):
    worker = Worker("test", "", logging.getLogger(__name__))
    async with space_world(tmp_path) as world:
        bad, *_ = await world.make_many(20)
        await world.closed()
        monkeypatch.setattr(moves, "map_reply", failing_if(lambda _, row: row.inode == bad, moves.map_reply))
        with worker.round():
            await world.pack()
        assert (world.packs, worker.skipped_count, worker.has_bug) == ((1, 19), 1, True)
        await world.check()

        for directory, name in world.names.values():
            await world.one.unlink(directory, name)
        await world.one.sync()
        garbage = world.node.machine.garbage
        monkeypatch.setattr(garbage, "free_small_orphans", bug)
        monkeypatch.setattr(garbage, "free_orphan", failing_if(bad.__eq__, garbage.free_orphan))
        world.node.nursery.start_soon(
            worker.run, partial(collector.free_orphans, world.node.machine, world.node.master), 0.05
        )
        await until(lambda: garbage.orphans(0, 99) == [bad], "the other files are freed")


async def test_a_half_applied_entry_is_never_read_and_ends_the_node(tmp_path, monkeypatch):
    machine = open_machine(tmp_path)
    monkeypatch.setattr(SqliteContent, "use_new_format", bug)
    with pytest.raises(FatalError), Worker("test", "", logging.getLogger(__name__)).round():
        machine.change(lambda _: Decision((NewFormatUsed(),)))
    with pytest.raises(UnavailableError):
        machine.digest()
    machine.close()


async def test_a_half_committed_state_is_rebuilt(tmp_path, monkeypatch):
    machine = open_machine(tmp_path)
    before = machine.digest()
    monkeypatch.setattr(machine.keeper.state.sessions, "flush", bug)
    with pytest.raises(KeyError):
        machine.keeper.commit()
    assert machine.digest() == before
    machine.close()
