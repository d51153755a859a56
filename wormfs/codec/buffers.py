"""Buffers that the codecs accept: any contiguous memory with the buffer protocol."""

import contextlib
import mmap
from typing import Final, TypeAlias

Buffer: TypeAlias = bytes | bytearray | memoryview | mmap.mmap
WritableBuffer: TypeAlias = bytearray | memoryview | mmap.mmap
_HUGE_PAGE_BYTES: Final = 2 << 20


def length_of(buffer: Buffer) -> int:
    """Length in bytes (len() of a memoryview counts items)."""
    return buffer.nbytes if isinstance(buffer, memoryview) else len(buffer)


def mapped_memory(size_bytes: int) -> memoryview:
    """Large buffers are cut from huge pages: one fault fills them, and a disk takes them in one request."""
    if size_bytes < _HUGE_PAGE_BYTES // 2:
        return memoryview(mmap.mmap(-1, size_bytes, mmap.MAP_PRIVATE))
    memory = mmap.mmap(-1, size_bytes + -size_bytes % _HUGE_PAGE_BYTES, mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):  # a kernel without huge pages
        memory.madvise(mmap.MADV_HUGEPAGE)
    memory[0] = 0
    memory.resize(size_bytes)
    return memoryview(memory)
