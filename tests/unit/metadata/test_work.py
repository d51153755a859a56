"""A request costs nothing for the rows, snapshots, shares and keys that it does not concern."""

import pytest

from tests.support.work import Work, sizes
from tests.unit.core.layout.test_owners import SharingWorld
from tests.unit.core.memory_state import STRIPE_BYTES
from wormfs.core import events as ev
from wormfs.core.apply import apply
from wormfs.core.auth.rights import AccessTable, ApiKey
from wormfs.core.auth.s3_keys import S3Credential, find_s3_key
from wormfs.core.content.cloning import decide_clone, decide_clone_more, next_index
from wormfs.core.content.copying import decide_copy
from wormfs.core.content.writing import decide_punch
from wormfs.core.layout.file_map import WrittenStripe
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT as PAGE
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import InlineRange
from wormfs.core.model.snapshot_inodes import BY_TIME, Shown, number_in, parts_of
from wormfs.core.namespace.changes import decide_link, decide_set_attr, decide_unlink
from wormfs.core.namespace.snapshots import decide_take
from wormfs.core.shares.membership import decide_make_share, share_named
from wormfs.core.shares.share_access import share_to_mount
from wormfs.master.snapshots.comparing import changes_in
from wormfs.metadata.operations.replies import map_reply

BEHIND = 3 * PAGE


class World(SharingWorld):
    def take(self, decision):
        """Without the check of the whole state after each change."""
        self.at = self.next()
        self.state.begin()
        for event in decision.events:
            apply(self.state, event, self.at)
        return decision

    def fill_in(self, indexes):
        for index in indexes:
            (stripe_id,) = self.allocate()
            stripe = WrittenStripe(index, stripe_id, STRIPE_BYTES, STRIPE_BYTES)
            self.write([stripe], size=(index + 1) * STRIPE_BYTES)
            self.write(inline=[InlineRange(index * STRIPE_BYTES, b"x")], size=(index + 1) * STRIPE_BYTES)

    def resize(self, stripes):
        self.take(
            decide_set_attr(self.state, self.next(), inode=self.inode, size_bytes=stripes * STRIPE_BYTES)
        )

    def snapshot(self):
        number = self.state.snapshots.last_number + 1
        self.take(decide_take(self.state, f"s{number}"))
        return self.state.inodes.get(number_in(number, self.inode))


def copy(world, source):
    places = {"inode": world.inode, "offset_bytes": STRIPE_BYTES, "source_offset_bytes": 0}
    return decide_copy(world.state, world.next(), source=source.inode, length_bytes=STRIPE_BYTES, **places)


def punch(world, _):
    hole = {"offset_bytes": 0, "length_bytes": STRIPE_BYTES, "size_bytes": 0}
    return decide_punch(world.state, world.next(), inode=world.inode, **hole).change.freed


REQUESTS = {
    "punch": punch,
    "copy": copy,
    "map": lambda world, old: len(map_reply(world.state, old, 0, PAGE).stripes) == 2,
    "clone": lambda world, old: next_index(world.state, old, 0) == PAGE,
    "diff": lambda world, old: changes_in(world.state, old, world.snapshot(), 0) == ([], PAGE * STRIPE_BYTES),
}


@pytest.mark.parametrize("has_replaced", [False, True])
@pytest.mark.parametrize("name", REQUESTS)
def test_a_range_costs_nothing_for_what_was_written_behind_it_since_a_snapshot(name, has_replaced):
    work = Work()
    for count in sizes(20):
        world, behind = World(), range(BEHIND, BEHIND + count)
        world.fill_in([0, 1, PAGE, *(behind if has_replaced else ())])
        world.resize(behind.stop)
        old = world.snapshot()
        world.fill_in(behind)
        with work.counting(world.state.connection):
            assert REQUESTS[name](world, old)
    work.assert_flat()


