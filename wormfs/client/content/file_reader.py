"""Reads open files: resolves their segments, reads ahead, and lays dirty data over the committed bytes."""

from collections.abc import Awaitable, Callable
from functools import partial

from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.packs_ahead import LONG_READ_BYTES
from wormfs.client.content.read_ahead import ReadPattern, ReadWindows, Run
from wormfs.client.content.segment_reader import SegmentReader
from wormfs.client.content.stripe_content import StripeContent
from wormfs.client.content.window import Window
from wormfs.client.options import ClientOptions
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.stripes import StripeRange, split_range

OPTIMISTIC_TRIES = 4
LOCKED_TRIES = 16

EnsureMap = Callable[[InodeState, int], Awaitable[None]]


class FileReader:
    """Reads ranges of files whose state and map are in memory."""

    def __init__(self, stripes: StripeContent, options: ClientOptions) -> None:
        self.stripes = stripes
        self.segments = SegmentReader(stripes)
        self._ahead = ReadWindows(options.cache_bytes // 2)
        self._window = Window(options.readahead_stripes, options.cache_bytes, options.hedge_s / 2)

    async def read_part(
        self, state: InodeState, part: StripeRange, pattern: ReadPattern, ensure_map: EnsureMap, *, tries: int
    ) -> bytes | bytearray | memoryview | None:
        """Return the bytes of a read that lie in one stripe. None if the file changed during all `tries`.

        `ensure_map` fetches the map page of a stripe index. A recall may drop that page during any await, and
        a stripe without its map page would read as a hole. So the read begins again if the map changed
        meanwhile. The part is cut at the end of the file as that very map has it.

        A returned memoryview is valid until the caller's next await. Raises TooFewChunksError (EIO) if too
        few chunks can be read, UnavailableError if the map changes faster than it can be read.
        """
        for _ in range(tries):
            await ensure_map(state, part.index)
            version = state.version
            left_bytes = state.size_bytes - part.index * state.stripe_size_bytes - part.start_bytes
            if left_bytes <= 0:
                return b""
            within = StripeRange(part.index, part.start_bytes, min(part.length_bytes, left_bytes))
            answer = await self._read_once(state, within, pattern)
            if state.version == version:
                return answer
        return None

    async def _read_once(
        self, state: InodeState, part: StripeRange, pattern: ReadPattern
    ) -> bytes | bytearray | memoryview:
        start, end = part.start_bytes, part.end_bytes
        storing = state.storing.get(part.index)
        layers = [storing.dirty] if storing is not None else []
        if part.index in state.dirty:
            layers.append(state.dirty[part.index])
        base: bytes | bytearray | memoryview
        if layers and layers[-1].covers(start, end):
            base = bytes(part.length_bytes)
            layers = layers[-1:]
        else:
            offset_bytes = part.index * state.stripe_size_bytes + start
            run = self.begin(state, pattern, offset_bytes, part.length_bytes)
            segments = state.segments(part.index, start, end)
            base = await self.segments.read(state.inode, segments, partial(run.missed, offset_bytes))
            self.end(state, run, segments)
        if not layers:
            return base
        out = bytearray(base)
        for layer in layers:
            layer.overlay_into(memoryview(out), start)
        return out

    def begin(self, state: InodeState, pattern: ReadPattern, offset_bytes: int, length_bytes: int) -> Run:
        """Note a read within one stripe's range, whose map is here, and fetch ahead what it has earned."""
        run, size = pattern.note(offset_bytes, length_bytes), state.stripe_size_bytes
        if not run.is_begun and not offset_bytes and state.size_bytes <= size:
            self._begin_small_file(state, length_bytes)
        run.is_begun = True
        if not run.wants_window:
            return run
        index, stripes = offset_bytes // size, self._window.size
        known = (index // FILE_MAP_PAGE_DEFAULT + 1) * FILE_MAP_PAGE_DEFAULT
        known += FILE_MAP_PAGE_DEFAULT * state.has_map(known)
        end_bytes = min(state.size_bytes, pattern.end_bytes, (known if stripes else index + 1) * size)
        if wanted := self._ahead.plan(run, offset_bytes, end_bytes, size, max(1, stripes) * size):
            parts = split_range(wanted.start, len(wanted), size)
            found = [state.segments(each.index, each.start_bytes, each.end_bytes) for each in parts]
            took = partial(self._window.note, stripe_size_bytes=size)
            self.segments.prefetch(state.inode, [each for segments in found for each in segments], took)
        return run

    def _begin_small_file(self, state: InodeState, length_bytes: int) -> None:
        """A short file that is read in pieces costs one request, while programs finish such files."""
        packs, left_bytes = self.stripes.packs, state.size_bytes - length_bytes
        if left_bytes and state.size_bytes < LONG_READ_BYTES and packs.reads_whole_files:
            segments = state.segments(0, 0, state.size_bytes)
            if self.in_memory(state, segments) is None and packs.spend(left_bytes):
                self.segments.prefetch(state.inode, segments, None)
        packs.begun()

    def end(self, state: InodeState, run: Run, segments: list[MapSegment]) -> None:
        """A read of these segments has its bytes."""
        if run.end_bytes >= state.size_bytes and not run.is_at_end:
            run.is_at_end = True
            if not run.start_bytes and state.size_bytes <= state.stripe_size_bytes:
                self.segments.note_whole_file(state.inode, state.size_bytes, segments[0])

    def in_memory(self, state: InodeState, segments: list[MapSegment]) -> bytes | memoryview | None:
        """The bytes of segments, valid until the next await. None: some must be fetched."""
        found = []
        for segment in segments:
            if (data := self.segments.in_memory(segment)) is None:
                return None
            found.append(data)
        return found[0] if len(found) == 1 else b"".join(found)

    async def fill_base(self, state: InodeState, index: int, buffer: bytearray) -> None:
        """Fill a buffer with the committed content of a stripe's range, and zeros after it."""
        await self.segments.read_range(state, index, 0, len(buffer), memoryview(buffer))
