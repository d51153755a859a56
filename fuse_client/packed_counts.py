"""Small counts of very many inodes, in about three bytes each if their numbers lie close together."""

_PAGE_INODES = 64
_COUNT_MAX = 255
_EMPTY = bytes(_PAGE_INODES)


class PackedCounts:
    """A byte for each inode, in pages of neighbours. A page without any count is dropped."""

    def __init__(self) -> None:
        self._pages: dict[int, bytearray] = {}

    def __contains__(self, inode: int) -> bool:
        return self._pages.get(inode // _PAGE_INODES, _EMPTY)[inode % _PAGE_INODES] > 0

    def __len__(self) -> int:
        return sum(_PAGE_INODES - page.count(0) for page in self._pages.values())

    def absorb(self, counts: dict[int, int]) -> None:
        """Add these counts, and remove them from `counts`. Those that do not fit stay there."""
        pages, large = self._pages, {}
        for inode, count in counts.items():
            number, place = divmod(inode, _PAGE_INODES)
            page = pages.get(number) or bytearray(_PAGE_INODES)
            if page[place] + count > _COUNT_MAX:
                large[inode] = count
            else:
                page[place] += count
                pages[number] = page
        counts.clear()
        counts.update(large)

    def pop(self, inode: int) -> int:
        """Remove and return an inode's count; 0 if it has none."""
        number, place = divmod(inode, _PAGE_INODES)
        page = self._pages.get(number)
        if page is None:
            return 0
        count, page[place] = page[place], 0
        if page == _EMPTY:
            del self._pages[number]
        return count
