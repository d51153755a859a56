"""What the state offers for moving bytes of files without changing them (core/content/relocation.py)."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from wormfs.core.model.records import Inode, RangePatches, Span, Stripe


class PatchRow(NamedTuple):
    """The patches of one stripe's range, as a file has them or as they are kept for a snapshot."""

    inode: int  # a real one
    range_index: int
    snapshot: int  # the number that the row is kept for; 0: the file has it now
    packed: bytes


class KeptInline(NamedTuple):
    """Inline ranges that a file has lost, and that the same snapshots show."""

    inode: int  # the file's number in the newest of these snapshots
    spans: list[Span]  # in order


class RelocationView(Protocol):
    """The questions of `decide`."""

    def last_row(self, inode: int) -> Inode | None:
        """The row of an owner of a stripe, or the newest kept one if only snapshots have the file."""

    def in_newest_snapshot(self, inode: int) -> int:
        """The number of a real inode in the newest snapshot that has it; 0: none has."""

    def is_shown_alike(self, inode: int) -> bool:
        """Whether snapshots exist, and none has an undo record of the content of a real inode."""

    def is_purging(self, inode: int) -> bool:
        """Whether a file's undo records may not fit together: a purge hands them on table by table."""

    def pack_uses(self, stripe_id: int) -> list[PatchRow] | None:
        """All rows whose patches name a pack. None: they cannot be told from those of other packs now."""

    def kept_inline(self, inode: int, start_bytes: int, end_bytes: int) -> list[KeptInline]:
        """Inline data of a real inode in [start, end) that only snapshots show. Not during a purge of one."""

    def showing(self, inode: int, offsets_bytes: Sequence[int]) -> list[int]:
        """The numbers of a file for each of its maps that change when the inline data at these offsets moves.

        For a real inode that is its own. For one of KeptInline, the snapshots with different maps that show
        the inline ranges; none if they cannot move together now.
        """


class Relocation(RelocationView, Protocol):
    """The changes of `apply`."""

    def with_snapshots(self) -> AbstractContextManager[None]:
        """In this block, snapshots get the changes of content, too. Only for files that are shown alike."""

    def move_patches(self, row: PatchRow) -> None:
        """Replace a row by one that names the same bytes. Snapshots show the new one, too."""

    def replace_inline(
        self, inode: int, spans: Sequence[Span], overlays: Sequence[Stripe], patches: Sequence[RangePatches]
    ) -> None:
        """Remove inline ranges, add overlays with their bytes, and replace all patches of their ranges.

        Snapshots that show the file's present content get the change, too, and so keep no inline ranges.
        """

    def replace_kept(self, inode: int, spans: Sequence[Span], overlay: Stripe, patches: RangePatches) -> None:
        """The same for one range of a KeptInline, in all its snapshots. `patches`: only the new ones."""
