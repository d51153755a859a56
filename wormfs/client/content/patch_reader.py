"""Reads the bytes of patches from their overlays."""

from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.parallel_reads import read_each
from wormfs.client.content.stripe_content import StripeContent, whole_bytes
from wormfs.codec.buffers import mapped_memory
from wormfs.core.errors import DataLossError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.model.patches import Patch, is_pack, page_of, visible
from wormfs.rpc.v1 import types_pb2

GAP_MAX_BYTES = 4 * CHECKSUM_BLOCK_BYTES
"""Reading so many needless bytes between two patches is cheaper than a second request."""


class PatchRun(NamedTuple):
    """Patches that lie close together in one overlay, in its order: one read fetches them."""

    overlay: types_pb2.Stripe
    patches: list[Patch]

    @property
    def end_bytes(self) -> int:
        """One past their last byte in the overlay."""
        return self.patches[-1].overlay_start_bytes + self.patches[-1].length_bytes


def patch_runs(state: InodeState, index: int, start_bytes: int, end_bytes: int) -> list[PatchRun]:
    """What to read for the bytes [start, end) of a stripe's range. A snapshot: the map may change."""
    packed = state.patches(index).packed
    if not packed:
        return []
    overlays = state.patch_pages[page_of(index)].overlays
    runs: list[PatchRun] = []
    for patch in sorted(
        visible(packed, start_bytes, end_bytes), key=attrgetter("overlay", "overlay_start_bytes")
    ):
        overlay = overlays[patch.overlay]
        if (
            runs
            and runs[-1].overlay is overlay
            and 0 <= patch.overlay_start_bytes - runs[-1].end_bytes <= GAP_MAX_BYTES
        ):
            runs[-1].patches.append(patch)
        else:
            runs.append(PatchRun(overlay, [patch]))
    return runs


def covered_bytes(runs: list[PatchRun]) -> int:
    """How many bytes of the stripe's range the runs cover."""
    return sum([patch.length_bytes for run in runs for patch in run.patches])


async def _whole_pack(stripes: StripeContent, inode: int, run: PatchRun) -> memoryview | None:
    """All bytes of the run's pack, if they are here or worth waiting for."""
    packs, pack, start = stripes.packs, run.overlay, run.patches[0].overlay_start_bytes
    if pack.stripe_id in packs.prefetches:
        await packs.prefetches[pack.stripe_id].wait()
    found, is_in_order = packs.get(pack.stripe_id), packs.is_in_order(pack.stripe_id, start)
    if found is not None or not packs.missed(pack, start, run.end_bytes):
        return found
    fetch = partial(_fetch_pack, stripes, inode, pack)
    # A random reader's next file is in another pack, so it need not wait for this one.
    return None if not is_in_order and packs.prefetch(pack.stripe_id, fetch) else await fetch()


async def _fetch_pack(stripes: StripeContent, inode: int, pack: types_pb2.Stripe) -> memoryview | None:
    data = mapped_memory(whole_bytes(pack))
    with suppress(DataLossError):  # the blocks of the wanted file may be sound
        await stripes.read_whole(inode, pack, data)
        stripes.packs.put(pack.stripe_id, data)
        return data
    return None


async def lay_patches(
    stripes: StripeContent, inode: int, runs: list[PatchRun], out: memoryview, out_start_bytes: int
) -> None:
    """Read patches into `out`, a window of their stripe's range. Raises as StripeContent.read_range."""

    async def read(run: PatchRun) -> None:
        first = run.patches[0].overlay_start_bytes
        whole = await _whole_pack(stripes, inode, run) if is_pack(run.overlay.index) else None
        if whole is None and len(run.patches) == 1:
            to = run.patches[0].start_bytes - out_start_bytes
            await stripes.read_range(
                inode, run.overlay, first, run.end_bytes, out[to : to + run.end_bytes - first]
            )
            return
        data = memoryview(bytearray(run.end_bytes - first)) if whole is None else whole[first:]
        if whole is None:
            await stripes.read_range(inode, run.overlay, first, run.end_bytes, data)
        for start, length, _, at in run.patches:
            to = start - out_start_bytes
            out[to : to + length] = data[at - first : at - first + length]

    await read_each(read, runs)
