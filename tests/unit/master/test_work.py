"""A request costs the master nothing for the sessions, recalls and open files that it does not concern."""

from contextlib import suppress
from functools import partial
from random import Random

import pytest
import trio
import trio.testing

from tests.support.work import Work, sizes
from tests.unit.core.memory_state import World
from tests.unit.node.serving import serving
from wormfs.core import events as ev
from wormfs.core.auth.access import Principal
from wormfs.core.errors import WormError
from wormfs.core.features import Feature
from wormfs.core.leases.table import LeaseTable
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import decide_link, decide_set_attr, decide_unlink
from wormfs.core.namespace.renaming import decide_rename
from wormfs.core.quotas.reservations import ReservationTable, unused
from wormfs.core.quotas.subjects import user_subject
from wormfs.core.state import Decision, Touch
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

pytestmark = pytest.mark.timeout(60)


async def test_the_checks_of_formats_and_quotas_ask_no_session(tmp_path):
    formats, quotas = Work(), Work()
    async with serving(tmp_path) as served, served.mount(session=False) as mount:
        master = served.master
        request = metadata_pb2.OpenSessionRequest(label="new", reads_holes=True, unsaved={})
        for count in sizes(7):
            while len(master.leases.sessions) < count:
                await mount.call(m.METADATA_OPEN_SESSION, request)
            with formats.counting():
                assert master.formats.allows(Feature.HOLES)
                assert not master.formats.allows(Feature.SHARED_STRIPES)
            with quotas.counting():
                assert not master.quotas.dirty_data.resending
    formats.assert_flat()
    quotas.assert_flat()


async def test_an_answer_wakes_its_request_and_looks_at_no_other(tmp_path):
    work = Work()
    async with serving(tmp_path) as served, served.mount() as mount:
        leases, recalls = served.master.leases, served.master.recalls
        for count in sizes(10):
            leases.read(mount.session, range(count))
            owed = [leases.recall_readers(0, Touch(each), trio.current_time())[0] for each in range(count)]
            async with trio.open_nursery() as nursery:
                for each in owed:
                    nursery.start_soon(recalls.wait_answered, [each.recall_id])
                await trio.testing.wait_all_tasks_blocked()
                with work.counting():
                    leases.answered(mount.session, owed[0].recall_id)
                    recalls.wake()
                await trio.testing.wait_all_tasks_blocked()
                assert len(nursery.child_tasks) == count - 1
                nursery.cancel_scope.cancel()
    work.assert_flat()


async def test_a_grant_costs_nothing_for_the_quotas_of_other_directories(tmp_path):
    work = Work()
    async with serving(tmp_path) as served, served.mount() as mount:
        state = served.machine.keeper.state
        for count in sizes(10):
            quotas = [ev.QuotaSet(each, 1000, 0) for each in (user_subject(5), *range(100, 100 + count))]
            served.machine.change(lambda _, quotas=quotas: Decision(tuple(quotas)))
            reply, root = metadata_pb2.TakeExclusiveReply(), state.inodes.get(ROOT_INODE)
            with work.counting():
                assert served.master._exclusive._grant_space(state, mount.session, root, reply)
            assert reply.limited_uids == [5]
    work.assert_flat()


class Reserved(World):
    """A quota over the directories a and b, and a file in a/moved with a reservation."""

    def __init__(self):
        super().__init__()
        self.leases = LeaseTable(lease_s=6, recall_limit_s=20)
        self.leases.open_session(1, 0.0)
        self.ledger = ReservationTable(self.leases)
        self.top = self.make(ROOT_INODE, b"top", 0o40755).inode
        self.a, self.b = (self.make(self.top, name, 0o40755).inode for name in (b"a", b"b"))
        self.reserve(self.make(self.a, b"moved", 0o40755).inode, b"file")
        self.take(Decision((ev.QuotaSet(self.top, 1 << 30, 0),)))

    def reserve(self, parent, name):
        inode = self.make(parent, name, 0o100644).inode
        self.leases.opened(1, inode)
        self.ledger.give(1, inode, 1000)

    def move(self, parent, name, new_parent):
        names = {"parent": parent, "name": name, "new_parent": new_parent, "new_name": name}
        return decide_rename(self.state, self.next(), flags=0, **names).events


def test_moving_a_directory_within_its_quotas_costs_nothing_for_open_files():
    work = Work()
    for count in sizes(5):
        world = Reserved()
        for number in range(count):
            world.reserve(world.top, b"%d" % number)
        events = world.move(world.a, b"moved", world.b)
        with work.counting(world.state.connection):
            amounts = world.ledger.growth(world.state).add_events(events).amounts()
        assert amounts[world.top].bytes == 0
    work.assert_flat()


def test_a_reservation_follows_a_move_within_a_quota_and_then_one_out_of_it():
    world = Reserved()
    events = (*world.move(world.a, b"moved", world.b), *world.move(world.top, b"b", ROOT_INODE))
    assert world.ledger.growth(world.state).add_events(events).amounts()[world.top].bytes == -1000


