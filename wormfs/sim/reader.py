"""A simulated mount that changes nothing, with a kernel that caches names and attributes.

It reads at the worst moment: right after another mount got the answer that a change is done. From then on,
neither the kernel's cache nor the client's caches may have the old state.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import trio

from wormfs.client.content.entries import KernelCache
from wormfs.core.errors import NotFoundError
from wormfs.rpc.v1 import metadata_pb2
from wormfs.sim.history import SimulatedCall, SimulatedOperation
from wormfs.sim.names import NAMES, NamesMount, mode_and_links

HIT_SHARE = 0.5
"""The share of reads that the kernel's cache may answer. The others renew the lease."""
_LOOKS = ("lookup", "lookup", "lookup", "list", "getattr")


class SimKernel:
    """Caches entries and attributes for as long as the file system allowed, or until they are taken back."""

    one_change_at_a_time = True
    has_kernel = True

    def __init__(self) -> None:
        self._attributes: dict[int, tuple[tuple[object, ...], float]] = {}  # and until when
        self._names: dict[tuple[object, ...], tuple[int, float]] = {}

    def learn(self, operation: SimulatedOperation, found: Any) -> None:
        """Keep what the file system answered. Must be called in the step in which it answered."""
        if operation.kind == "list":
            return
        inode, until_s = found.attributes.inode, trio.current_time() + found.cache_s
        self._attributes[inode] = mode_and_links(found), until_s
        if operation.kind == "lookup":
            self._names[operation.arguments] = inode, until_s

    def look(self, operation: SimulatedOperation) -> tuple[object, ...] | None:
        """The answer to an operation from the cache; None if the file system must be asked."""
        now_s = trio.current_time()
        inode: Any = operation.arguments[0]
        if operation.kind == "lookup":
            inode, until_s = self._names.get(operation.arguments, (0, 0.0))
            if until_s <= now_s:
                return None
        found, until_s = self._attributes.get(inode, ((), 0.0))
        if until_s <= now_s:
            return None
        return (inode, *found) if operation.kind == "lookup" else found

    def is_heard(self) -> bool:
        """As KernelCache."""
        return True

    def watch_writer(self) -> Callable[[], bool]:
        """As KernelCache."""
        return bool

    def idle_until(self) -> int | None:
        """As KernelCache."""
        return None

    async def invalidate_inode(self, inode: int, data: bool) -> None:
        """As KernelCache."""
        del data
        self.invalidate_attributes(inode)

    def invalidate_attributes(self, inode: int) -> bool:
        """As QuickKernelCache."""
        self._attributes.pop(inode, None)
        return True

    async def invalidate_written(self, inode: int) -> None:
        """As KernelCache."""

    async def wait_for_copies(self, inode: int) -> bool:
        """There are none."""
        return True

    async def write_pages(self, inode: int, ranges: Sequence[tuple[int, int]] = ()) -> None:
        """As KernelCache."""

    async def invalidate_entry(self, parent: int, name: bytes) -> None:
        """As KernelCache."""
        self._names.pop((parent, name), None)

    can_expire = True

    async def expire(self, directories: Sequence[metadata_pb2.WantedDirectory]) -> Sequence[int]:
        """As KernelCache."""
        for directory in directories:
            for inode in (directory.inode, *directory.inodes):
                self._attributes.pop(inode, None)
            for name in directory.names:
                self._names.pop((directory.inode, name), None)
        return ()

    def may_cache_old_entry(self, parent: int, name: bytes) -> bool:
        """As KernelCache: a reader removes no name, and caches no missing one."""
        del parent, name
        return False

    def may_cache_names_of(self, parent: int, inodes: Iterable[int]) -> bool:
        """As KernelCache."""
        cached = {inode for name, (inode, _) in self._names.items() if name[0] == parent}
        return not cached.isdisjoint(inodes)

    async def find_used(self, inodes: Sequence[int]) -> Sequence[int]:
        """As KernelCache."""
        del inodes
        return ()


class ReaderMount(NamesMount):
    """A mount that changes nothing."""

    hit_count = 0

    def make_kernel(self) -> KernelCache:
        """A kernel that caches."""
        self._kernel = SimKernel()
        return self._kernel

    async def _ask(self, operation: SimulatedOperation) -> tuple[object, ...] | None:
        fs: Any = self._fs

        async def ask() -> Any:
            if operation.kind == "lookup":
                found = await fs.lookup(*operation.arguments)
            elif operation.kind == "list":
                found = await fs.readdir(*operation.arguments, b"", 1000)
            else:
                found = await fs.getattr(*operation.arguments)
            self._kernel.learn(operation, found)
            return found

        return await self.call(operation, ask, lambda found: _told(operation, found))

    def _look_at_once(self, operation: SimulatedOperation) -> bool:
        """Answer from a cache, if one has the answer."""
        known = self._kernel.look(operation)
        if known is None:
            known = self._known_to_client(operation)
        if known is None:
            return False
        self.hit_count += 1
        begun = self._history.begin(self.alias, operation)
        self._history.end(begun, known)
        self._trace.note(self.name, f"has cached {begun}")
        return True

    def _known_to_client(self, operation: SimulatedOperation) -> tuple[object, ...] | None:
        fs: Any = self._fs
        try:
            if operation.kind == "lookup":
                found = fs.known_entry(*operation.arguments)
            elif operation.kind == "list":
                found = fs.known_listing(*operation.arguments)
            else:
                found = fs.known_attributes(*operation.arguments)
        except NotFoundError:
            return "error", "NotFoundError"
        return None if found is None else _told(operation, found)

    def look_again(self, call: SimulatedCall) -> None:
        """Another mount got an answer: read what it may have changed, or may have seen changed."""
        if call.client == self.alias or self.process.is_dead or not self._mounted.is_set():
            return
        kind, arguments = call.operation.kind, call.operation.arguments
        if kind in ("link", "setattr", "getattr"):
            self._look_at_once(SimulatedOperation("getattr", arguments[:1]))
        if kind == "list":
            self._look_at_once(call.operation)
        places: list[tuple[object, ...]] = []
        if kind in ("create", "unlink", "rmdir", "lookup", "rename"):
            places.append(arguments[:2])
        if kind == "rename":
            places.append(arguments[2:4])
        if kind == "link":
            places.append(arguments[1:3])
        for place in places:
            self._look_at_once(SimulatedOperation("lookup", place))
            self._look_at_once(SimulatedOperation("list", place[:1]))

    async def act(self, program: int) -> None:
        """Do one random read."""
        random = self._random
        kind = random.choice(_LOOKS)
        parent, name = random.choice(self.directories), random.choice(NAMES)
        inode = random.choice(self._files[-4:]) if self._files else 0
        if kind == "getattr" and inode:
            operation = SimulatedOperation("getattr", (inode,))
        elif kind == "list":
            operation = SimulatedOperation("list", (parent,))
        else:
            operation = SimulatedOperation("lookup", (parent, name))
        if random.random() < HIT_SHARE and self._look_at_once(operation):
            return
        found = await self._ask(operation)
        if operation.kind == "lookup" and found and isinstance(found[0], int):
            self._files.append(found[0])


def _told(operation: SimulatedOperation, found: Any) -> tuple[object, ...]:
    """Convert a result to the form that the model has."""
    if operation.kind == "lookup":
        return found.attributes.inode, *mode_and_links(found)
    if operation.kind == "list":
        return tuple((name, entry.attributes.inode) for name, entry in found.entries)
    return mode_and_links(found)
