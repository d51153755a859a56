"""A request waits for the trash for a limited time, however often its mount repeats it."""

from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from tests.unit.node.space_world import STRIPE_BYTES, set_online, space_world
from wormfs.client.content import stripe_writer
from wormfs.client.master.link import TRY_S
from wormfs.core.errors import DiskError, NoSpaceError
from wormfs.core.leases.table import LeaseTable
from wormfs.core.limits import RECALL_LIMIT_S
from wormfs.core.placement.new_stripes import DiskView
from wormfs.core.types import Policy
from wormfs.master import placing
from wormfs.master.admission import WAIT_S, SpaceWaits
from wormfs.master.placing import NEARLY_FULL_BYTES, wastes_last_space
from wormfs.rpc.methods import METADATA_ALLOCATE_STRIPES
from wormfs.rpc.v1.metadata_pb2 import AllocateStripesRequest
from wormfs.rpc.v1.types_pb2 import Caller, Stripe


def space_waits(keeper, leases=None, *, are_disks_full=False):
    leases = leases or LeaseTable(lease_s=3600, recall_limit_s=RECALL_LIMIT_S)
    return SpaceWaits(SimpleNamespace(keeper=keeper, are_disks_nearly_full=lambda: are_disks_full), leases)


async def no_space():
    raise NoSpaceError("full")


@pytest.mark.parametrize("full", ["disks", "metadata"])
async def test_a_retry_does_not_begin_the_wait_anew(autojump_clock, full):
    waits = space_waits(SimpleNamespace(short_of_space=True))
    waits.hurry = lambda: True

    async def is_refused(caller):
        with trio.move_on_after(TRY_S) as attempt, suppress(NoSpaceError):
            if full == "disks":
                await waits.for_disks(no_space, caller)
            assert not await waits.for_metadata(NoSpaceError("full"), caller)
        return not attempt.cancelled_caught

    for operation in (1, 2):
        caller, began_s = Caller(session_id=7, operation=operation), trio.current_time()
        assert [await is_refused(caller), await is_refused(caller)] == [False, True]
        assert trio.current_time() - began_s == pytest.approx(WAIT_S, abs=0.5)


@pytest.mark.parametrize("are_disks_full", [True, False])
async def test_a_request_waits_for_old_data_that_fills_the_disk_of_the_metadata(
    autojump_clock, are_disks_full
):
    keeper = SimpleNamespace(short_of_space=True)
    waits = space_waits(keeper, are_disks_full=are_disks_full)
    assert not await waits.for_metadata(NoSpaceError("full"), Caller())

    def expects_freed():
        keeper.short_of_space = trio.current_time() < 3
        return True

    waits.expects_old_data_freed = expects_freed
    assert await waits.for_metadata(NoSpaceError("full"), Caller()) == are_disks_full


@pytest.mark.parametrize("full", ["disks", "metadata"])
@pytest.mark.parametrize(("recalled", "total_s"), [(7, 5 + WAIT_S), (8, 3 * WAIT_S)])
async def test_the_requests_of_a_recalled_flush_fail_before_their_mount_is_fenced(
    autojump_clock, full, recalled, total_s
):
    leases = LeaseTable(lease_s=3600, recall_limit_s=RECALL_LIMIT_S)
    for session in (7, 8):
        leases.open_session(session, 0)
    waits = space_waits(SimpleNamespace(short_of_space=True), leases)
    waits.hurry = lambda: True

    async def recall():
        await trio.sleep(5)
        leases.recall_exclusive(recalled, (), trio.current_time())

    began_s = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(recall)
        for operation in (1, 2, 3):
            caller = Caller(session_id=7, operation=operation)
            if full == "disks":
                with pytest.raises(NoSpaceError):
                    await waits.for_disks(no_space, caller)
            else:
                assert not await waits.for_metadata(NoSpaceError("full"), caller)
    assert trio.current_time() - began_s == pytest.approx(total_s, abs=1)
    assert 7 not in leases.expired(trio.current_time())


