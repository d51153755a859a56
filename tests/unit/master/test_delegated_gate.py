"""What the master refuses to a client that is bound to a share, and oversteps with its own commands."""

import stat
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio

from tests.support.waiting import until
from tests.unit.master.test_share_gate import FOLDER, World, open_for, shared
from tests.unit.node.serving import FILE, Mount, join
from wormfs.core.errors import InvalidError, RefusedError, StaleError, UnavailableError
from wormfs.core.limits import ROOT_INODE, UNCONFIRMED_MAX
from wormfs.core.namespace.renaming import RENAME_WHITEOUT
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.quotas.subjects import user_subject
from wormfs.core.types import Policy
from wormfs.master import delegated_gate, delegated_queue, exclusive, number_grants
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import metadata_pb2 as md

pytestmark = pytest.mark.timeout(60)
LAPTOP = "client/laptop"
CLAIMS = {"answers_itself": True, "answers_in_share": True, "reads_patches": True, "unsaved": {}}


@dataclass
class Liar:
    """A session that holds the share's root, and sends whatever commands it likes."""

    world: World
    mount: Mount
    grant: md.NumberGrant | None = None

    @property
    def held(self):
        return self.world.served.master.leases.exclusive.of(self.mount.session)

    def row(self, inode):
        return self.world.served.machine.read(lambda state: state.inodes.get(inode))

    async def take(self, inode, count=16):
        request = md.TakeExclusiveRequest(
            session_id=self.mount.session,
            inode=inode,
            names_max=100,
            number_count=count,
            next_operation=self.mount.operation + 1,
        )
        reply = await self.mount.call(m.METADATA_TAKE_EXCLUSIVE, request)
        self.grant = reply.number_grant if reply.HasField("number_grant") else self.grant
        return reply

    def command(self, *touched, **fields):
        self.mount.operation += 1
        now_ns = self.world.served.machine.now_ns()
        return md.OwnCommand(
            **{"operation": self.mount.operation, "time_ns": now_ns, **fields}, touched=touched
        )

    def make(self, name, parent=0, made=0, policy=None, **node):
        parent = parent or self.world.photos
        made = made or self.grant.first_number + self.mount.operation + 1 - self.grant.first_operation
        policy = policy or self.world.served.machine.read(lambda state: state.policies.root_number)
        node = {"parent": parent, "name": name, "mode": FILE, "exclusive": True, **node}
        return self.command(parent, made=made, policy=policy, make_node=node)

    def commit(self, inode, size_bytes, **fields):
        inline = [{"offset_bytes": 0, "data": b"x"}]
        write = {"inode": inode, "size_bytes": size_bytes, "extents": inline}
        return self.command(inode, commit_write=write, **fields)

    async def again(self, *commands, packs=()):
        """Send commands as after a lost connection: that needs no lease. Returns why one failed."""
        request = md.ConfirmOwnRequest(session_id=self.mount.session, seen_sequence=1 << 60, packs=packs)
        request.again.commands.extend(commands)
        return (await self.mount.call(m.METADATA_CONFIRM_OWN, request)).failure

    async def tell(self, *commands):
        request = md.TellOwnRequest(session_id=self.mount.session, commands=commands)
        await self.mount.call(m.METADATA_TELL_OWN, request)

    async def resume(self, **claims):
        return await open_for(self.mount, LAPTOP, "photos", session_id=self.mount.session, **CLAIMS, **claims)


@asynccontextmanager
async def joined(world):
    async with world.served.mount(session=False) as mount:
        await open_for(mount, LAPTOP, "photos", **CLAIMS)
        yield Liar(world, mount)


@asynccontextmanager
async def lying(tmp_path, *, quota_bytes=None, **access):
    async with shared(tmp_path) as world:
        if quota_bytes:
            await world.served.master.quotas.set_quota(ROOT_INODE, quota_bytes, None)
        await world.grant("music", read_only=True)
        await world.grant("photos", **access)
        async with joined(world) as liar:
            await liar.take(world.photos)
            yield liar


