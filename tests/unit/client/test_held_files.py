"""Closed files go to a holder, and the master gets their names. No single failure loses one."""

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from math import inf

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.test_mount_packs import PHOTO_BYTES, mounted, patient_packs, photos, waiting  # noqa: F401
from wormfs.client.master import holders
from wormfs.client.master.holders import HolderTable
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.core.errors import BusyError, DataLossError, NotFoundError, ProtocolError
from wormfs.core.features import Feature
from wormfs.core.limits import INLINE_MAX_BYTES, MOUNT_PACKED_MAX_BYTES
from wormfs.master import delegated_gate, delegated_queue
from wormfs.node.chunks import held_files
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2

pytestmark = pytest.mark.timeout(60)


def serve(world, method, handler):
    """Put `handler(real, *arguments)` in the place of the node's."""
    entries = world.node.registry.by_number
    real = entries[method.number].handler
    entries[method.number] = replace(entries[method.number], handler=partial(handler, real))


def refusing(error):
    async def refuse(*_):
        raise error

    return refuse


async def hang(*_):
    await trio.sleep_forever()


def named(world, name):
    return world.node.machine.read(lambda state: state.names.get(world.folder, name))


@asynccontextmanager
async def cut_off(world):
    """The mount cannot reach the master, as if it had died."""
    link = world.one.session.link
    async with link._linking:
        link.give_up_connection()
        yield world.node.master.leases.sessions[link.session_id]


@pytest.mark.parametrize(
    ("how", "cost"), [({}, 1.0), ({"compression": "zstd"}, 1.75), ({"encrypted": True}, 2.5)], ids=str
)
async def test_what_files_cost_on_the_link(tmp_path, how, cost):
    async with mounted(tmp_path, **how) as world:
        meter = world.one.peers.meter
        before_bytes = meter.sent_bytes
        await photos(world, 4, 900_000)
        await world.one.sync()
        assert (meter.sent_bytes - before_bytes) / (4 * 900_000) == pytest.approx(cost, abs=0.04)
        assert world.packs == (2, 4)
        await until(lambda: not world.node.held.held_bytes, "the files are released")
        await world.check()


async def test_without_holders_the_master_gets_the_bytes(tmp_path):
    async with mounted(tmp_path) as world:
        table = world.one.session.delegated.holders
        table.options = replace(table.options, holders=False)
        (inode,) = await photos(world, 1)
        await until(lambda: waiting(world) == 1, "the master has the command")
        world.node.master.delegated_queues.finish(world.one.session.session_id)
        assert (world.row(inode).size_bytes, world.node.held.held_bytes) == (PHOTO_BYTES, 0)
        await world.check()


async def test_short_files_share_a_pack_with_held_ones(tmp_path):
    async with mounted(tmp_path) as world:
        for size_bytes in (400_000, INLINE_MAX_BYTES, INLINE_MAX_BYTES + 1, 1000, 300_000):
            await photos(world, 1, size_bytes)
        await until(lambda: world.node.held.held_bytes == (512 + 128 + 512) << 10, "three files are held")
        serve(world, m.CHUNKS_PUT_CHUNK, hang)
        await world.one.sync()
        assert world.packs == (1, 5)
        await world.check()


@pytest.mark.parametrize(
    "holder", [refusing(BusyError("full")), refusing(ProtocolError("an older node")), hang], ids=range(3)
)
async def test_a_close_that_no_node_holds_returns_only_when_its_pack_is_committed(tmp_path, holder):
    async with mounted(tmp_path) as world:
        serve(world, m.CHUNKS_HOLD_FILE, holder)
        await photos(world, 1)
        assert world.packs == (1, 1)
        await photos(world, 1)  # no other node is left, so the master gets the bytes
        await until(lambda: waiting(world) == 1, "the master has the command")
        world.node.master.delegated_queues.finish(world.one.session.session_id)
        assert [world.row(inode).size_bytes for inode in list(world.files)[-2:]] == [PHOTO_BYTES] * 2
        await world.check()


async def test_a_close_does_not_wait_for_a_holder_that_has_just_answered(tmp_path, monkeypatch):
    monkeypatch.setattr(holders, "TRUSTED_S", 3600)
    async with mounted(tmp_path) as world:
        await photos(world, 1)
        may_answer = trio.Event()

        async def late(real, *arguments):
            await may_answer.wait()
            return await real(*arguments)

        serve(world, m.CHUNKS_HOLD_FILE, late)
        await photos(world, 2)
        assert (world.packs, world.node.held.held_bytes) == ((0, 0), 256 << 10)
        may_answer.set()
        await world.one.sync()
        await world.check()