def test_a_quota_costs_nothing_for_the_reservations_in_others():
    count_work, report_work = Work(), Work()
    for count in sizes(5):
        world = Reserved()
        ledger, other = world.ledger, world.folder().inode
        world.leases.open_session(2, 0.0)
        world.take(Decision((ev.QuotaSet(other, 1 << 30, 0),)))
        for number in range(count):
            world.reserve(other, b"%d" % number)
        assert ledger.counted_space(world.state, other).bytes == (1 << 30) - count * 1000
        world.reserve(world.a, b"second")
        with count_work.counting(world.state.connection):
            assert ledger.counted_space(world.state, world.top).bytes == (1 << 30) - 2000
            assert ledger.holders(world.state, {world.top}) == {1}
        with report_work.counting():
            ledger.replace(2, {})
    count_work.assert_flat()
    report_work.assert_flat()


@pytest.mark.parametrize("seed", range(10))
def test_reservations_count_in_every_quota_that_their_files_enter(seed):
    world, random = Reserved(), Random(seed)
    state, ledger = world.state, world.ledger
    directories = [world.a, world.b, *(world.folder(b"d%d" % number).inode for number in range(3))]

    def check():
        promised = ledger.growth(state).add_promises(ledger.promised_inodes()).bytes
        for each in state.quotas.all:
            assert ledger.counted_space(state, each).bytes == unused(state, each).bytes - promised[each]

    def decide(parent, name, inode):
        target, new = random.choice(directories), b"n%d" % world.at.sequence
        subject = random.choice([target, user_subject(random.randrange(3))])
        return random.choice(
            [
                lambda: Decision(world.move(parent, name, target)),
                lambda: decide_link(state, world.next(), inode=inode, parent=target, name=new),
                lambda: decide_unlink(state, world.next(), parent=parent, name=name),
                lambda: decide_set_attr(state, world.next(), inode=inode, uid=random.randrange(3)),
                lambda: Decision((ev.QuotaSet(subject, 1 << 30, 0),)),
            ]
        )()

    for step in range(120):
        if step % 6 == 0:
            world.reserve(random.choice(directories), b"f%d" % step)
        names = [(at, *each) for at in (ROOT_INODE, *directories) for each in state.names.page(at, b"", 99)]
        with suppress(WormError):
            decision = decide(*random.choice(names))
            ledger.note_nameless(state, decision.events)
            check()
            steps = [partial(ledger.note_moves, state, decision.events), partial(world.take, decision)]
            for each in steps if seed % 2 else reversed(steps):
                each()
        check()


def test_a_file_without_a_name_weighs_again_when_its_session_is_dormant_no_more():
    world = Reserved()
    state, ledger = world.state, world.ledger
    inode = world.make(world.b, b"gone", 0o100644).inode
    world.leases.opened(1, inode)
    world.take(decide_set_attr(state, world.next(), inode=inode, size_bytes=77))
    decision = decide_unlink(state, world.next(), parent=world.b, name=b"gone")
    ledger.note_nameless(state, decision.events)
    world.take(decision)
    world.leases.dormant_sessions.add(1)
    assert ledger.counted_space(state, world.top).bytes == 1 << 30
    world.leases.dormant_sessions.clear()
    assert ledger.counted_space(state, world.top).bytes == (1 << 30) - 77


async def test_a_reservation_follows_a_move_that_the_master_makes_by_itself(tmp_path):
    async with serving(tmp_path) as served, served.mount() as mount:
        machine, ledger = served.machine, served.master.quotas.ledger
        request = filesystem_pb2.MakeNodeRequest(parent=ROOT_INODE, name=b"top", mode=0o40755)
        top = (await mount.command(m.METADATA_MAKE_NODE, request)).attributes.inode
        file = (await mount.create(b"f")).attributes.inode
        machine.change(lambda _: Decision((ev.QuotaSet(top, 5000, 0),)))
        ledger.give(mount.session, file, 1000)
        assert ledger.counted_space(machine.keeper.state, top).bytes == 5000
        move = ev.EntryRenamed(ROOT_INODE, b"f", top, b"f", file, 0, False)
        machine.change(lambda _: Decision((move,)))
        assert ledger.counted_space(machine.keeper.state, top).bytes == 4000


async def test_a_new_session_costs_nothing_for_those_of_other_identities(tmp_path):
    work = Work()
    async with serving(tmp_path) as served, served.mount(session=False) as mount:
        master, client = served.master, Principal("here", "wormfs://c/client/new")
        for count in sizes(7):
            while len(master.leases.sessions) < count:
                await mount.call(m.METADATA_OPEN_SESSION, metadata_pb2.OpenSessionRequest(label="old"))
            with work.counting():
                master.sessions._check_number(client)
    work.assert_flat()
