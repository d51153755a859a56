"""Tracks requests that change a file's size: the master recalls no lease from the mount that sends them."""

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from wormfs.client.content.file_reader import FileReader
from wormfs.client.content.inode_state import InodeState


class Resizes:
    """The size changes that are under way, by inode."""

    def __init__(self, states: dict[int, InodeState], reader: FileReader) -> None:
        self._states = states
        self._reader = reader
        self._under_way: dict[int, list[trio.Event]] = {}

    def __contains__(self, inode: int) -> bool:
        return inode in self._under_way

    @contextmanager
    def changing(self, inode: int) -> Iterator[None]:
        """A block around a request that may change the size. At its end the file's map is dropped.

        Opens that end meanwhile may have the old map, so they `wait`.
        """
        ended = trio.Event()
        self._under_way.setdefault(inode, []).append(ended)
        try:
            yield
        finally:
            self._under_way[inode].remove(ended)
            if not self._under_way[inode]:
                del self._under_way[inode]
            state = self._states.get(inode)
            if state is not None:
                state.leases.read_ended()
                state.drop_map()
                self._reader.drop(inode)
            ended.set()

    async def wait(self, inode: int) -> None:
        """Wait until all changes of the inode's size that are under way now have ended."""
        for ended in list(self._under_way.get(inode, ())):
            await ended.wait()