async def test_no_later_call_passes_a_file_that_a_trusted_holder_has_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(holders, "TRUSTED_S", 3600)
    async with mounted(tmp_path) as world:
        await photos(world, 1)
        serve(world, m.CHUNKS_HOLD_FILE, refusing(BusyError("full")))
        (inode,) = await photos(world, 1)
        await world.one.session.delegated._files[-1].hold.ended.wait()
        await world.one.rename(*world.names[inode], world.folder, b"later", 0)
        assert (world.packs, world.row(inode).size_bytes) == ((1, 2), PHOTO_BYTES)


async def test_a_close_waits_for_the_holder_beyond_what_that_has_reserved(tmp_path, monkeypatch):
    async def late(real, *arguments):
        await may_answer.wait()
        return await real(*arguments)

    may_answer = trio.Event()
    monkeypatch.setattr(holders, "TRUSTED_S", 3600)
    monkeypatch.setattr(held_files, "RESERVED_BYTES", 2 * (256 << 10))
    async with mounted(tmp_path) as world, trio.open_nursery() as closes:
        await photos(world, 1)
        serve(world, m.CHUNKS_HOLD_FILE, late)
        await photos(world, 2)
        closes.start_soon(photos, world, 1)
        await until(lambda: len(world.one.session.delegated._files) == 4, "the third is sent")
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert len(closes.child_tasks) == 1
        may_answer.set()


async def test_a_failed_pack_needs_no_new_connection(tmp_path, monkeypatch):
    monkeypatch.setattr(delegated_gate, "is_outdated", lambda *_: True)
    async with mounted(tmp_path) as world:
        attempts = world.one.session.link.attempts
        await photos(world, 2)
        await world.one.sync()
        assert (world.packs, world.one.session.link.attempts) == ((0, 0), attempts)
        await world.check()


async def test_the_master_asks_ever_more_rarely_for_bytes_that_do_not_come(tmp_path, monkeypatch):
    monkeypatch.setattr(delegated_queue, "PACK_WAIT_S", 3600)
    async with mounted(tmp_path) as world:
        await photos(world, 1)
        await until(lambda: waiting(world) == 1, "the master has the command")
        queues, tries = world.node.master.delegated_queues, []
        with monkeypatch.context() as patch:
            patch.setattr(queues, "fetch", lambda _: tries.append(None) or trio.Event())
            for later_s in range(3600, 36_000, 10):
                queues.perform_overdue(trio.current_time() + later_s)
        assert len(tries) == 11


@pytest.mark.parametrize("fault", ["it has lost them", "it has other bytes", "it hangs"])
async def test_the_mount_writes_the_pack_if_the_holder_cannot(tmp_path, fault):
    async with mounted(tmp_path) as world:
        await photos(world, 3)
        files = world.node.held._files
        await until(lambda: len(files) == 3, "the node has all")
        if fault == "it hangs":
            serve(world, m.CHUNKS_PUT_PACK, hang)
        elif fault == "it has lost them":
            world.node.held._expire(inf)
        else:
            next(iter(files.values())).data = memoryview(bytes(PHOTO_BYTES))
        await world.one.sync()
        assert world.packs == (1, 3)
        await world.check()


async def test_the_mount_sends_the_bytes_if_the_master_cannot_use_the_pack(tmp_path, monkeypatch):
    monkeypatch.setattr(delegated_gate, "is_outdated", lambda *_: True)
    async with mounted(tmp_path, chunk_bytes=2 << 20) as world:
        serve(world, m.CHUNKS_FETCH_FILE, hang)
        await photos(world, 1, MOUNT_PACKED_MAX_BYTES)
        await photos(world, 2)
        await world.one.sync()
        assert world.packs == (0, 0)
        await world.check()


@pytest.mark.parametrize("end", ["expires", "is closed"])
async def test_a_session_ends_only_after_its_files_are_fetched(tmp_path, monkeypatch, end):
    monkeypatch.setattr(delegated_queue, "DISCONNECTED_WAIT_S", 3600)
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1)
        await until(lambda: waiting(world) == 1, "the master has the command")
        if end == "is closed":
            await world.one.session.link.close()
            assert world.row(inode).size_bytes == PHOTO_BYTES
            with pytest.raises(DataLossError):  # a closed session is told no results
                await world.one.sync()
        else:
            async with cut_off(world) as session:
                session.expires_s = 0
                assert await world.read(inode) == world.files[inode]
        await world.one.sync()