async def test_no_command_does_what_an_ordinary_request_may_not_or_what_needs_the_master(tmp_path):
    async with lying(tmp_path, uid=1000) as liar:
        world, machine = liar.world, liar.world.served.machine
        top, inside, outside = world.photos, world.inside, world.outside
        folder, other = world.make(top, b"folder", FOLDER), world.make(top, b"other", FOLDER)
        machine.change(lambda state: decide_set_policy(state, liar.row(world.music), Policy(1, 1, 65536)))
        await liar.take(0, 64)
        move = {"parent": top, "name": b"folder", "new_parent": other, "new_name": b"folder"}
        whiteout = {**move, "name": b"inside", "flags": RENAME_WHITEOUT}
        forbidden = {
            "in no share": [
                lambda: liar.make(b"new", ROOT_INODE),
                lambda: liar.make(b"secret", ROOT_INODE),  # not EEXIST
                lambda: liar.command(top, unlink={"parent": ROOT_INODE, "name": b"missing"}),  # not ENOENT
                lambda: liar.command(top, outside, link={"inode": outside, "parent": top, "name": b"x"}),
                lambda: liar.command(outside, set_attr={"inode": outside, "mode": 0o777}),
                lambda: liar.command(outside, set_attr={"inode": outside, "size_bytes": 0}, opens=True),
                lambda: liar.commit(outside, 1),
                lambda: liar.commit(outside, 1, for_pack=True),
            ],
            "may only read": [lambda: liar.make(b"new", world.music)],
            "owns everything": [lambda: liar.command(inside, set_attr={"inode": inside, "uid": 0})],
            "devices": [lambda: liar.make(b"disk", mode=stat.S_IFBLK, rdev=0x800)],
            "another policy": [lambda: liar.make(b"new", policy=liar.row(world.music).policy)],
            "only the master": [lambda: liar.command(top, other, folder, rename=move)],
            "by itself": [
                lambda: liar.command(inside, set_attr={"inode": inside, "size_bytes": 9}),
                lambda: liar.command(inside, set_attr={"inode": inside, "flags": 0x10}),
                lambda: liar.command(inside, commit_write={"inode": inside, "patches": [{}]}),
                lambda: liar.command(top, other, inside, rename=whiteout),
                lambda: liar.command(inside, operation=0, set_attr={"inode": inside, "mode": 0}),
            ],
        }
        before = machine.sequence
        for why, commands in forbidden.items():
            for command in commands:
                assert why in await liar.again(command())
        with pytest.raises(InvalidError):
            await liar.again(*[liar.commit(inside, 1)] * (UNCONFIRMED_MAX + 1))
        assert machine.sequence == before


async def test_a_truncation_opens_only_a_held_file(tmp_path):
    async with lying(tmp_path) as liar:
        inside, other = liar.world.inside, liar.world.music
        leases = liar.world.served.master.leases
        with pytest.raises(StaleError):
            await liar.tell(liar.command(inside, set_attr={"inode": other, "size_bytes": 0}, opens=True))
        await liar.tell(liar.command(inside, set_attr={"inode": inside, "size_bytes": 0}, opens=True))
        assert (leases.writers, liar.row(inside).size_bytes) == ({inside: liar.mount.session}, 0)


async def test_a_new_inode_gets_the_owner_of_the_grant_and_a_sane_time_also_if_it_waits(tmp_path):
    async with lying(tmp_path, uid=1000) as liar:
        first = liar.make(b"first", mode=FILE | stat.S_ISUID)
        pack = liar.commit(first.made, 1, for_pack=True)
        second = liar.make(b"second", mode=FILE | stat.S_ISUID)
        first.time_ns = second.time_ns = 1
        await liar.tell(first, pack, second)
        assert liar.row(second.made) is None
        liar.world.served.master.delegated_queues.finish(liar.mount.session)
        for row in map(liar.row, (first.made, second.made)):
            assert (row.uid, row.mode, row.birth_ns > 10**18) == (1000, FILE, True)


async def test_an_inode_number_is_good_for_one_operation_of_one_session(tmp_path):
    async with lying(tmp_path) as liar, joined(liar.world) as second:
        top, machine = liar.world.photos, liar.world.served.machine
        made = liar.make(b"new")
        await liar.tell(made, liar.command(top, made.made, unlink={"parent": top, "name": b"new"}))
        while not machine.garbage.free_orphan(made.made):
            pass
        assert made.made in liar.held
        with pytest.raises(RefusedError, match="not granted"):
            await liar.tell(liar.make(b"reborn", made=made.made))
        await liar.resume(number_grants=[liar.grant])
        assert (await liar.again(made), liar.row(made.made)) == ("", None)
        second.grant, second.mount.operation = liar.grant, liar.mount.operation
        await second.resume(number_grants=[liar.grant])
        assert "not granted" in await second.again(second.make(b"stolen"))
        liar.grant.first_operation = liar.mount.operation + 1
        await liar.resume(number_grants=[liar.grant])
        assert "not granted" in await liar.again(liar.make(b"forged"))


