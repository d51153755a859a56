"""The names that an open directory has given out, in little memory.

A program may go back to any offset that it got (seekdir), also after the name there was removed. So no name
can be forgotten. But programs rarely go far back, and sorted names compress well.
"""

import zlib
from collections.abc import Iterable, Iterator

BLOCK_NAMES = 4_096
_SEPARATOR = b"/"  # no name has it


class GivenNames:
    """A list of names that grows at its end. All but the last one or two blocks are compressed."""

    __slots__ = ("_blocks", "_recent")

    def __init__(self) -> None:
        self._blocks: list[bytes] = []
        self._recent: list[bytes] = []

    def __len__(self) -> int:
        return BLOCK_NAMES * len(self._blocks) + len(self._recent)

    def __getitem__(self, index: int) -> bytes:
        """The name at an index from 0 on. Raises IndexError."""
        block, place = divmod(index, BLOCK_NAMES)
        if block < len(self._blocks):
            return zlib.decompress(self._blocks[block]).split(_SEPARATOR)[place]
        return self._recent[index - BLOCK_NAMES * len(self._blocks)]

    def __iter__(self) -> Iterator[bytes]:
        for block in self._blocks:
            yield from zlib.decompress(block).split(_SEPARATOR)
        yield from self._recent

    def extend(self, names: Iterable[bytes]) -> None:
        """Add names at the end."""
        recent = self._recent
        recent.extend(names)
        while len(recent) >= 2 * BLOCK_NAMES:
            self._blocks.append(zlib.compress(_SEPARATOR.join(recent[:BLOCK_NAMES]), 1))
            del recent[:BLOCK_NAMES]

    def clear(self) -> None:
        """Forget all names."""
        self._blocks.clear()
        self._recent.clear()