async def test_a_writer_waits_once_for_the_space_of_wide_stripes(autojump_clock):
    waits = space_waits(SimpleNamespace(short_of_space=False))

    async def waited_s(*widths, has_garbage=True):
        waits.is_collecting = lambda: has_garbage
        found, began_s = iter(widths), trio.current_time()

        async def attempt():
            return next(found, widths[-1])

        assert await waits.for_disks(attempt, Caller(), lambda k: k < 2) == widths[-1]
        return trio.current_time() - began_s

    assert await waited_s(1, has_garbage=False) == 0
    assert 0 < await waited_s(1, 1, 2) < 1
    assert await waited_s(1) == pytest.approx(WAIT_S, abs=0.5)
    assert await waited_s(1) == 0


@pytest.mark.parametrize(
    ("free_bytes", "is_online", "wastes"),
    [(NEARLY_FULL_BYTES - 1, True, True), (NEARLY_FULL_BYTES, True, False), (100 << 20, False, False)],
)
def test_a_narrow_stripe_is_wasteful_if_a_full_disk_is_the_cause_and_space_is_short(
    free_bytes, is_online, wastes
):
    disks = [DiskView(number, number, free_bytes) for number in range(1, 6)]
    nodes = SimpleNamespace(views=lambda *_, hosted: [*disks, DiskView(6, 6, 0, online=is_online)])
    stripe = Stripe(k=3, m=2, disks=range(1, 6))
    assert wastes_last_space(nodes, Policy(4, 2, 1 << 20), stripe, (), hosted=False) == wastes


@pytest.mark.parametrize(("full_s", "full", "k"), [(60, [1, 2], 1), (0.1, [], 1), (0.1, [1, 2], 2)])
async def test_a_waiting_writer_takes_a_full_disk_again_when_its_space_is_known(
    tmp_path, monkeypatch, full_s, full, k
):
    async with space_world(tmp_path) as world:
        request = AllocateStripesRequest(inode=await world.make(b"x"), count=1, suspect_disks=[1, 2])
        request.full_disks[:] = full
        request.caller.SetInParent()
        set_online(world, 4, 100 << 20)
        monkeypatch.setattr(placing, "FULL_S", full_s)
        world.node.master.space_waits.is_collecting = iter([True, False]).__next__
        (stripe,) = (await world.one.session.command(METADATA_ALLOCATE_STRIPES, request)).message.stripes
        assert (stripe.k, {1, 2}.isdisjoint(stripe.disks)) == (k, k == 1)


async def test_a_writer_that_avoids_a_silent_server_waits_for_no_garbage(tmp_path):
    """Its stripe is narrow although there is space, so deletions would not make it wider."""
    async with space_world(tmp_path) as world:
        request = AllocateStripesRequest(inode=await world.make(b"x"), count=1, suspect_disks=[1, 2])
        request.caller.SetInParent()
        set_online(world, 4, 100 << 20)
        world.node.master.space_waits.is_collecting = is_collecting = Mock(side_effect=[True, False])
        (stripe,) = (await world.one.session.command(METADATA_ALLOCATE_STRIPES, request)).message.stripes
        assert (stripe.k, is_collecting.call_count) == (1, 0)


@pytest.mark.parametrize(
    ("errors", "expected"), [([NoSpaceError], [[1]]), ([NoSpaceError] * 2, [[1], [1]]), ([DiskError], [[]])]
)
async def test_a_writer_tells_the_master_which_suspects_were_full(tmp_path, monkeypatch, errors, expected):
    async with space_world(tmp_path, (3,)) as world:
        left, start_put, told, place = list(errors), stripe_writer.start_put, [], placing.place

        def put(peer, stripe, request, *arguments, **options):
            if left and request.disk == 1:
                raise left.pop()("refused")
            return start_put(peer, stripe, request, *arguments, **options)

        def note(nodes, policy, request, *arguments, **options):
            told.append(list(request.full_disks))
            return place(nodes, policy, request, *arguments, **options)

        monkeypatch.setattr(stripe_writer, "start_put", put)
        monkeypatch.setattr(placing, "FULL_S", 0)
        monkeypatch.setattr(placing, "place", note)
        inode = await world.make(world.random.randbytes(STRIPE_BYTES), flushes=True)
        assert (left, told[1:], 1 in world.stripe(inode).disks) == ([], expected, bool(expected[-1]))
