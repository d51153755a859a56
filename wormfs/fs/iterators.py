"""The library's async iterators: listings and the change feed."""

import os
from abc import ABC, abstractmethod
from collections.abc import Iterator

from wormfs.core import errors
from wormfs.fs.async_file import os_errors
from wormfs.fs.entries import DirEntry
from wormfs.fs.namespace import DirectoryReader, Namespace
from wormfs.fs.ownership import Owner, owned
from wormfs.fs.watching import Change, Watcher

PathLike = str | bytes | os.PathLike[str] | os.PathLike[bytes]


def encoded_path(path: PathLike) -> bytes:
    """A path as the cluster takes it. Raises NotFoundError for an empty one, as Linux does."""
    encoded = os.fsencode(path)
    if not encoded:
        raise errors.NotFoundError
    return encoded


@owned
class Pages[T](ABC):
    """An async iterator that fetches its items a page at a time."""

    def __init__(self, owner: Owner) -> None:
        self.owner = owner
        self._items: Iterator[T] = iter(())
        self.has_ended = False

    @abstractmethod
    async def next_page(self) -> list[T]:
        """The next items. Sets `has_ended` with the last ones."""

    @abstractmethod
    def move_to(self, namespace: Namespace, owner: Owner) -> None:
        """Go on through another connection."""

    async def fill(self) -> None:
        """Keep the next page. So a caller in another loop loses none if it is cancelled meanwhile."""
        self._items = iter(await self.next_page())

    def __aiter__(self) -> Pages[T]:
        return self

    async def __anext__(self) -> T:
        while (item := next(self._items, None)) is None:
            if self.has_ended:
                raise StopAsyncIteration
            await self.fill()
        return item


class DirectoryEntries(Pages[DirEntry]):
    """The entries of the directory at a path."""

    def __init__(self, owner: Owner, namespace: Namespace, path: PathLike) -> None:
        super().__init__(owner)
        self._namespace = namespace
        self._path = os.fsdecode(path)
        self._reader: DirectoryReader | None = None

    def move_to(self, namespace: Namespace, owner: Owner) -> None:
        """As Pages."""
        self.owner, self._namespace = owner, namespace
        if self._reader is not None:
            self._reader.backend = namespace.backend

    async def next_page(self) -> list[DirEntry]:
        """As Pages."""
        with os_errors(self._path):
            if self._reader is None:
                directory = await self._namespace.resolve(encoded_path(self._path))
                self._reader = self._namespace.pages(directory.inode)
            page = await self._reader.next_page()
        self.has_ended = self._reader.has_ended
        return [DirEntry(self._path, *each) for each in page]


class Changes(Pages[Change]):
    """The change feed of a directory. `since` is the cursor at which it began."""

    def __init__(self, owner: Owner, watcher: Watcher, path: str, *, follow: bool) -> None:
        super().__init__(owner)
        self._watcher, self._path, self._follow = watcher, path, follow
        self.since = watcher.cursor

    def move_to(self, namespace: Namespace, owner: Owner) -> None:
        """As Pages."""
        self.owner, self._watcher.namespace = owner, namespace

    async def next_page(self) -> list[Change]:
        """As Pages."""
        with os_errors(self._path):
            page = await self._watcher.next_page()
        self.has_ended = self._watcher.is_current and not self._follow
        return page