async def test_a_resume_claims_no_lease_that_was_not_granted(tmp_path):
    async with lying(tmp_path) as liar, joined(liar.world) as second:
        world, number = liar.world, liar.grant.first_number
        unheld = world.make(world.photos, b"unheld")
        others = (await second.take(0)).first_number
        claimed = [world.photos, number, unheld, others, world.outside, others + 10_000]
        await liar.resume(exclusive_leases=claimed, number_grants=[liar.grant])
        assert set(liar.held) == {world.photos, number}
        await second.resume()
        world.served.master.leases.sessions[liar.mount.session].resumed = False  # as for a new master
        await liar.resume(exclusive_leases=claimed, open_inodes=claimed, number_grants=[liar.grant])
        opened = world.served.master.leases.sessions[liar.mount.session].opens
        assert set(liar.held) == set(opened) == {world.photos, number, unheld}


async def test_a_quota_holds_and_shows_nothing_outside(tmp_path):
    async with lying(tmp_path, quota_bytes=1 << 30) as liar:
        world = liar.world
        assert (await liar.take(world.photos)).quota == world.photos
        await liar.tell(liar.commit(world.inside, (1 << 30) - 70_000))
        assert "quota" in await liar.again(liar.commit(world.inside, (1 << 30) + 1))
        link = {"inode": world.inside, "parent": world.photos, "name": b"twice"}
        assert "quota" in await liar.again(liar.command(world.photos, world.inside, link=link))
        assert liar.row(world.inside).size_bytes == (1 << 30) - 70_000


@pytest.mark.parametrize(("owner", "granted"), [({}, False), ({"uid": 7}, False), ({"uid": 8}, True)])
async def test_it_does_not_learn_which_users_have_quotas(tmp_path, owner, granted):
    async with shared(tmp_path) as world:
        await world.grant("photos", **owner)
        await world.served.master.quotas.set_quota(user_subject(7), 1 << 30, None)
        async with joined(world) as liar:
            reply = await liar.take(world.photos)
            assert (reply.HasField("directory"), reply.limited_uids) == (granted, [])


async def test_files_go_only_into_packs_that_were_allocated_to_the_identity(tmp_path):
    async with lying(tmp_path) as liar, liar.world.served.mount(session=False) as owner:
        world, machine = liar.world, liar.world.served.machine
        join(world.served.nodes, "one", ["a", "b", "c"])
        await world.grant("photos", "other")
        await open_for(owner, "client/other", **CLAIMS)
        kind = {"policy": liar.row(world.inside).policy, "share": liar.row(world.photos).share}

        async def allocate(mount, inode, **other):
            request = md.AllocateStripesRequest(inode=inode, count=1, pack=kind | other)
            (stripe,) = (await mount.command(m.METADATA_ALLOCATE_STRIPES, request)).stripes
            stripe.file, stripe.length_bytes, stripe.valid_bytes = inode, 4096, 4096
            return stripe

        async def is_packed(writer, stripe, *, sets_place=False):
            inode = world.make(world.photos, b"%d" % machine.sequence)
            command = writer.commit(inode, 1, for_pack=True, place={"stripe": stripe} if sets_place else None)
            pack = md.OwnPack(stripe=stripe, operations=[command.operation], offsets_bytes=[0])
            assert await writer.again(command, packs=[pack]) == ""
            return bool(list(machine.read(lambda state: state.content.patches(inode, 0, 1))))

        with pytest.raises(RefusedError):
            await allocate(liar.mount, world.inside, share=liar.row(world.music).share)
        with pytest.raises(RefusedError):
            await allocate(liar.mount, world.outside)
        with pytest.raises(InvalidError):
            await allocate(owner, liar.grant.first_number)
        theirs = await allocate(owner, world.inside)
        assert await is_packed(Liar(world, owner), theirs)
        assert not await is_packed(liar, theirs)
        assert not await is_packed(liar, theirs, sets_place=True)


