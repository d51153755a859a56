"""What the master accepts as patches, and the arithmetic of patches."""

from random import Random

import pytest

from tests.unit.core.content.test_writing import FileWorld
from tests.unit.core.memory_state import STRIPE_BYTES
from wormfs.core.content.compaction import MovedRanges, decide_compact, digest_of
from wormfs.core.content.writing import decide_commit_write
from wormfs.core.errors import InvalidError, NotSupportedError
from wormfs.core.events import FeaturesEnabled
from wormfs.core.features import Feature
from wormfs.core.layout.file_map import WrittenStripe
from wormfs.core.limits import RANGE_PATCHES_MAX
from wormfs.core.model.patches import overlay_index, pack, patches_over, unpack, visible, without
from wormfs.core.model.records import InlineRange, RangePatches
from wormfs.core.namespace.snapshots import decide_take
from wormfs.core.state import Decision
from wormfs.metadata.state.checks import check_namespace
from wormfs.metadata.state.schema import NEW_FORMAT_VERSION

NUMBER = 7
INDEX = overlay_index(0, NUMBER)
GOOD = RangePatches(1, pack([(10, 100, NUMBER, 0)]))


def commit(world: FileWorld, *patches: RangePatches, index: int = INDEX, replaces: bool = False) -> None:
    overlay = WrittenStripe(index, world.allocate()[0], 100, 100)
    world.take(
        decide_commit_write(
            world.state,
            world.next(),
            session_id=world.session,
            inode=world.inode,
            stripes=[overlay],
            patches=patches,
            size_bytes=4 * STRIPE_BYTES,
            replaces_ranges=replaces,
        )
    )


def sources(packed: bytes) -> dict[int, tuple[int, int]]:
    """Where each patched byte comes from."""
    return {
        start + n: (number, at + n) for start, length, number, at in unpack(packed) for n in range(length)
    }


def test_the_newest_patch_counts() -> None:
    random = Random(1)
    for _ in range(500):
        packed = pack([(random.randrange(40), random.randint(1, 12), n, n * 3) for n in range(8)])
        start, end = sorted(random.sample(range(50), 2))
        inside = {at: source for at, source in sources(packed).items() if start <= at < end}
        seen = visible(packed, start, end)
        assert sources(pack(seen)) == inside
        assert sum(each.length_bytes for each in seen) == len(inside)
        assert sources(without(packed, start, end)).items() == sources(packed).items() - inside.items()


@pytest.mark.parametrize(
    "patches",
    [
        [],
        [GOOD, GOOD],
        [GOOD._replace(index=256)],
        [GOOD._replace(index=4)],
        [GOOD._replace(packed=b"")],
        [GOOD._replace(packed=GOOD.packed[1:])],
        [RangePatches(1, pack([(0, 0, NUMBER, 0)]))],
        [RangePatches(1, pack([(0, 100, NUMBER, 1)]))],
        [RangePatches(1, pack([(0, 100, NUMBER + 1, 0)]))],
        [RangePatches(1, pack([(STRIPE_BYTES - 99, 100, NUMBER, 0)]))],
    ],
)
def test_impossible_patches_are_refused(patches: list[RangePatches]) -> None:
    with pytest.raises(InvalidError):
        commit(FileWorld(), *patches)


def test_an_overlay_replaces_nothing_and_patches_are_limited() -> None:
    world = FileWorld()
    with pytest.raises(InvalidError):
        commit(world, GOOD, index=NUMBER)
    with pytest.raises(NotSupportedError):
        commit(world, RangePatches(1, GOOD.packed * (RANGE_PATCHES_MAX + 1)))
    commit(world, GOOD)
    with pytest.raises(NotSupportedError):
        commit(world, GOOD)


def patch_in(number: int, index: int = 1) -> RangePatches:
    return RangePatches(index, pack([(5000, 50, number, 0)]))


def layered() -> FileWorld:
    """Range 1 has a stripe (id 1), patches in two overlays (2, 3) and inline data. Range 0 needs 3."""
    world = FileWorld()
    world.apply(FeaturesEnabled((Feature.DENSE_OVERLAYS,)))
    world.write([WrittenStripe(1, world.allocate()[0], 9000, 9000)], size=2 * STRIPE_BYTES)
    commit(world, patch_in(2), index=overlay_index(0, 2))
    commit(world, patch_in(3, 0), patch_in(3), index=overlay_index(0, 3))
    world.write(inline=[InlineRange(STRIPE_BYTES + 20_000, b"inline")])
    return world