def test_a_diff_costs_nothing_for_a_hole_that_was_filled_behind_its_page():
    work = Work()
    for count in sizes(20):
        world = World()
        world.resize(BEHIND + count)
        old = world.snapshot()
        world.fill_in([0, *range(BEHIND, BEHIND + count)])
        new = world.snapshot()
        with work.counting(world.state.connection):
            assert len(changes_in(world.state, old, new, 0)[0]) == 1
    work.assert_flat()


def test_a_clone_and_a_diff_cost_what_a_file_holds_and_not_its_length():
    cloning, comparing = Work(), Work()
    for hole in (100 * PAGE, 100_000 * PAGE):
        world, held = World(), [0, hole, 2 * hole]
        state = world.state
        world.fill_in(held)
        world.resize(3 * hole)
        old = world.snapshot()
        world.fill_in([hole])
        new, index, offset_bytes, changed = world.snapshot(), 0, 0, []
        with cloning.counting(state.connection):
            place = {"parent": ROOT_INODE, "name": b"copy", "replace": False}
            copy = state.inodes.next_number
            world.take(decide_clone(state, world.next(), source=old.inode, **place))
            while index := next_index(state, old, index):
                world.take(
                    decide_clone_more(state, world.next(), source=old.inode, inode=copy, first_index=index)
                )
        assert [each.index for each in state.content.stripes_from(copy, 0)] == held
        assert state.inodes.get(copy).size_bytes == old.size_bytes
        with comparing.counting(state.connection):
            while True:
                ranges, offset_bytes = changes_in(state, old, new, offset_bytes)
                changed += ranges
                if not offset_bytes:
                    break
        assert [each.start_bytes for each in changed] == [hole * STRIPE_BYTES]
    cloning.assert_flat()
    comparing.assert_flat()


def test_the_next_data_in_a_snapshot_is_found_at_any_distance():
    world, held = World(), [0, PAGE - 1, PAGE, 9 * PAGE, 9 * PAGE + 1, 73 * PAGE - 1, 1 << 24]
    world.fill_in(held[::2])
    for index in held[1::2]:
        world.write(inline=[InlineRange(index * STRIPE_BYTES + 7, b"x")], size=index * STRIPE_BYTES + 8)
    old = world.snapshot()
    world.fill_in([5, 20 * PAGE, 1 << 25])
    for index in {0, *held, *[each + 1 for each in held]}:
        wanted = min((each for each in held if each >= index), default=None)
        assert world.state.content.next_held_stripe(old, index) == wanted


def test_a_page_of_a_directory_in_a_snapshot_costs_nothing_for_newer_names_behind_it():
    work = Work()
    for count in sizes(20):
        world = World()
        for name in (b"a", b"b", b"c"):
            world.file(name)
        world.snapshot()
        for number in range(count):
            world.file(b"z%d" % number)
        with work.counting(world.state.connection):
            page = world.state.names.page(number_in(1, ROOT_INODE), b"", 2)
        assert [name for name, _ in page] == [b"a", b"b"]
    work.assert_flat()


@pytest.mark.parametrize("limit", [1, 2, 7, 1000])
def test_the_pages_of_a_directory_in_a_snapshot_are_full_among_names_of_other_times(limit):
    world, wanted = World(), []
    names = [b"n%03d" % number for number in range(300)]
    for step in (50, 3, 7, 1):
        for name in names[::step]:
            if world.state.names.get(ROOT_INODE, name) is None:
                world.file(name)
            else:
                world.take(decide_unlink(world.state, world.next(), parent=ROOT_INODE, name=name))
        wanted.append([name for name, _ in world.state.names.page(ROOT_INODE, b"", 1000)])
        world.snapshot()
    for number, listed in enumerate(wanted, 1):
        for at, after in enumerate([b"", *listed]):
            page = world.state.names.page(number_in(number, ROOT_INODE), after, limit)
            assert [name for name, _ in page] == listed[at : at + limit]
            if limit > len(listed):
                break


def rewrite_stripe(world):
    world.fill_in([0])


