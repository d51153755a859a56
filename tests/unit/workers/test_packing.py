"""Packing on real disks: the bytes and times stay, reads stay cheap, and no pack is freed early or never."""

import os
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.space_world import POLICY, STRIPE_BYTES, World, set_online, space_world
from wormfs.client.content import chunk_calls, stripe_reader
from wormfs.client.content.packs_ahead import FETCH_SCORE, SHORT_SCORE
from wormfs.core.auth.access import Principal
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.content.packs import FILES_MIN, PACK_INDEX
from wormfs.core.errors import InvalidError, NoSpaceError, NotSupportedError, RefusedError, UnavailableError
from wormfs.core.events import InodesMarked, NewFormatUsed, PolicyGiven, PolicyMade
from wormfs.core.features import Feature
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.model.records import FileStripe
from wormfs.core.model.snapshot_inodes import Shown, slot_of
from wormfs.core.placement.policies import decide_set_policy, wanted_policy
from wormfs.core.retention.rules import decide_set_hold
from wormfs.core.shares.membership import decide_remove_share
from wormfs.core.state import Decision
from wormfs.core.types import Policy
from wormfs.master.capabilities import Capabilities
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.metadata.operations.replies import map_reply
from wormfs.rpc.v1 import cluster_pb2, filesystem_pb2, metadata_pb2
from wormfs.system.worker import Worker, listing_workers
from wormfs.workers.compactor.candidates import CandidateKind

pytestmark = pytest.mark.timeout(120)


@pytest.mark.parametrize("encrypted", [False, True])
async def test_files_keep_their_bytes_and_times_and_leave_the_metadata(
    tmp_path: Path, encrypted: bool
) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        small = await world.make_many(20, folder)
        tiny, sparse = await world.make(b"tiny", folder), await world.make(b"x" * 1000, folder)
        await world.truncate(sparse, 9000)
        cut = await world.make(world.random.randbytes(100_000), folder)  # it keeps a stripe
        await world.truncate(cut, 20_000)
        await world.write(cut, 10, b"an extent over it")
        await world.closed()
        before = [world.row(inode) for inode in small]
        handle = await world.other.open(cut, os.O_RDONLY)

        tally = await world.pack()

        assert not handle.state.has_map(0)
        packed_bytes = sum(len(world.files[inode]) for inode in [*small, cut])
        assert (tally.done_bytes, tally.left_bytes, tally.found) == (packed_bytes, 0, ())
        assert world.packs == (1, 21)
        assert world.node.machine.counts().inline_bytes == len(world.files[tiny]) + 1000
        assert [world.row(inode) for inode in small] == before
        assert (world.stripe(cut).index, bool(world.stripe(cut).encryption)) == (PACK_INDEX, encrypted)
        await world.check()
        assert bytes(await world.other.read(handle, 0, 1 << 20)) == world.files[cut]  # its map was recalled
        assert (await world.pack()).done_bytes == 0
        await world.remove(*world.files)
        assert world.packs == (0, 0)
        await world.check()
        assert world.node.machine.counts().stripes == 0


