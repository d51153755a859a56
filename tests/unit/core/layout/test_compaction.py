"""The rule of compaction on a model of one page: bounded space, bounded work, and an end."""

from copy import deepcopy
from random import Random

import pytest

from tests.support.run.sampling import rounds
from wormfs.core.layout.compaction import (
    WASTE_SHARE,
    Layers,
    MoveTarget,
    Page,
    RangeMove,
    contents_of,
    into_moves,
    named_overlays,
    needs_a_look,
    plan,
    replaced_by,
    users_of,
)
from wormfs.core.layout.holes import holes_between, punch_stripe
from wormfs.core.layout.segments import resolve_range
from wormfs.core.model.patches import overlay_index, overlays_in, pack, without
from wormfs.core.model.records import Stripe

BLOCK = 4096
SIZE = 256 * BLOCK
HEADERS = 2 * 4096


class Model:
    """A page without bytes. Moves into a pack are taken as moves into an overlay, if that is worth it."""

    def __init__(self, **settings: bool) -> None:
        self.stripes: dict[int, Stripe] = {}
        self.patches: dict[int, bytes] = {}
        self.overlays: dict[int, Stripe] = {}
        self.shared: frozenset[int] = frozenset()
        self.settings = settings
        self.last_id = self.written_bytes = 0

    def _new(self, index: int, length: int) -> Stripe:
        self.last_id += 1
        self.written_bytes += length + HEADERS
        return Stripe(index, self.last_id, 1, 2, 1, length // 2, length, length, (1, 2, 3))

    def write_stripe(self, index: int, length: int = SIZE) -> None:
        self.stripes[index], self.patches[index] = self._new(index, length), b""

    def patch(self, *writes: tuple[int, int, int], file: int = 0) -> None:
        """Each write is an index, a start and a length."""
        overlay, at = self._new(overlay_index(0, self.last_id + 1), sum(each[2] for each in writes)), 0
        self.overlays[overlay.stripe_id] = overlay._replace(file=file)
        for index, start, length in writes:
            self.patches[index] = self.patches.get(index, b"") + pack([(start, length, self.last_id, at)])
            at += length

    def punch(self, index: int, start: int, end: int) -> None:
        self.patches[index] = without(self.patches.get(index, b""), start, end)
        if (stripe := self.stripes.pop(index, None)) and (left := punch_stripe(stripe, start, end)):
            self.stripes[index] = left

    def stored(self) -> list[Stripe]:
        return [*self.stripes.values(), *named_overlays(b"".join(self.patches.values()), self.overlays)]

    @property
    def stored_bytes(self) -> int:
        return sum(each.length_bytes + HEADERS for each in self.stored() if each.stripe_id not in self.shared)

    def live(self) -> set[tuple[int, int]]:
        return {
            (index, block)
            for index, packed in self.patches.items()
            for at, length, source, _ in resolve_range(
                self.stripes.get(index), packed, self.overlays.get, (), 0, SIZE
            )
            if source
            for block in range(at // BLOCK, (at + length) // BLOCK)
        }

    def page(self) -> Page:
        ranges = [
            Layers(index, self.stripes.get(index), packed, named_overlays(packed, self.overlays), ())
            for index, packed in sorted(self.patches.items())
            if needs_a_look(self.stripes.get(index), packed)
        ]
        return Page(ranges, SIZE, 2, self.shared, **self.settings)

    def plan(self, hot: frozenset[int] = frozenset()) -> list[RangeMove]:
        page = self.page()
        for keeps in (False, True):
            if moves := plan(page, list(contents_of(page, hot, keeps_stripes=keeps)), keeps_stripes=keeps):
                is_alone = moves[0].target is MoveTarget.PACK
                gain = moves[0].gain._replace(written_bytes=moves[0].gain.written_bytes + HEADERS)
                return [] if is_alone and not gain.is_worth else moves
        return []

    def compact(self) -> int:
        """Returns the bytes that it has written."""
        began_bytes, live = self.written_bytes, self.live()
        for _ in range(20):
            page, moves, before_bytes = self.page(), self.plan(), self.stored_bytes
            for move in moves:
                # Such a move may use the reserve, and be the only one that is made.
                if replaced_by(page, users_of(page), move, 0):
                    alone = deepcopy(self)
                    alone._carry_out(move)
                    assert alone.stored_bytes <= self.stored_bytes
            for move in moves:
                self._carry_out(move)
            assert self.stored_bytes <= before_bytes
            if not moves:
                assert self.live() == live
                return self.written_bytes - began_bytes
        raise AssertionError("compaction does not end")

    def _carry_out(self, move: RangeMove) -> None:
        for each in move.contents:
            self.patches[each.layers.range_index] = b""
            if not move.keeps_stripes:
                self.stripes.pop(each.layers.range_index, None)
        if move.target is MoveTarget.STRIPE:
            index, spans = move.contents[0].layers.range_index, move.contents[0].spans
            self.write_stripe(index, move.length_bytes)
            holes = holes_between([(each.offset_bytes, each.end_bytes) for each in spans], move.length_bytes)
            self.stripes[index] = self.stripes[index]._replace(holes=holes)
        else:
            self.patch(*[(c.layers.range_index, *span) for c in move.contents for span in c.spans], file=1)


@pytest.mark.parametrize("seed", sorted({96, 257, *range(rounds(20, 1000))}))
def test_space_follows_the_live_data_and_work_the_written_bytes(seed: int) -> None:
    random, model, moved_bytes = Random(seed), Model(compresses=seed % 4 == 3), 0
    count, longest = random.choice([1, 3, 12]), random.choice([1, 16, 256])

    def place() -> tuple[int, int, int]:
        blocks = random.randint(1, longest)
        return random.randrange(count), random.randint(0, 256 - blocks) * BLOCK, blocks * BLOCK

    for _ in range(15):
        for _ in range(random.choice([1, 10])):
            index, start, length = place()
            match random.randrange(6):
                case 0:
                    model.write_stripe(index)
                case 1:
                    model.punch(index, start, min(SIZE, start + random.choice([1, 64]) * length))
                case _:
                    model.patch(*[place() for _ in range(random.randint(1, 256 // longest))])
        moved_bytes += model.compact()
        live = model.live()
        least_bytes = len(live) * BLOCK + len({index for index, _ in live}) * HEADERS
        assert model.stored_bytes <= (1 + 1 / WASTE_SHARE) * 16 / 15 * least_bytes
    assert moved_bytes <= (WASTE_SHARE + 2) * (model.written_bytes - moved_bytes)


def test_a_tail_that_grows_between_rounds_is_rewritten_when_it_has_doubled() -> None:
    model, moved_bytes = Model(), 0
    for start in range(0, SIZE, 8 * BLOCK):
        model.patch((0, start, 8 * BLOCK))
        moved_bytes += model.compact()
    assert SIZE < moved_bytes < 3 * SIZE


def test_only_cold_ranges_of_many_pieces_become_stripes() -> None:
    model = Model()
    for index in range(3):
        for start in range(0, SIZE, SIZE // 16):
            model.patch((index, start, SIZE // 16))
    moves = model.plan(hot=frozenset([2]))
    assert [(move.target, move.contents[0].layers.range_index) for move in moves] == [
        (MoveTarget.STRIPE, 0),
        (MoveTarget.STRIPE, 1),
    ]


def test_a_few_patches_do_not_pay_for_their_stripes() -> None:
    model = Model()
    for index in range(8):
        model.write_stripe(index)
    model.patch(*[(index, 0, 10 * BLOCK) for index in range(8)])
    assert model.plan() == []


def test_overwritten_patches_move_without_the_shared_stripe_under_them() -> None:
    model = Model()
    model.write_stripe(0)
    model.shared = frozenset([1])
    for _ in range(4):
        model.patch((0, 0, 32 * BLOCK))
    assert model.compact() == 32 * BLOCK + HEADERS
    assert (model.stripes[0].stripe_id, len(overlays_in(model.patches[0]))) == (1, 1)


@pytest.mark.parametrize(("takes_overlays", "forms"), [(True, [MoveTarget.OVERLAY]), (False, [])])
def test_holes_are_never_stored(takes_overlays: bool, forms: list[MoveTarget]) -> None:
    model = Model(takes_overlays=takes_overlays)
    for index in range(4):
        model.write_stripe(index)
        model.punch(index, 0, 3 * SIZE // 4)
    assert [move.target for move in model.plan()] == forms


@pytest.mark.parametrize("setting", ["compresses", "dedups"])
def test_an_overlay_becomes_a_stripe_if_the_settings_need_one(setting: str) -> None:
    for is_on in (False, True):
        model = Model(**{setting: is_on})
        model.patch((0, 0, SIZE // 2))
        assert [move.target for move in model.plan()] == [MoveTarget.STRIPE] * is_on


@pytest.mark.parametrize(("compresses", "frees"), [(False, False), (True, True)])
def test_a_move_frees_only_what_compression_has_left(compresses: bool, frees: bool) -> None:
    model = Model(compresses=compresses)
    model.write_stripe(0)
    model.stripes[0] = model.stripes[0]._replace(compressed_bytes=SIZE // 16)
    model.patch((0, 0, BLOCK))
    page = model.page()
    (move,) = into_moves(page, list(contents_of(page, (), keeps_stripes=False)))
    assert (replaced_by(page, users_of(page), move, 0) is not None) == frees


def test_a_move_does_not_free_an_overlay_that_another_range_names() -> None:
    model = Model()
    for index in range(2):
        model.write_stripe(index)
    model.shared = frozenset([1, 2])
    model.patch((0, 0, SIZE // 2), (1, 0, SIZE // 2))
    model.patch((0, 0, BLOCK))
    page = model.page()
    first, second = contents_of(page, (), keeps_stripes=True)
    (alone,) = into_moves(page, [first], keeps_stripes=True)
    (both,) = into_moves(page, [first, second], keeps_stripes=True)
    assert (replaced_by(page, users_of(page), alone, 0), replaced_by(page, users_of(page), both, 0)) == (
        None,
        model.overlays[3],
    )


def test_overlays_that_span_ranges_can_be_merged_without_free_space() -> None:
    """No move frees an overlay by itself, but each frees a stripe as long as the one that it writes."""
    model = Model()
    for index in range(2):
        model.write_stripe(index)
    for _ in range(20):
        model.patch((0, 0, SIZE // 2), (1, 0, SIZE // 2))
    page = model.page()
    replaced = [replaced_by(page, users_of(page), move, 0) for move in model.plan()]
    assert replaced == [model.stripes[0], model.stripes[1]]