def replace_name(world):
    world.file(b"new")
    world.rename(ROOT_INODE, b"new", ROOT_INODE, b"name")


VERSIONED = {
    "map": (rewrite_stripe, lambda world, old: len(map_reply(world.state, old, 0, PAGE).stripes) == 1),
    "lookup": (replace_name, lambda world, old: world.state.names.get(top_beside(old), b"name")),
    "listing": (replace_name, lambda world, old: world.state.names.page(top_beside(old), b"", 10)),
}


def top_beside(shown):
    return Shown(ROOT_INODE, parts_of(shown.inode).slot).number


@pytest.mark.parametrize("age", [0, -2], ids=["oldest", "recent"])
@pytest.mark.parametrize("name", VERSIONED)
def test_a_snapshot_costs_nothing_for_the_versions_that_other_snapshots_have(name, age):
    work, (change, read) = Work(), VERSIONED[name]
    for count in sizes(10):
        world, shown = World(), []
        for _ in range(count):
            change(world)
            shown.append(world.snapshot())
        with work.counting(world.state.connection):
            assert read(world, shown[age])
    work.assert_flat()


def test_a_name_in_by_time_costs_nothing_for_other_snapshots():
    lookup, page = Work(), Work()
    for count in sizes(10):
        world = World()
        top = world.folder().inode
        world.take(decide_make_share(world.state, "share", world.row(top)))
        for _ in range(count):
            world.at = world.at._replace(time_ns=world.at.time_ns + 10**9)
            world.snapshot()
        names, by_time = world.state.names, Shown(top, 0, BY_TIME).number
        with page.counting(world.state.connection):
            _, (name, inode) = names.page(by_time, b"", 2)
        with lookup.counting(world.state.connection):
            assert names.get(by_time, name) == inode
    lookup.assert_flat()
    page.assert_flat()


def test_a_share_is_found_without_a_look_at_the_others():
    work = Work()
    for count in sizes(10):
        world = World()
        world.apply(*[ev.ShareMade(each, f"s{each}", ROOT_INODE) for each in range(1, count + 1)])
        with work.counting():
            assert share_named(world.state, f"s{count}").number == count
            assert share_to_mount(world.state, None, f"s{count}").number == count
            assert share_to_mount(world.state, {count: None}, "").number == count
    work.assert_flat()


def test_an_s3_key_is_found_without_a_look_at_the_others():
    work = Work()
    for count in sizes(10):
        keys = [ApiKey(f"a/{each}", S3Credential(f"KEY{each}", b"x").stored, 0, 1) for each in range(count)]
        table = AccessTable(api_keys={each.name: each for each in keys})
        assert find_s3_key(table, "KEY0") == keys[0]
        with work.counting():
            assert find_s3_key(table, f"KEY{count - 1}") == keys[-1]
            assert find_s3_key(table, "KEY") is None
    work.assert_flat()


def test_a_hard_link_writes_no_rows_for_the_other_directories_of_the_file():
    """Only their totals change, because the file's ctime does."""
    world, written = World(), []
    for number in range(20):
        parent = world.folder(b"%d" % number).inode
        world.take(decide_link(world.state, world.next(), inode=world.inode, parent=parent, name=b"link"))
        written.clear()
        world.state.connection.set_trace_callback(written.append)
        world.state.totals.settle()
    assert len([each for each in written if "INTO homes" in each]) == 1


def test_the_first_rows_of_a_snapshot_cost_nothing_for_those_behind_them():
    work = Work()
    for count in sizes(10):
        world = World()
        world.fill_in(range(count))
        old, content = world.snapshot(), world.state.content
        world.fill_in(range(0, count, 2))
        with work.counting(world.state.connection):
            assert [each.index for each in content.stripes_from(old.inode, 1, 2)] == [1, 2]
            assert content.stripe(old.inode, 1).index == content.next_held_stripe(old, 1) == 1
    work.assert_flat()
