"""What a client knows of one inode it has open or dirty: map, inline ranges, uncommitted bytes.

Invariants, kept by everyone who changes a state:
- `map_version` grows whenever stripes, patches or inline ranges change or are dropped: a recall waits for
  the reads that began under an older version.
- `version` grows with every local write, and with `map_version` unless pages were only added or evicted: a
  read that began under an older one is done again, since bytes may have moved from dirty to the map.
- `dirty` and `storing` are filled only while the write lease is held (inode_leases.py).
- a stripe index is in `storing` from the moment its bytes are frozen until they are committed; newer
  bytes of the same stripe are in `dirty`.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Self, TypeAlias, cast

import trio

from wormfs.client.content.deferred_flushes import Deferral
from wormfs.client.content.inode_gate import InodeGate
from wormfs.client.content.inode_leases import InodeLeases
from wormfs.client.content.kernel_pages import KernelAttributes, KernelPages
from wormfs.client.content.patch_map import NO_PATCHES, Patches, PatchPage
from wormfs.client.content.pieces import DirtyStripe, Piece, overlay, total_bytes
from wormfs.client.journal.files import KeptLease
from wormfs.client.master.pack_files import PackKind
from wormfs.core.errors import WormError
from wormfs.core.layout.segments import Segment, resolve_range
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, overlay_number, page_of, patches_over
from wormfs.core.model.records import InlineRange
from wormfs.core.model.stripes import StripeRange
from wormfs.core.times import written_at
from wormfs.rpc.v1 import metadata_pb2, types_pb2

RETRY_S = 1.0
"""The pause after dirty data could not be written back; it doubles with each failure."""
RETRY_MAX_S = 30.0
COUNTED_MAX = 64
"""At most this many dirty stripes count as allocated: some programs call stat(2) after each write."""
PAGES_MAX = 128
"""Pages of one file's map, besides those with dirty data. Full ones take 15 MiB, for 32,768 stripes."""
MapSegment: TypeAlias = Segment[types_pb2.Stripe | Piece]
_no_overlay = PatchPage().overlays.__getitem__


@dataclass(slots=True)
class StripeInFlight:
    """One frozen stripe, or its few dirty bytes, on the way to the disks and into the metadata."""

    dirty: DirtyStripe
    ended: trio.Event = field(default_factory=trio.Event)  # committed, or failed
    error: WormError | None = None
    behind: bool = False  # stored in the background: the next fsync or close reports an error
    deferral: Deferral | None = None  # its disks flush it together with other stripes

    def fail(self, error: WormError) -> None:
        """The bytes are not committed. They stay here until a flush takes them back."""
        self.error = error
        self.ended.set()


@dataclass(slots=True)
class Turn:
    """Decides when an inode's dirty bytes are next written back in the background."""

    busy: bool = False
    rest_until_s: float = 0.0
    error: WormError | None = None  # why the last attempt failed
    retry_s: float = 0.0  # time of the next attempt; valid while there is an error

    def ended(self, rest_until_s: float) -> None:
        """The bytes were written back."""
        self.error, self.rest_until_s = None, rest_until_s

    def is_due(self, now_s: float) -> bool:
        """Whether another try may begin."""
        return not self.busy and (self.error is None or now_s >= self.retry_s)

    def failed(self, error: WormError, now_s: float) -> None:
        """The bytes could not be written back. The pause before the next attempt gets longer each time."""
        pause_s = 2 * (self.retry_s - self.rest_until_s) if self.error is not None else RETRY_S
        self.error, self.rest_until_s, self.retry_s = error, now_s, now_s + min(pause_s, RETRY_MAX_S)


def _within(indexes: Collection[int], first: int, end: int) -> list[int]:
    """The indexes in [first, end). The cost follows the range: a file may have millions of stripes."""
    if len(indexes) < end - first:
        return [each for each in indexes if first <= each < end]
    return [each for each in range(first, end) if each in indexes]