def moved(world: FileWorld, patches: RangePatches) -> MovedRanges:
    digest = digest_of(world.state, world.row(world.inode), [patches.index])
    return MovedRanges(world.inode, digest, (patches,))


def compaction(world: FileWorld, ranges: MovedRanges) -> Decision:
    stripe = WrittenStripe(INDEX, world.allocate()[0], 100, 100)
    return decide_compact(world.state, holder=world.session, share=0, stripe=stripe, files=[ranges])


@pytest.mark.parametrize("by_compactor", [False, True])
def test_a_dense_overlay_replaces_all_layers_of_its_ranges(by_compactor: bool) -> None:
    world = layered()
    before = world.row(world.inode)
    if by_compactor:
        world.take(compaction(world, moved(world, GOOD)))
    else:
        commit(world, GOOD, replaces=True)
    assert world.state.content.patches(world.inode, 0, 9) == dict([patch_in(3, 0), GOOD])
    assert (world.stripes(), world.inline_ranges(), world.garbage()) == ([], [], [1, 2])
    after = world.row(world.inode)
    assert (after.allocated_bytes, after.change == before.change) == (150, by_compactor)


def test_replacing_ranges_needs_the_feature_and_patches() -> None:
    with pytest.raises(NotSupportedError):
        commit(FileWorld(), GOOD, replaces=True)
    with pytest.raises(InvalidError):
        commit(layered(), index=1, replaces=True)


def test_a_full_page_takes_a_dense_overlay_that_frees_another(monkeypatch: pytest.MonkeyPatch) -> None:
    world = layered()
    monkeypatch.setattr("wormfs.core.layout.overlays.PAGE_OVERLAYS_MAX", 2)
    monkeypatch.setattr("wormfs.core.layout.overlays.RANGE_PATCHES_MAX", 2)
    with pytest.raises(NotSupportedError):
        commit(world, GOOD._replace(index=0), replaces=True)
    commit(world, GOOD, replaces=True)


def test_older_programs_can_use_the_state_until_the_first_overlay() -> None:
    world = FileWorld()
    query = "SELECT max(version) FROM migrations"
    assert world.state.connection.execute(query).fetchone() == (NEW_FORMAT_VERSION - 1,)
    commit(world, GOOD)
    assert world.state.connection.execute(query).fetchone() == (NEW_FORMAT_VERSION,)


CHANGES = {
    "truncate": lambda world: world.truncate(STRIPE_BYTES + 20_003),
    "inline": lambda world: world.write(inline=[InlineRange(STRIPE_BYTES + 20_000, b"INLINE")]),
    "patch": lambda world: commit(world, patch_in(8), index=overlay_index(0, 8)),
    "stripe": lambda world: world.write([WrittenStripe(1, world.allocate()[0], 9000, 9000)]),
    "snapshot": lambda world: (
        world.take(decide_take(world.state, "s")),
        world.write(inline=[InlineRange(0, b"elsewhere")]),
    ),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_fold_of_old_bytes_is_refused(change: str) -> None:
    world = layered()
    read = moved(world, GOOD)
    CHANGES[change](world)
    assert compaction(world, read).events == ()


def test_a_fold_of_patches_keeps_the_other_layers_while_other_ranges_change() -> None:
    world = layered()
    read, before = moved(world, GOOD)._replace(keeps_stripes=True), world.stripes()
    world.write(inline=[InlineRange(0, b"elsewhere")])
    world.take(compaction(world, read))
    assert world.state.content.patches(world.inode, 1, 2) == dict([GOOD])
    assert (world.stripes(), len(world.inline_ranges()), world.garbage()) == (before, 2, [2])


@pytest.mark.parametrize(
    ("table", "text"), [("stripes", "a patch over stripe 1"), ("patches", "no patch names")]
)
def test_fsck_finds_patches_and_overlays_without_each_other(table: str, text: str) -> None:
    world = FileWorld()
    commit(world, GOOD)
    world.state.connection.execute(f"DELETE FROM {table}")
    assert any(text in problem for problem in check_namespace(world.state))


def test_a_range_gets_no_patch_that_a_newer_one_hides():
    old, cover, part = (0, 100, 1, 0), (0, 50, 2, 0), (15, 50, 3, 0)
    found = patches_over(pack([old, cover, part]), [10, 20, 60, 200], [20, 30, 70, 210])
    assert found == [pack([cover, part]), pack([part]), pack([old, part]), b""]