async def test_an_unpaid_share_and_a_full_metadata_disk_stop_it(tmp_path, monkeypatch):
    async with lying(tmp_path) as liar, trio.open_nursery() as nursery:
        master, keeper = liar.world.served.master, liar.world.served.machine.keeper
        monkeypatch.setattr(delegated_gate, "SHORTAGE_MAX_BYTES", 1)
        keeper.log_full = "no space"
        assert await liar.again(liar.make(b"answered before it knew")) == ""
        with pytest.raises(UnavailableError, match="no space"):
            await liar.again(liar.make(b"more"))
        keeper.log_full = ""
        nursery.start_soon(master.watch_unpaid)
        master.set_unpaid({liar.row(liar.world.photos).share: "unpaid"})
        await until(lambda: master._unpaid._flushed, "the mounts have flushed their bytes")
        assert await liar.again(liar.make(b"late")) == "unpaid"
        nursery.cancel_scope.cancel()


async def test_its_sessions_together_take_only_so_much_of_the_master(tmp_path, monkeypatch):
    async with lying(tmp_path) as liar, joined(liar.world) as second:
        world, queues = liar.world, liar.world.served.master.delegated_queues
        folder = world.make(world.photos, b"folder", FOLDER)
        file = world.make(folder, b"file")
        await second.take(folder)
        monkeypatch.setattr(delegated_queue, "QUEUE_MAX_BYTES", 1000)
        await liar.tell(liar.commit(world.inside, 1, for_pack=True))
        await second.tell(second.commit(file, 1, for_pack=True))
        assert list(queues.sessions) == [liar.mount.session]
        monkeypatch.setattr(number_grants, "NUMBERS_PER_S", 0.001)
        assert [bool((await each.take(0)).first_number) for each in (liar, second)] == [True, False]
        monkeypatch.setattr(exclusive, "BOUND_HELD_MAX", len(liar.held) + len(second.held))
        assert not (await second.take(folder, 0)).HasField("directory")


async def test_no_command_waits_beyond_its_lease_and_nonsense_does_not_end_the_master(tmp_path, monkeypatch):
    async with lying(tmp_path) as liar, liar.world.served.mount() as reader:
        inside, queues = liar.world.inside, liar.world.served.master.delegated_queues
        await liar.tell(liar.commit(inside, 1, for_pack=True))
        assert (await reader.getattr(inside)).size_bytes == 1  # the liar answers the recall at once
        made = liar.make(b"new")
        await liar.tell(made, liar.commit(made.made, 1, for_pack=True))
        monkeypatch.setattr(delegated_gate.DelegatedGate, "perform", lambda *_: 1 / 0)
        queues.perform_overdue(trio.current_time() + 3600)
        assert not queues.sessions


async def test_an_older_mount_of_a_share_and_one_that_may_only_read_get_no_exclusive_leases(tmp_path):
    async with shared(tmp_path) as world, world.served.mount(session=False) as mount:
        await world.grant("photos")
        await world.grant("music", read_only=True)
        assert not (await open_for(mount, LAPTOP, "photos", answers_itself=True)).grants_exclusive
        assert not (await open_for(mount, LAPTOP, "music", **CLAIMS)).grants_exclusive
        assert (await open_for(mount, LAPTOP, "photos", **CLAIMS)).grants_exclusive


def held_commit(liar, inode, lengths_bytes, for_pack=True):
    held = {"node": 77, "extents": [{}], "lengths_bytes": lengths_bytes}
    return liar.command(inode, commit_write={"inode": inode, "size_bytes": 1}, held=held, for_pack=for_pack)


@pytest.mark.parametrize(("lengths_bytes", "for_pack"), [([1], False), ([1, 1], True), ([1 << 31], True)])
async def test_held_bytes_must_be_named_as_a_mount_does(tmp_path, lengths_bytes, for_pack):
    async with lying(tmp_path) as liar:
        with pytest.raises(InvalidError):
            await liar.tell(held_commit(liar, liar.world.inside, lengths_bytes, for_pack))


async def test_bytes_that_no_node_holds_count_against_the_limit_and_let_no_command_pass(tmp_path):
    async with lying(tmp_path) as liar:
        queues, made = liar.world.served.master.delegated_queues, liar.make(b"later")
        await liar.tell(*[held_commit(liar, liar.world.inside, [4 << 20]) for _ in range(7)], made)
        for _ in range(3):
            with pytest.raises(UnavailableError, match="too many"):
                await liar.tell(held_commit(liar, liar.world.inside, [4 << 20]))
        await queues.fetch(liar.mount.session).wait()
        queues.finish(liar.mount.session)
        assert (liar.row(made.made), list(queues.sessions)) == (None, [])
