"""The rule for moving live bytes, and what it means for one page of a file's map (docs/use/space.md).

A move is made only if it frees at least what it writes, and if it removes waste or joins pieces in proportion
to what it writes. Waste and pieces come only from writes, and a move adds none. So the work over a file's
life is at most a constant times the bytes written.

Inline data weighs more than its length, because the metadata is the dearer place. The only other reason for a
move is that a share must not read the pack in which its bytes lie.

Lengths leave out parity, so that a cluster with too few disks for its policy sees no gain in writing a narrow
stripe again.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from wormfs.core.layout.holes import holes_between, is_dense
from wormfs.core.layout.segments import resolve_range
from wormfs.core.limits import MOUNT_PACKED_MAX_BYTES, RANGE_PATCHES_MAX
from wormfs.core.model.patches import PACK_NUMBER, is_pack, overlay_number, overlays_in, unpack
from wormfs.core.model.records import Span, Stripe

WASTE_SHARE = 4
"""Bytes move when the waste among them reaches their length divided by this."""
PIECE_SHARE = 8
"""A piece that fills its range divided by this is read as cheaply as a longer one."""
CHUNK_HEADER_BYTES = 4096
INLINE_WEIGHT = 2
"""A byte of inline data counts as so many of a stripe: each copy of the metadata has it twice."""
PRESSED_INLINE_WEIGHT = 8
"""The same if it cannot wait for more: the write buffer is under pressure, or nothing will join it."""
MOVED_PIECES_MAX = 8192
"""One event moves so many pieces. It must fit into a log entry; all requests wait for it."""


class Gain(NamedTuple):
    """What a move would do, in bytes."""

    freed_bytes: int = 0
    written_bytes: int = 0
    joined_bytes: int = 0  # in short pieces, or not yet in the form that the file's settings ask for
    forced_bytes: int = 0  # that must leave their pack

    @property
    def is_worth(self) -> bool:
        """The rule."""
        waste_bytes = self.freed_bytes - self.written_bytes
        gains = (
            waste_bytes >= 0 and max(WASTE_SHARE * waste_bytes, 2 * self.joined_bytes) > self.written_bytes
        )
        return gains or self.forced_bytes > 0

    def pays_for_stripe(self, k: int) -> bool:
        """The rule, for moves that need one new stripe, overlay or pack with k data chunks."""
        return self._replace(written_bytes=self.written_bytes + headers_bytes(k)).is_worth


def headers_bytes(k: int) -> int:
    """What a stripe takes beside its content."""
    return k * CHUNK_HEADER_BYTES


def may_repack(inline_bytes: int, length_bytes: int, k: int, *, frees_rest: bool) -> bool:
    """Whether a small file's inline data pays for writing all of the file. `frees_rest`: nothing shares it.

    The inline data weighs no more than it would with the headers of an overlay of its own.
    """
    weight_bytes = min(PRESSED_INLINE_WEIGHT * inline_bytes, INLINE_WEIGHT * inline_bytes + headers_bytes(k))
    return Gain(weight_bytes + frees_rest * (length_bytes - inline_bytes), length_bytes).is_worth


def inline_gain(inline_bytes: int, length_bytes: int, *, can_wait: bool) -> Gain:
    """The gain of moving `length_bytes`, of which some are inline data."""
    weight = INLINE_WEIGHT if can_wait else PRESSED_INLINE_WEIGHT
    return Gain(length_bytes + (weight - 1) * inline_bytes, length_bytes)


def total(gains: Iterable[Gain]) -> Gain:
    """The gain of several moves."""
    return Gain(*map(sum, zip(*gains, strict=True)))


class Layers(NamedTuple):
    """What is stored of one range of a file."""

    range_index: int
    stripe: Stripe | None
    patches: bytes
    overlays: tuple[Stripe, ...]  # those that the patches name
    inline: tuple[Span, ...]  # offsets in the range
    in_snapshot: int = 0  # the file's number in the newest snapshot, if that would keep these layers


class Page(NamedTuple):
    """The ranges on a page of a file's map that have patches or waste, and what decides about their moves."""

    ranges: Sequence[Layers]
    size_bytes: int  # of a range
    k: int
    shared: frozenset[int] = frozenset()  # ids of the stripes and overlays that others keep, too
    compresses: bool = False
    dedups: bool = False
    takes_overlays: bool = True  # the cluster has the feature `dense-overlays`

    @property
    def headers_bytes(self) -> int:
        """What a stripe takes beside its content."""
        return headers_bytes(self.k)

    def is_small(self, length_bytes: int) -> bool:
        """Whether so few bytes should share their chunks with others."""
        most_bytes = min(2 * WASTE_SHARE * self.headers_bytes, MOUNT_PACKED_MAX_BYTES, self.size_bytes // 2)
        return self.takes_overlays and not self.dedups and length_bytes <= most_bytes


class MoveTarget(Enum):
    """Where a move puts its bytes."""

    STRIPE = auto()
    OVERLAY = auto()
    PACK = auto()


class RangeContent(NamedTuple):
    """The live bytes of a range, or only those of its patches."""

    layers: Layers
    spans: Sequence[Span]  # in the range; sorted
    needs_stripe: bool
    gain: Gain  # without the overlays that it may free, and without the headers that it needs
    used_bytes: Mapping[int, int]  # by the number of each overlay that it names, except the pack

    @property
    def length_bytes(self) -> int:
        """What it takes of a new stripe or overlay."""
        return self.spans[-1].end_bytes if self.needs_stripe else length_of(self.spans)


class RangeMove(NamedTuple):
    """Ranges of one page whose bytes go into one new stripe, overlay or pack."""

    target: MoveTarget
    contents: Sequence[RangeContent]
    keeps_stripes: bool = False  # only patches move
    gain: Gain = Gain()  # of a move into a pack, without the pack's headers

    @property
    def length_bytes(self) -> int:
        """What it takes of the new stripe, overlay or pack."""
        return sum([each.length_bytes for each in self.contents])


def length_of(spans: Iterable[Span]) -> int:
    """The bytes in all of these spans."""
    return sum([span.length_bytes for span in spans])


def _stored_bytes(stripe: Stripe) -> int:
    return stripe.compressed_bytes or stripe.length_bytes


def _between(gaps: Iterable[Span], end_bytes: int) -> list[Span]:
    spans, start = [], 0
    for gap in (*gaps, Span(end_bytes, 0)):
        if start < gap.offset_bytes:
            spans.append(Span(start, gap.offset_bytes - start))
        start = gap.end_bytes
    return spans


class _Inline(NamedTuple):
    start_bytes: int
    end_bytes: int


def _visible(layers: Layers, size_bytes: int) -> tuple[list[Span], list[Span], Counter[Stripe | None]]:
    """The spans with data: exactly, and in whole blocks. And how much of it each stripe has; None: inline."""
    overlays = {overlay_number(each.index): each for each in layers.overlays}
    inline = [_Inline(span.offset_bytes, span.end_bytes) for span in layers.inline]
    exact: list[Span] = []
    sources = Counter[Stripe | None]()
    for offset, length, source, _ in resolve_range(
        layers.stripe, layers.patches, overlays.get, inline, 0, size_bytes
    ):
        if source is not None:
            sources[source if isinstance(source, Stripe) else None] += length
            start = exact.pop().offset_bytes if exact and exact[-1].end_bytes == offset else offset
            exact.append(Span(start, offset + length - start))
    end = exact[-1].end_bytes
    holes = holes_between([(span.offset_bytes, span.end_bytes) for span in exact], end)
    return exact, _between(holes, end), sources


def _compressed_away_bytes(stripe: Stripe, live_bytes: int) -> int:
    """An estimate of what compression saves on some bytes of a stripe. Its holes may never have had data."""
    if stripe.holes:
        return max(0, live_bytes - _stored_bytes(stripe))
    return live_bytes - live_bytes * _stored_bytes(stripe) // stripe.length_bytes


def content_of(page: Page, layers: Layers, *, keeps_stripe: bool = False) -> RangeContent:
    """What a move of a range with data would take. `keeps_stripe`: of its patches alone."""
    moved = layers._replace(stripe=None, inline=()) if keeps_stripe else layers
    exact, blocks, sources = _visible(moved, page.size_bytes)
    spans, end = exact if keeps_stripe else blocks, exact[-1].end_bytes
    fills = is_dense(length_of(spans), end) and not page.is_small(end)
    needs_stripe = not keeps_stripe and (
        fills or not page.takes_overlays or len(spans) > RANGE_PATCHES_MAX // 2
    )
    written = end if needs_stripe else length_of(spans)
    if page.compresses:
        written -= sum([_compressed_away_bytes(each, count) for each, count in sources.items() if each])

    freed = 0 if layers.in_snapshot else length_of(moved.inline)
    if moved.stripe is not None and moved.stripe.stripe_id not in page.shared:
        freed += _stored_bytes(moved.stripe) + page.headers_bytes
    used = {}
    for overlay in layers.overlays:
        if (number := overlay_number(overlay.index)) != PACK_NUMBER:
            used[number] = sources[overlay]
        elif overlay.stripe_id not in page.shared:  # the pack is merged when it has lost enough
            named = sum([patch[1] for patch in unpack(layers.patches) if patch[2] == PACK_NUMBER])
            freed += named - _compressed_away_bytes(overlay, named)

    pieces = sorted([count for each, count in sources.items() if each])
    joined = sum([min(count, page.size_bytes // PIECE_SHARE) for count in pieces[:-1]])
    if not keeps_stripe and (page.compresses or (page.dedups and needs_stripe)):
        # An overlay that only its writer has ever had is neither compressed, nor known to dedup.
        joined = max(joined, sum([sources[each] for each in layers.overlays if not each.file]))
    return RangeContent(layers, spans, needs_stripe, Gain(freed, written, joined), used)


def contents_of(page: Page, hot: Collection[int], *, keeps_stripes: bool) -> Iterator[RangeContent]:
    """The contents that may move. A range with thousands of patches takes some milliseconds."""
    for layers in page.ranges:
        if layers.range_index in hot or (keeps_stripes and not (layers.patches and page.takes_overlays)):
            continue
        content = content_of(page, layers, keeps_stripe=keeps_stripes)
        if content.needs_stripe:
            if page.takes_overlays or is_dense(length_of(content.spans), content.length_bytes):
                yield content
        elif len(content.spans) <= RANGE_PATCHES_MAX // 2:  # the other half is for the file's writer
            yield content


def into_moves(
    page: Page, contents: Sequence[RangeContent], *, keeps_stripes: bool = False
) -> list[RangeMove]:
    """A stripe for each content that needs one. The others share overlays."""
    moves = [RangeMove(MoveTarget.STRIPE, [each]) for each in contents if each.needs_stripe]
    together: list[RangeContent] = []
    length_bytes = count = 0
    for each in contents:
        if not each.needs_stripe:
            length_bytes, count = length_bytes + each.length_bytes, count + len(each.spans)
            if not together or length_bytes > page.size_bytes or count > MOVED_PIECES_MAX:
                together, length_bytes, count = [], each.length_bytes, len(each.spans)
                moves.append(RangeMove(MoveTarget.OVERLAY, together, keeps_stripes))
            together.append(each)
    return moves


def users_of(page: Page) -> defaultdict[int, set[int]]:
    """The ranges that name each overlay, by its number."""
    users = defaultdict[int, set[int]](set)
    for layers in page.ranges:
        for overlay in layers.overlays:
            users[overlay_number(overlay.index)].add(layers.range_index)
    return users


def plan(page: Page, contents: Sequence[RangeContent], *, keeps_stripes: bool) -> list[RangeMove]:
    """Moves of some of these contents that are worth their cost together; none if there are no such.

    An overlay is freed only when all ranges that name it have moved. So three sets are tried: the ranges that
    gain by themselves, those that would gain with their part of each overlay, and all that are not shared.
    """
    users = users_of(page)
    weights: dict[int, int] = {}  # of the overlays that can be freed, by number
    for layers in page.ranges:
        for overlay in layers.overlays:
            number = overlay_number(overlay.index)
            if overlay.stripe_id not in page.shared and number != PACK_NUMBER:
                weights[number] = _stored_bytes(overlay) + page.headers_bytes
    used = Counter[int]()
    for each in contents:
        used.update({number: count + 1 for number, count in each.used_bytes.items()})
    cold = {each.layers.range_index for each in contents}
    weights = {number: weight for number, weight in weights.items() if users[number] <= cold}

    def gains(each: RangeContent, *, alone: bool) -> bool:
        part_bytes = sum(
            weights[number] * (count + 1) // used[number]
            for number, count in each.used_bytes.items()
            if number in weights and not (alone and len(users[number]) > 1)
        )
        return total([each.gain, Gain(part_bytes, each.needs_stripe * page.headers_bytes)]).is_worth

    def is_own(stripe: Stripe | None) -> bool:
        return keeps_stripes or stripe is None or stripe.stripe_id not in page.shared

    for chosen in (
        [each for each in contents if gains(each, alone=True)],
        [each for each in contents if gains(each, alone=False)],
        [each for each in contents if is_own(each.layers.stripe)],
    ):
        indexes = {each.layers.range_index for each in chosen}
        freed_bytes = sum([weight for number, weight in weights.items() if users[number] <= indexes])
        gain = total([Gain(freed_bytes), *(each.gain for each in chosen)])
        moves = into_moves(page, chosen, keeps_stripes=keeps_stripes)
        is_small = len(moves) == 1 and page.is_small(moves[0].length_bytes)
        is_worth = total([gain, Gain(0, len(moves) * page.headers_bytes)]).is_worth
        if is_small and moves[0].target is MoveTarget.OVERLAY and users[PACK_NUMBER] <= indexes:
            # It may wait for other files to share the headers with, if that holds up no other range.
            if is_worth or (gain.is_worth and len(chosen) == len(contents)):
                return [moves[0]._replace(target=MoveTarget.PACK, gain=gain)]
        elif is_worth:
            return moves
    return []


def replaced_by(page: Page, users: Mapping[int, set[int]], move: RangeMove, policy: int) -> Stripe | None:
    """The widest and longest stripe of this policy that a move drops, if it drops no less than it writes.

    Inline data frees nothing on the disks, and a pack frees nothing until it is merged. The other moves of
    the page do not count: they may never be made. `users`: from `users_of`.
    """
    moved = {each.layers.range_index for each in move.contents}
    overlays = {overlay for each in move.contents for overlay in each.layers.overlays}
    named = [each for each in overlays if moved.issuperset(users.get(overlay_number(each.index), ()))]
    named += [each.layers.stripe for each in move.contents if each.layers.stripe and not move.keeps_stripes]
    dropped = {each for each in named if each.stripe_id not in page.shared and not is_pack(each.index)}
    if sum(map(_stored_bytes, dropped)) < sum([each.gain.written_bytes for each in move.contents]):
        return None
    alike = [each for each in dropped if each.policy == policy]
    return max(alike, key=lambda each: (each.k, each.length_bytes, each.stripe_id), default=None)


def needs_a_look(stripe: Stripe | None, patches: bytes) -> bool:
    """Whether a range has more than a stripe of live bytes."""
    return bool(patches) or (stripe is not None and stripe.held_bytes < stripe.length_bytes)


def named_overlays(patches: bytes, overlays: Mapping[int, Stripe]) -> tuple[Stripe, ...]:
    """The overlays that some patches name. `overlays`: those of the page, by number."""
    return tuple([overlays[number] for number in sorted(overlays_in(patches))])