async def test_a_file_costs_one_request_and_a_scan_few(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests = []

    def counted(*arguments):
        requests.append(arguments)
        return get_request(*arguments)

    get_request = chunk_calls.get_request
    monkeypatch.setattr(chunk_calls, "get_request", counted)
    monkeypatch.setattr(stripe_reader, "get_request", counted)
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(14, size_bytes=9000)
        await world.pack()
        assert len(world.stripe_ids()) == 1
        for inode in inodes[::-5]:
            assert await world.read(inode) == world.files[inode]
        assert len(requests) == 3
        requests.clear()
        for inode in inodes:
            assert await world.read(inode, world.one) == world.files[inode]
        assert len(requests) == 3 + world.stripe(inodes[0]).k


async def test_a_random_reader_does_not_wait_for_the_pack_that_it_has_earned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(18)
        await world.pack()
        content, arrives = world.other.stripe_content, trio.Event()
        read_whole = content.read_whole

        async def slowly(*args: Any) -> None:
            await arrives.wait()
            await read_whole(*args)

        async def check(inode: int) -> None:
            assert await world.read(inode) == world.files[inode]

        monkeypatch.setattr(content, "read_whole", slowly)
        for inode in reversed(inodes[-FETCH_SCORE // SHORT_SCORE :]):
            await check(inode)
        (prefetch,) = [entry.fetching for entry in content.cache.packs.entries]
        monkeypatch.setattr(content, "read_range", None)  # later reads use the pack
        async with trio.open_nursery() as nursery:
            nursery.start_soon(check, inodes[1])
            await until(lambda: prefetch.statistics().tasks_waiting, "the read waits for the pack")
            arrives.set()
        await check(inodes[0])


async def test_files_that_change_meanwhile_keep_their_new_bytes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        host, written, unsaved, *others = await world.make_many(12)
        commit = world.node.master.pack_files

        async def late(request: metadata_pb2.PackFilesRequest) -> None:
            await world.remove(host)
            await world.write(written, 0, b"new")
            handle = await world.one.open(unsaved, os.O_WRONLY)
            await world.one.write(handle, 0, b"not saved")
            world.files[unsaved] = b"not saved" + world.files[unsaved][9:]
            await commit(request)
            await world.one.release(handle)

        monkeypatch.setattr(world.node.master, "pack_files", late)
        await world.pack()
        assert not world.stripe_ids(written, unsaved)
        assert world.packs[1] == len(others)
        await world.check()


@pytest.mark.usefixtures("formed_by_older_release")
async def test_a_partly_dead_pack_is_packed_anew_before_the_upgrade_is_final(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(30)
        await world.pack()
        first = world.stripe_ids()
        await world.remove(*inodes[:2])
        await world.repack()
        assert world.stripe_ids() == first
        await world.remove(*inodes[2:26])
        await world.write(inodes[26], 3 * STRIPE_BYTES, b"now too long for a pack")
        await world.truncate(inodes[27], 10)
        await world.closed()
        set_online(world, 2)
        await world.repack()
        assert first <= world.stripe_ids()  # a new pack would be narrow
        set_online(world, 4)
        await world.repack()
        assert world.stripe_ids().isdisjoint(first)
        assert world.packs == (1, 3)
        await world.check()


async def test_a_stripe_that_a_snapshot_shows_is_not_packed(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        shown = await world.make(world.random.randbytes(100_000))
        await world.truncate(shown, 20_000)
        await world.closed()
        await SnapshotKeeper(world.node.machine, world.node.master).take("s")
        before = world.stripe(shown)
        await world.make_many(FILES_MIN)
        await world.pack()
        assert (world.stripe(shown), world.packs) == (before, (1, FILES_MIN))


async def test_no_pack_mixes_shares_policies_or_compression(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        mirrored = await world.directory(b"mirrored")
        world.node.machine.change(
            lambda state: decide_set_policy(state, world.row(mirrored), Policy(1, 2, 65536))
        )
        folders = [
            await world.directory(b"plain"),
            mirrored,
            await world.share(await world.directory(b"one")),
            await world.share(await world.directory(b"two"), encrypted=True),
            await world.directory(b"text", compression="zstd"),
        ]
        groups = [
            [await world.make(b"%d " % n * 900, folder) for n in range(FILES_MIN)] for folder in folders
        ]
        await world.pack()
        assert [len(world.stripe_ids(*inodes)) for inodes in groups] == [1] * 5
        assert len(world.stripe_ids()) == 5
        found = [world.stripe(inodes[0]) for inodes in groups]
        assert [each.m for each in found] == [1, 2, 1, 1, 1]
        assert [bool(each.compressed_bytes) for each in found] == [False] * 4 + [True]
        await world.check()


def has_capability(world: World, capabilities: Capabilities, inode: int) -> bool:
    reply = world.node.machine.read(lambda state: map_reply(state, world.row(inode)))
    capabilities.add_to(reply, Principal("client/laptop"), None)
    return bool(reply.stripes[0].capability)


async def test_a_new_share_gets_no_capability_until_it_has_its_own_pack(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.directory(b"d")
        outside, inside = await world.make_many(6), await world.make_many(6, folder)
        await world.pack()
        assert len(world.stripe_ids()) == 1
        await world.share(folder)
        capabilities = Capabilities(
            world.node.machine, world.node.nodes, lambda: [CapabilityKey(1, bytes(32))]
        )
        capabilities.foreign_packs = world.node.master.foreign_packs
        assert not has_capability(world, capabilities, inside[0])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.compactor.run, lambda: dict.fromkeys(CandidateKind, 3600.0))
            await until(lambda: world.packs[0] == 2, "the share has its own pack")
            nursery.cancel_scope.cancel()
        assert all(has_capability(world, capabilities, inode) for inode in inside)
        assert world.stripe_ids(*inside).isdisjoint(world.stripe_ids(*outside))
        await world.check()


@pytest.mark.parametrize(("name", "waiting"), [("share", "directories"), ("file", "files")])
async def test_a_separation_that_keeps_failing_raises_the_alert_until_it_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, waiting: str
) -> None:
    monkeypatch.setattr("wormfs.system.worker.ALERT_AFTER_S", 0.01)
    monkeypatch.setattr("wormfs.workers.compactor.worker.RETRY_S", 0.01)
    async with space_world(tmp_path) as world:
        folder, workers = await world.directory(b"d"), dict[str, Worker]()
        outside, inside = await world.make_many(6), await world.make_many(6, folder)
        await world.pack()
        await world.share(folder)
        set_online(world, 4, free_bytes=0)
        getattr(world.node.master.foreign_packs, waiting).add(folder if name == "share" else inside[0])

        def alerts() -> list[str]:
            return [each.name for each in workers.values() if each.alert]

        with listing_workers(workers):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(world.compactor.run, lambda: dict.fromkeys(CandidateKind, 3600.0))
                await until(lambda: alerts() == [f"{name}-separation"], "the alert is raised")
                set_online(world, 4)
                await until(lambda: not alerts(), "the alert ends")
                nursery.cancel_scope.cancel()
        assert world.stripe_ids(*inside).isdisjoint(world.stripe_ids(*outside))
        await world.check()


async def test_the_mover_switches_all_files_in_one_entry_and_folding_leaves_packs(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(20)
        await world.pack()
        old = world.stripe(inodes[0])
        world.chunk_path(inodes[0], 0).unlink()
        mover = world.node.repair().mover
        mover.begin()
        assert await mover.rewrite(FileStripe(inodes[0], old))
        (new,) = world.stripe_ids()
        assert new != old.stripe_id
        assert world.node.machine.read(lambda state: state.stripe_notes.pack(new))
        await world.remove(*inodes[1:])
        await world.compact()
        assert world.stripe_ids() == {new}
        await world.check()


async def test_a_packed_file_takes_every_kind_of_change(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(10, size_bytes=20_000)
        await world.pack()
        await world.write(inodes[0], 5, b"over the patch")
        await world.write(inodes[1], len(world.files[inodes[1]]), world.random.randbytes(70_000))
        await world.truncate(inodes[2], 100)
        await world.truncate(inodes[2], 5000)
        await world.truncate(inodes[3], 0)
        handle = await world.one.open(inodes[4], os.O_RDWR)
        await world.one.allocate(handle, PUNCH_HOLE | KEEP_SIZE, 4096, 4096)
        await world.one.release(handle)
        world.files[inodes[4]] = world.files[inodes[4]][:4096] + bytes(4096) + world.files[inodes[4]][8192:]
        await world.check()
        assert [await world.read(inode, world.one) for inode in inodes] == list(world.files.values())


@pytest.mark.usefixtures("formed_by_older_release")
async def test_only_cold_files_are_packed_and_not_while_a_rollback_is_possible(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        machine = world.node.machine
        await world.make_many(10)
        await world.closed()
        await world.pack_cold()
        assert not machine.read(lambda state: state.content.new_format_used)
        machine.change(lambda _: Decision((NewFormatUsed(),)))
        await world.pack_cold(3600)
        assert not world.stripe_ids()
        await world.pack_cold()
        assert world.packs[1] == 10


async def test_a_new_cluster_with_only_small_files_packs_them(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await world.make_many(10)
        await world.closed()
        await world.pack_cold()
        assert world.stripe_ids()
        assert world.node.machine.counts().inline_bytes == 0
        await world.check()


async def test_nothing_is_packed_beside_an_older_mount_or_on_full_disks(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await world.make_many(10)
        admission, session = world.node.master._admission, world.other.session.session_id
        features = admission.notes[session].features
        admission.set_features(session, features - {Feature.PACKS})
        with pytest.raises(NotSupportedError, match="older program"):
            await world.pack()
        admission.set_features(session, features)
        beat = cluster_pb2.HeartbeatRequest(cluster_id=world.node.machine.cluster.id, node=1)
        for number in range(1, 5):
            beat.disks.add(number=number, state=cluster_pb2.DISK_STATE_ONLINE, total_bytes=1 << 30)
        world.node.nodes.heartbeat(beat)
        with pytest.raises(NoSpaceError):
            await world.pack()
        assert not world.stripe_ids()
        await world.check()


async def test_a_file_that_cannot_be_read_is_reported_and_stays(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await world.make_many(10)
        lost = await world.make(world.random.randbytes(100_000))
        await world.truncate(lost, 5000)
        stripe = world.stripe(lost)
        for chunk in (0, 1):
            world.chunk_path(lost, chunk).unlink()
        (line,) = (await world.pack()).found
        assert line.startswith(f"inode {lost} is left as it is")
        assert (world.stripe(lost), world.packs[1]) == (stripe, 10)


async def test_usage_divides_a_pack_by_the_lengths_of_its_files(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folders = [await world.directory(b"a"), await world.directory(b"b")]
        for folder, size_bytes in zip(folders, (2048, 6144), strict=True):
            for _ in range(8):
                await world.make(world.random.randbytes(size_bytes), folder)
        await world.pack()
        disk_bytes = sum(world.chunk_path(min(world.files), chunk).stat().st_size for chunk in range(3))
        a, b = [await world.usage(folder) for folder in folders]
        assert (a.disk_bytes, b.disk_bytes) == (disk_bytes / 4, 3 * disk_bytes / 4)
        assert (a.packing_bytes, a.copies_bytes, a.metadata_bytes) == (2 * 8 * 2048 - disk_bytes / 4, 0, 0)


async def test_packing_waits_while_a_pack_would_be_narrow(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await world.make_many(10)
        set_online(world, 2)
        with pytest.raises(UnavailableError, match="disks are offline or full"):
            await world.pack()
        assert not world.stripe_ids()
        set_online(world, 3)
        await world.pack()
        assert world.packs == (1, 10)


async def test_files_without_parity_leave_the_metadata_only_on_request(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.directory(b"scratch", dedup="off")  # that raises the format
        world.node.machine.change(
            lambda state: decide_set_policy(state, world.row(folder), Policy(2, 0, 65536))
        )
        await world.make_many(10, folder)
        await world.closed()
        await world.pack_cold()
        assert world.packs == (0, 0)
        await world.pack()
        assert world.packs == (1, 10)


async def test_a_listing_finds_packed_files_with_few_queries_and_as_one_by_one(tmp_path, monkeypatch):
    async with space_world(tmp_path) as world:
        machine, folder = world.node.machine, await world.directory(b"d")
        written, cut, grown, *_ = await world.make_many(40, folder)
        await world.pack()
        await world.write(written, 10, b"inline, over the pack")
        await world.truncate(cut, 300)
        await world.write(grown, STRIPE_BYTES, world.random.randbytes(100_000))
        await world.make(b"tiny", folder)
        await world.closed()
        request = filesystem_pb2.ReadDirRequest(inode=folder, want_attributes=True, content_bytes=1 << 20)
        queries = []
        machine.keeper.state.connection.set_trace_callback(queries.append)
        listing = machine.execute(request).reply
        machine.keeper.state.connection.set_trace_callback(None)
        assert sum(bool(each.patches) for each in listing.entries) == 39
        assert len(queries) < 20
        monkeypatch.setattr(machine.keeper.state.content, "wholly_packed", lambda _: {})
        assert machine.execute(request).reply == listing


async def test_a_foreign_pack_in_a_snapshot_spoils_no_listing(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.directory(b"d")
        await world.make_many(10, folder)
        await world.pack()
        await world.share(folder)
        taken = await SnapshotKeeper(world.node.machine, world.node.master).take("s")
        shown = Shown(folder, slot_of(taken.number)).number
        request = filesystem_pb2.ReadDirRequest(inode=shown, want_attributes=True, content_bytes=1 << 20)
        listing: Any = world.node.machine.execute(request).reply
        capabilities = Capabilities(
            world.node.machine, world.node.nodes, lambda: [CapabilityKey(1, bytes(32))]
        )
        capabilities.add_to(listing, Principal("client/laptop"), None)
        assert len(listing.entries) == 10
        assert not any(each.stripes or each.patches or each.has_content for each in listing.entries)
        with pytest.raises(RefusedError, match="packed with files of others"):
            has_capability(world, capabilities, listing.entries[0].inode)


async def test_encrypted_files_enter_no_plain_share_and_are_never_packed_plain(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        machine, folder = world.node.machine, await world.directory(b"d")
        files = await world.make_many(FILES_MIN, await world.share(folder, encrypted=True))
        await world.closed()
        machine.change(lambda state: decide_remove_share(state.shares.all[world.row(folder).share]))
        with pytest.raises(InvalidError, match="encrypted with the key of another share"):
            await world.share(folder)
        marked = InodesMarked(world.row(folder).share, tuple(files), folder, b"")  # as release 0.5.0 did
        machine.change(lambda _: Decision((marked,)))
        await world.pack()
        assert world.packs == (0, 0)
        assert all(machine.keeper.state.content.has_encrypted(inode) for inode in files)


async def test_a_pack_with_a_sealed_file_gets_no_weaker_policy(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        machine, (sealed, *others) = world.node.machine, await world.make_many(FILES_MIN)
        await world.pack()
        wider = Policy(POLICY.k + 3, POLICY.m, POLICY.chunk_size_bytes)
        machine.change(lambda _: Decision((PolicyMade(9, wider), *[PolicyGiven(each, 9) for each in others])))
        wanted = partial(wanted_policy, inode=sealed, stripe=world.stripe(sealed))
        assert machine.read(wanted) == 9
        machine.change(lambda state: decide_set_hold(state, machine.next_place(), inode=sealed, on=True))
        assert machine.read(wanted) == world.row(sealed).policy != 9
