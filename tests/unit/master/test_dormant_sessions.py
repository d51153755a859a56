"""A hard mount that is silent for longer than a soft session lasts holds up nobody, and may still return."""

from unittest.mock import DEFAULT, Mock

import pytest

from tests.support.waiting import until
from tests.unit.master.test_share_gate import open_for, shared
from tests.unit.node.serving import serving
from wormfs.core.errors import NoSpaceError, NotSupportedError, QuotaError
from wormfs.core.features import Feature
from wormfs.core.leases.hard_sessions import EXPIRED
from wormfs.core.limits import ROOT_INODE
from wormfs.core.quotas.reservations import DELEGATED_AMOUNT
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

pytestmark = pytest.mark.timeout(60)
LIMIT = 2 * DELEGATED_AMOUNT.bytes


async def open_hard(mount, **claims):
    request = metadata_pb2.OpenSessionRequest(session_id=mount.session, label="hard", is_hard=True, **claims)
    mount.session = (await mount.call(m.METADATA_OPEN_SESSION, request)).session_id


async def fall_silent(served, session):
    leases = served.master.leases
    leases.sessions[session].expires_s -= 3600
    await until(lambda: session in leases.expired_sessions, "it has expired")
    leases.sessions[session].expired_s -= 3600
    await until(lambda: session in leases.dormant_sessions, "it is dormant")


async def reserve(mount, inode, size_bytes):
    await mount.call(
        m.METADATA_TAKE_CREDIT, metadata_pb2.TakeCreditRequest(inode=inode, size_bytes=size_bytes)
    )


@pytest.mark.parametrize("held", ["reservation", "removed file", "delegation"])
async def test_its_part_of_a_quota_is_free_until_it_returns(tmp_path, held):
    async with serving(tmp_path, lease_s=60) as served, served.mount(session=False) as hard:
        await served.master.quotas.set_quota(ROOT_INODE, LIMIT, None)
        await open_hard(hard)
        inode = (await hard.create(b"hard")).attributes.inode
        if held == "reservation":
            await reserve(hard, inode, LIMIT)
        elif held == "removed file":
            await hard.command(
                m.METADATA_SET_ATTR, filesystem_pb2.SetAttrRequest(inode=inode, size_bytes=LIMIT)
            )
            await hard.command(m.METADATA_UNLINK, filesystem_pb2.UnlinkRequest(parent=1, name=b"hard"))
        else:
            served.master.quotas.ledger.answers_below(hard.session, [ROOT_INODE])
        await fall_silent(served, hard.session)
        async with served.mount() as other:
            await reserve(other, (await other.create(b"other")).attributes.inode, LIMIT)
            await other.call(
                m.METADATA_CLOSE_SESSION, metadata_pb2.CloseSessionRequest(session_id=other.session)
            )
        unsaved = metadata_pb2.Unsaved(
            round=1, files=[metadata_pb2.UnsavedFile(inode=inode, size_bytes=LIMIT)]
        )
        await open_hard(hard, open_inodes=[inode], unsaved=unsaved)
        assert (
            served.machine.read(lambda state: served.master.quotas.ledger.counted_space(state, 1)).bytes == 0
        )
        with pytest.raises(QuotaError):
            await reserve(hard, inode, 3 * LIMIT)


async def test_it_keeps_no_feature_from_being_used(tmp_path):
    async with serving(tmp_path, lease_s=60) as served, served.mount(session=False) as hard:
        await open_hard(hard)
        with pytest.raises(NotSupportedError):
            served.master.formats.require(Feature.HOLES)
        await fall_silent(served, hard.session)
        served.master.formats.require(Feature.HOLES)


async def test_it_is_marked_in_the_log_until_that_succeeds_and_then_costs_no_query(tmp_path, monkeypatch):
    async with serving(tmp_path, lease_s=60) as served, served.mount(session=False) as hard:
        registry, leases = served.machine.sessions, served.master.leases
        served.machine.cluster.enable_features()
        await open_hard(hard)
        mark = Mock(wraps=registry.mark, side_effect=[NoSpaceError("the log is full"), *[DEFAULT] * 99])
        monkeypatch.setattr(registry, "mark", mark)
        await fall_silent(served, hard.session)
        monkeypatch.setattr(leases, "age", tick := Mock(wraps=leases.age))
        await until(lambda: tick.call_count > 3, "some ticks have passed")
        assert served.machine.read(lambda state: state.sessions.label(hard.session)).endswith(EXPIRED)
        assert mark.call_count == 2


async def test_the_oldest_makes_way_when_its_machine_has_too_many_sessions(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.master.sessions.SESSIONS_MAX", 2)
    async with shared(tmp_path) as world, world.served.mount(session=False) as mount:
        await world.grant("photos")
        dead = [(await open_for(mount, "client/laptop", is_hard=True)).session_id for _ in range(2)]
        for session in dead:
            await fall_silent(world.served, session)
        await open_for(mount, "client/laptop", is_hard=True)
        assert [each in world.served.master.leases.sessions for each in dead] == [False, True]
