"""The patches and overlays on one page of a file's map, as a client knows them (core/model/patches.py)."""

from dataclasses import dataclass, field
from functools import cached_property

from wormfs.core.model.patches import PATCH_BYTES, overlays_in, patched_bytes, patches_end_bytes, unused
from wormfs.rpc.v1 import types_pb2


class Patches:
    """The patches over one stripe. They never change, and are unpacked only when needed."""

    def __init__(self, packed: bytes) -> None:
        self.packed = packed
        self.count = len(packed) // PATCH_BYTES

    @cached_property
    def total_bytes(self) -> int:
        """Bytes of all patches, including hidden ones."""
        return patched_bytes(self.packed)

    @cached_property
    def end_bytes(self) -> int:
        """One past the last patched byte, in the stripe's range."""
        return patches_end_bytes(self.packed)


NO_PATCHES = Patches(b"")


@dataclass(slots=True)
class PatchPage:
    """Each overlay that a patch names is here, and no other."""

    ranges: dict[int, Patches] = field(default_factory=dict)  # by stripe index
    overlays: dict[int, types_pb2.Stripe] = field(default_factory=dict)  # by number

    def add(self, index: int, packed: bytes) -> None:
        """Lay patches over the others of a stripe."""
        self.ranges[index] = Patches(self.ranges.get(index, NO_PATCHES).packed + packed)

    def remove(self, index: int) -> None:
        """A stripe was written anew: forget its patches, and the overlays that only they named."""
        numbers = overlays_in(self.ranges.pop(index, NO_PATCHES).packed)
        for number in unused(numbers, [each.packed for each in self.ranges.values()]):
            del self.overlays[number]
