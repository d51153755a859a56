"""What a file must contain, and how much of it is live data."""

from dataclasses import dataclass, field

BLOCK_BYTES = 4096
_ZEROS = bytes(BLOCK_BYTES)


@dataclass
class ModelFile:
    """A sparse file, as a local file system with blocks of 4 KiB would keep it."""

    size_bytes: int = 0
    blocks: dict[int, bytes] = field(default_factory=dict)

    @property
    def live_bytes(self) -> int:
        """The bytes of all blocks that are no holes."""
        return sum(min(BLOCK_BYTES, self.size_bytes - number * BLOCK_BYTES) for number in self.blocks)

    def copy(self) -> ModelFile:
        """The file as a snapshot keeps it."""
        return ModelFile(self.size_bytes, dict(self.blocks))

    def read(self, offset_bytes: int, length_bytes: int) -> bytes:
        """As pread(2)."""
        end = min(offset_bytes + length_bytes, self.size_bytes)
        if end <= offset_bytes:
            return b""
        first, skipped = divmod(offset_bytes, BLOCK_BYTES)
        whole = b"".join([self.blocks.get(number, _ZEROS) for number in range(first, -(-end // BLOCK_BYTES))])
        return whole[skipped : skipped + end - offset_bytes]

    def write(self, offset_bytes: int, data: bytes) -> None:
        """As pwrite(2)."""
        first, skipped = divmod(offset_bytes, BLOCK_BYTES)
        last, kept_from = divmod(offset_bytes + len(data) - 1, BLOCK_BYTES)
        whole = (
            self.blocks.get(first, _ZEROS)[:skipped] + data + self.blocks.get(last, _ZEROS)[kept_from + 1 :]
        )
        for number, start in enumerate(range(0, len(whole), BLOCK_BYTES), first):
            self.blocks[number] = whole[start : start + BLOCK_BYTES]
        self.size_bytes = max(self.size_bytes, offset_bytes + len(data))

    def punch(self, offset_bytes: int, length_bytes: int) -> None:
        """Let a range read as zeros, and keep the size."""
        end = offset_bytes + length_bytes
        for number in range(offset_bytes // BLOCK_BYTES, -(-min(end, self.size_bytes) // BLOCK_BYTES)):
            low = max(offset_bytes - number * BLOCK_BYTES, 0)
            high = min(end - number * BLOCK_BYTES, BLOCK_BYTES)
            block = self.blocks.pop(number, None)
            if block is not None and high - low < BLOCK_BYTES:
                self.blocks[number] = block[:low] + _ZEROS[low:high] + block[high:]

    def truncate(self, size_bytes: int) -> None:
        """As ftruncate(2)."""
        if size_bytes < self.size_bytes:
            self.punch(size_bytes, self.size_bytes + BLOCK_BYTES)
        self.size_bytes = size_bytes