async def test_the_master_asks_again_for_bytes_that_come_after_their_command(tmp_path):
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1)
        await until(lambda: waiting(world) == 1, "the master has the command")
        tries = []

        async def not_yet(real, *arguments):
            tries.append(None)
            return await (real if len(tries) > 2 else refusing(NotFoundError("not yet")))(*arguments)

        serve(world, m.CHUNKS_FETCH_FILE, not_yet)
        async with cut_off(world):
            await until(lambda: not waiting(world), "the master has the bytes")
            assert world.row(inode).size_bytes == PHOTO_BYTES


@pytest.mark.parametrize("fault", ["it has lost one", "it has other bytes", "it hangs"])
async def test_no_command_passes_a_file_whose_bytes_are_gone(tmp_path, fault):
    async with mounted(tmp_path, chunk_bytes=2 << 20) as world:
        old, name = next(iter(world.names.items()))
        first, second = await photos(world, 2, 1_000_000)
        await world.one.rename(*world.names[second], *name, 0)
        await until(lambda: waiting(world) == 6 and len(world.node.held._files) == 2, "all has come")
        last = list(world.node.held._files)[-1]
        if fault == "it has lost one":
            world.node.held._drop(last)
        elif fault == "it has other bytes":
            world.node.held._files[last].data = memoryview(bytes(1_000_000))
        else:

            async def hang_at_last(real, context, request, data):
                is_last = request.number == last[1] and request.offset_bytes
                return await (hang if is_last else real)(context, request, data)

            serve(world, m.CHUNKS_FETCH_FILE, hang_at_last)
        async with cut_off(world) as session:
            session.expires_s = 0
            await until(lambda: session.expired_s < inf, "the session expires")
            assert await world.read(first) == world.files[first]
            assert (world.row(second).size_bytes, named(world, name[1])) == (0, old)
        await world.one.sync()  # it was alive after all
        assert named(world, name[1]) == second
        assert await world.read(second) == world.files[second]


@pytest.mark.usefixtures("formed_by_older_release")
async def test_the_master_gets_the_bytes_until_the_upgrade_is_finalized(tmp_path):
    async with mounted(tmp_path) as world:
        await photos(world, 2)
        await until(lambda: waiting(world) == 3, "the files wait for their pack")
        assert not world.node.held.held_bytes


async def test_a_node_that_stops_waits_for_its_files_and_gets_no_more(tmp_path, monkeypatch):
    monkeypatch.setattr(held_files, "NEEDED_S", 3600)
    monkeypatch.setattr(holders, "TRUSTED_S", 0)
    async with mounted(tmp_path) as world, trio.open_nursery() as stop:
        await photos(world, 1)
        stop.start_soon(world.node.held.finish, 3600)
        await photos(world, 3)
        assert (len(world.node.held._files), len(stop.child_tasks)) == (2, 1)
        await world.one.sync()
        assert world.packs == (1, 4)


@pytest.mark.parametrize(
    ("machines", "unusable", "chosen"),
    [
        ("abc", {}, {2, 3}),
        ("a", {}, {1}),
        ("a.c", {}, {3}),
        ("a.", {}, {1}),
        ("...", {}, {2, 3}),
        ("abc", {"online": False}, {3}),
        ("abc", {"owner": "user/anna"}, {3}),
    ],
    ids=str,
)
async def test_who_holds_files(nursery, monkeypatch, machines, unusable, chosen):
    """Node 1 is the master. The mount is on machine ".", and `unusable` is about node 2."""
    monkeypatch.setattr(holders, "kernel_id", lambda: ".")
    cluster = cluster_pb2.ClusterMap(version=1, features=[Feature.HELD_FILES])
    for number, machine in enumerate(machines, 1):
        fields = {"online": True, "master": number == 1} | (unusable if number == 2 else {})
        cluster.nodes.add(number=number, machine_id=machine, **fields)
        cluster.disks.add(number=number, node=number, state=cluster_pb2.DISK_STATE_ONLINE)
    peers = PeerTable((), nursery, ClientOptions())
    peers.learn(cluster)
    choice, data = HolderTable(peers, nursery, ClientOptions()), bytes(PHOTO_BYTES)
    holds = [choice.hold_for(data, ()) for _ in range(4)]
    assert {hold.holder.number for hold in holds} == chosen
    assert [choice.hold_for(data, [hold]).holder for hold in holds[::-1]] == [h.holder for h in holds[::-1]]