@dataclass(slots=True, eq=False, repr=False)
class InodeState:
    """The map, the dirty data and the leases of one open inode. The module states its invariants."""

    attributes: types_pb2.Attributes  # as the master sent them last
    inode: int = field(init=False)
    size_bytes: int = field(init=False)  # including dirty data
    leases: InodeLeases = field(default_factory=InodeLeases)
    kept_lease: KeptLease | None = None  # if a mount with a journal may write to the file
    gate: InodeGate = field(default_factory=InodeGate)
    kernel_attributes: KernelAttributes | None = None  # if a kernel has opened the file
    kernel_pages: KernelPages | None = None  # if programs may have mapped the file
    reserved_bytes: int = 0  # it may grow to this size: leases/reservations.py
    taking_bytes: int = 0  # the end of the write that is being taken
    mtime_ns: int = 0  # of the last local write; 0: nothing is dirty
    stripes: dict[int, types_pb2.Stripe] = field(default_factory=dict)
    inline: dict[int, list[Piece]] = field(default_factory=dict)
    patch_pages: dict[int, PatchPage] = field(default_factory=dict)  # by page of the map
    pages: dict[int, None] = field(default_factory=dict)  # of the map, oldest first
    last_index: int = 0  # the first stripe of the page that came last
    dirty: dict[int, DirtyStripe] = field(default_factory=dict)
    storing: dict[int, StripeInFlight] = field(default_factory=dict)
    # Commits that may have been done, and no later one: by operation, the mtime that each sets, or 0.
    unanswered: dict[int, int] = field(default_factory=dict)
    pack_kind: PackKind | None = None  # of a new file whose bytes may go into a pack
    upload_kind: PackKind | None = None  # the same for an upload: requests/flushing.py
    final_times: metadata_pb2.FileTimes | None = None  # of a copy: each commit sets them
    buffers_saves: bool = False  # the master's write buffer takes a synced save of the whole file
    version: int = 0
    map_version: int = 0
    wants_sync: bool = False  # an fsync holds the lock, and waits for one small commit
    synced_change: int = 0  # `change` of the last commit that the master made durable at once
    turn: Turn = field(default_factory=Turn)
    lost: WormError | None = None  # why bytes or changes are lost, until fsync or close reports it
    has_refused_pages: bool = False  # mapped pages are lost, and the kernel may not have reported it yet
    failure: WormError | None = None  # of the last flush
    failed_s: float = 0.0

    def __post_init__(self) -> None:
        self.inode, self.size_bytes = self.attributes.inode, self.attributes.size_bytes

    @property
    def stripe_size_bytes(self) -> int:
        """File bytes one stripe covers."""
        return self.attributes.stripe_size_bytes

    @property
    def has_dirty(self) -> bool:
        """Whether bytes wait to be committed."""
        return bool(self.dirty or self.storing)

    def _dirty_new_bytes(self) -> int:
        """About how many more bytes the file will have allocated when all its bytes are flushed."""
        added = 0
        dirty_data = self.dirty.keys() | self.storing.keys() if self.storing else self.dirty
        for index in islice(dirty_data, COUNTED_MAX):
            end = self.base_end_bytes(index)
            layers = [self.storing[index].dirty] if index in self.storing else []
            layers += [self.dirty[index]] if index in self.dirty else []
            for layer in layers:
                if layer.end_bytes > end:
                    added += min(layer.dirty_bytes, layer.end_bytes - end)
                    end = layer.end_bytes
        return added

    def write_lease_ended(self) -> None:
        """The write lease was returned or lost: dirty bytes are committed only if the file is as it was."""
        if self.kernel_pages is not None and self.leases.can_write:
            self.kernel_pages.lease_ended(self.attributes.change)
        self.leases.write_ended(self.attributes.change, unsaved=self.has_dirty)
        self.keep_lease()

    def keep_lease(self) -> None:
        """Update the journal, after the write lease or the file's `change` has changed."""
        if self.kept_lease is None:
            return
        leases, pages = self.leases, self.kernel_pages
        change, is_held = self.attributes.change, leases.can_write
        late = None if pages is None else pages.late
        is_stale = (pages is not None and pages.stale) or (late is not None and late.stale)
        if leases.in_doubt:
            change = leases.base_change
        elif late is not None and not is_held:
            change = max(late.base_change, leases.own_change)
        elif pages is not None and pages.leftovers and not is_held:
            change = max(pages.base_change, leases.own_change)
        self.kept_lease.replace(change, is_held=is_held, has_stale_pages=is_stale)

    def keep_rest(self, offset_bytes: int) -> None:
        """Note in the journal where the rest of an append belongs; 0: none is expected."""
        if self.kept_lease is not None and self.kept_lease.rest_offset_bytes != offset_bytes:
            self.kept_lease.rest_offset_bytes = offset_bytes
            self.keep_lease()

    def end_append(self, handle: object = None) -> None:
        """As AppendRest.end, also for the mount's next process."""
        if self.gate.append_rest.end(handle):
            self.keep_rest(0)

    def pages_recalled(self) -> None:
        """The read lease no longer covers the kernel's pages."""
        if self.kernel_pages is not None:
            self.kernel_pages.read_lease_ended(self.attributes.change)

    def write_lease_offered(self, change: int) -> None:
        """A reply has the write lease, for the file at `change`. Call this before `leases` takes it."""
        if self.kernel_pages is not None and not self.leases.can_write:
            self.kernel_pages.lease_granted(change, self.leases.own_change)

    def take_loss(self) -> WormError | None:
        """Return why bytes or changes are lost, if nobody reported it yet. The caller reports it."""
        error, self.lost = self.lost, None
        return error

    # --- attributes and map ----------------------------------------------------------------

    def adopt_attributes(self, attributes: types_pb2.Attributes) -> None:
        """Take the master's attributes. The size still includes dirty data."""
        old, old_bytes = self.attributes, self.size_bytes
        self.attributes = attributes
        self.size_bytes = attributes.size_bytes
        size = attributes.stripe_size_bytes
        if self.dirty:  # only the last stripe matters; there may be thousands
            index = max(self.dirty)
            self.size_bytes = max(self.size_bytes, index * size + self.dirty[index].end_bytes)
        if self.storing:
            index = max(self.storing)
            if not self.storing[index].dirty.end_bytes:  # it is only tidied
                index = max(self.storing, key=lambda each: (self.storing[each].dirty.end_bytes > 0, each))
            if end := self.storing[index].dirty.end_bytes:
                self.size_bytes = max(self.size_bytes, index * size + end)
        if self.kernel_attributes is not None:
            self.kernel_attributes.note(old, attributes, self.size_bytes - old_bytes)
        if attributes.change != old.change:
            self.keep_lease()

    @property
    def local_mtime_ns(self) -> int:
        """The file's mtime, including writes that are not committed yet."""
        known_ns = self.attributes.mtime_ns
        return written_at(known_ns, self.mtime_ns) if self.mtime_ns else known_ns

    def local_attributes(self) -> types_pb2.Attributes:
        """Attributes that include the dirty writes of this mount."""
        if not self.mtime_ns:
            return self.attributes
        mine = types_pb2.Attributes()
        mine.CopyFrom(self.attributes)
        mine.size_bytes = self.size_bytes
        mine.allocated_bytes += self._dirty_new_bytes()  # tar and cp take 0 for a file without data
        mine.mtime_ns = self.local_mtime_ns
        mine.ctime_ns = max(mine.ctime_ns, mine.mtime_ns)  # both as the commit will set them
        return mine

    def adopt_map(
        self,
        reply: metadata_pb2.FileMapReply,
        inline: Iterable[types_pb2.Extent | InlineRange] | None = None,
    ) -> None:
        """Take one page of the map (starting at a page border). `inline`: None takes those of the reply."""
        first, end = reply.first_index, reply.first_index + reply.count
        pages = range(first // FILE_MAP_PAGE_DEFAULT, -(-end // FILE_MAP_PAGE_DEFAULT))
        self.version += any(page in self.pages for page in pages)  # no read under way has used a new page
        if (excess := len(self.pages) + len(pages) - PAGES_MAX) > 0:
            busy = {index // FILE_MAP_PAGE_DEFAULT for index in (*self.dirty, *self.storing)}
            for page in [page for page in self.pages if page not in busy][:excess]:
                self._drop_page(page)
        for page in pages:
            self._drop_page(page)
            self.pages[page] = None
        for each in reply.patches:
            self.patch_pages.setdefault(page_of(each.index), PatchPage()).add(each.index, each.packed)
        for stripe in reply.stripes:
            if stripe.index < OVERLAY_FIRST_INDEX:
                self.stripes[stripe.index] = stripe
            else:
                self.patch_pages[page_of(stripe.index)].overlays[overlay_number(stripe.index)] = stripe
        size = self.stripe_size_bytes
        for inline_range in reply.extents if inline is None else inline:
            index, start = divmod(inline_range.offset_bytes, size)
            self.inline.setdefault(index, []).append(Piece(start, cast("bytes", inline_range.data)))
        self.map_version += 1
        self.last_index = first

    def _drop_page(self, page: int) -> None:
        first, end = page * FILE_MAP_PAGE_DEFAULT, (page + 1) * FILE_MAP_PAGE_DEFAULT
        for index in _within(self.stripes, first, end):
            del self.stripes[index]
        for index in _within(self.inline, first, end):
            del self.inline[index]
        self.patch_pages.pop(page, None)
        self.pages.pop(page, None)

    @classmethod
    def of_map(
        cls, reply: metadata_pb2.FileMapReply, inline: Iterable[types_pb2.Extent | InlineRange]
    ) -> Self:
        """The state of a file with one page of its map, and no lease. `inline`: checked and decrypted."""
        state = cls(reply.attributes)
        state.adopt_map(reply, inline)
        return state

    def segments(self, index: int, start_bytes: int, end_bytes: int) -> list[MapSegment]:
        """Where the committed bytes [start, end) of a stripe's range are now."""
        packed, overlay_of, inline = b"", _no_overlay, self.inline.get(index, ())
        if self.patch_pages and (page := self.patch_pages.get(index // FILE_MAP_PAGE_DEFAULT)):
            packed, overlay_of = page.ranges.get(index, NO_PATCHES).packed, page.overlays.__getitem__
        return resolve_range(self.stripes.get(index), packed, overlay_of, inline, start_bytes, end_bytes)

    def segments_of_each(self, index: int, parts: Sequence[StripeRange]) -> list[list[MapSegment]]:
        """As `segments`, for many parts of one stripe that are in order. It goes through the patches once."""
        page = self.patch_pages.get(index // FILE_MAP_PAGE_DEFAULT) or PatchPage()
        stripe, overlay_of, inline = (
            self.stripes.get(index),
            page.overlays.__getitem__,
            self.inline.get(index, ()),
        )
        starts, ends = [each.start_bytes for each in parts], [each.end_bytes for each in parts]
        patches = patches_over(self.patches(index).packed, starts, ends)
        return [
            resolve_range(stripe, packed, overlay_of, inline, start, end)
            for packed, start, end in zip(patches, starts, ends, strict=True)
        ]

    def has_map(self, index: int) -> bool:
        """Whether the map page of a stripe index is here."""
        return index // FILE_MAP_PAGE_DEFAULT in self.pages

    def patches(self, index: int) -> Patches:
        """The patches over a stripe."""
        page = self.patch_pages.get(index // FILE_MAP_PAGE_DEFAULT)
        return NO_PATCHES if page is None else page.ranges.get(index, NO_PATCHES)

    def all_stripes(self) -> Iterator[types_pb2.Stripe]:
        """The stripes and overlays on all pages that are here."""
        yield from self.stripes.values()
        for page in self.patch_pages.values():
            yield from page.overlays.values()

    def drop_map(self) -> None:
        """Forget the map: another mount changed the file, or may have."""
        self.stripes.clear()
        self.inline.clear()
        self.patch_pages.clear()
        self.pages.clear()
        self.map_version += 1
        self.version += 1

    # --- commits ---------------------------------------------------------------------------

    def committed_stripe(self, stripe: types_pb2.Stripe) -> None:
        """Update the map after a commit of a stripe. It replaces all patches and inline data of its range."""
        self._drop_stored(stripe.index)
        self.stripes[stripe.index] = stripe
        self.inline.pop(stripe.index, None)
        self.map_version += 1
        self.version += 1

    def committed_overlay(
        self,
        stripe: types_pb2.Stripe,
        patches: Iterable[types_pb2.RangePatches],
        *,
        replaces_ranges: bool = False,
    ) -> None:
        """Update the map for a committed overlay. Its patches replace all inline data of their ranges.

        `replaces_ranges`: they replace the stripes and the older patches, too.
        """
        page = self.patch_pages.setdefault(page_of(stripe.index), PatchPage())
        if overlay_number(stripe.index) in page.overlays:  # a newer map came before the commit's reply
            self.version += 1  # reads under way may have the dirty data, whose buffer is reused now
            return
        page.overlays[overlay_number(stripe.index)] = stripe
        for each in patches:
            if replaces_ranges:
                self._drop_stored(each.index)
            page.add(each.index, each.packed)
            self.inline.pop(each.index, None)
        self.map_version += 1
        self.version += 1

    def _drop_stored(self, index: int) -> None:
        self.stripes.pop(index, None)
        if self.patches(index).count:
            self.patch_pages[page_of(index)].remove(index)

    def committed_piece(self, index: int, piece: Piece) -> None:
        """Update the map after a commit of an inline range."""
        self.inline[index] = overlay(self.inline.get(index, ()), piece)
        self.map_version += 1
        self.version += 1

    def inline_bytes(self, page: int) -> int:
        """Bytes of all inline ranges on one page of the map, including those that are being committed."""
        indexes = _within(self.inline, page * FILE_MAP_PAGE_DEFAULT, (page + 1) * FILE_MAP_PAGE_DEFAULT)
        held = [(index, total_bytes(self.inline[index])) for index in indexes]
        held += [
            (index, each.dirty.held_bytes)
            for index, each in self.storing.items()
            if each.dirty.buffer is None
        ]
        return sum(count for index, count in held if index // FILE_MAP_PAGE_DEFAULT == page)

    def base_end_bytes(self, index: int) -> int:
        """One past the last committed byte within a stripe's range."""
        stripe = self.stripes.get(index)
        pieces = self.inline.get(index)
        end = max(stripe.valid_bytes if stripe else 0, pieces[-1].end_bytes if pieces else 0)
        if self.patch_pages and end < self.stripe_size_bytes:
            return max(end, self.patches(index).end_bytes)
        return end

    def committed_ranges(self, index: int) -> list[tuple[int, int]]:
        """Ranges (start, end) within a stripe that hold committed data."""
        stripe, size = self.stripes.get(index), self.stripe_size_bytes
        if stripe is not None and stripe.valid_bytes == size and not stripe.holes:
            return [(0, size)]
        segments = self.segments(index, 0, size)
        return [(start, start + length) for start, length, source, _ in segments if source is not None]

    def held_ranges(self, first_index: int, end_index: int) -> Iterator[tuple[int, int]]:
        """Ranges (start, end) of the file with data in these stripes, committed or not, ordered by start."""
        for index in range(first_index, end_index):
            found = self.committed_ranges(index)
            if index in self.storing:
                found += self.storing[index].dirty.held_ranges()
            if index in self.dirty:
                found += self.dirty[index].held_ranges()
            base = index * self.stripe_size_bytes
            for start, end in sorted(found):
                yield base + start, base + end
