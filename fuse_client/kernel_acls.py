"""Answers the kernel's requests for ACLs and file capabilities, and keeps its cache of ACLs correct.

That cache has no timeout. The kernel drops an inode's ACLs at an invalidation, when it revalidates the name,
and when a permission check finds the attributes expired. Not all kernels do when stat(2) renews them. But
after a lease has expired, no recall tells of a new ACL. So the mount remembers what it has told the kernel.
While that is outdated the kernel may not cache the attributes, and each permission check asks again.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NamedTuple

import trio

from wormfs.client.journal.records import Journal, JournalKind, Marks
from wormfs.core.limits import ROOT_INODE
from wormfs.core.lru import LruDict
from wormfs.core.model.inline_xattrs import CAPABILITY
from wormfs.core.namespace.xattrs import inline_values
from wormfs.rpc.v1.types_pb2 import Attributes

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem

TOLD_MAX = 100_000
SHOWN_MAX = 4096
_DROPS_AT_ONCE = 256
_TAKEN_S = 0.25
"""An invalidation makes the kernel discard attributes that it has not processed yet, so it waits so long."""


class _Shown(NamedTuple):
    """What is needed of attributes. A reference to them would keep their whole reply in memory."""

    inode: int
    mode: int
    gid: int
    inline_xattrs: bytes
    change: int
    until_s: float


def _acls_of(has: Attributes | _Shown) -> object:
    return has.inline_xattrs and (has.inline_xattrs, has.mode)


class KernelAcls:
    """What one mount has told its kernel about ACLs."""

    def __init__(self, drop_attributes: Callable[[int], None]) -> None:
        """`drop_attributes(inode)` drops the inode's ACLs from the kernel, too."""
        self._drop_attributes = drop_attributes
        self.told = LruDict[int, object](TOLD_MAX)
        """The ACLs that the kernel may cache; None: they are outdated, and will be dropped."""
        # The kernel asks right after a lookup, whose reply the client does not keep. Some kernels also ask
        # for the root's ACL in each path.
        self._shown = LruDict[int, _Shown](SHOWN_MAX)
        self._timers: dict[int, trio.CancelScope] = {}
        self._marks = Marks(JournalKind.ACL)

    def keep_in(self, journal: Journal) -> None:
        """Use the journal from now on. All that earlier processes have told counts as outdated."""
        self.told.update(dict.fromkeys(self._marks.keep_in(journal)))

    async def drop_outdated(self) -> None:
        """After a takeover: have the kernel drop the ACLs of earlier processes."""
        for count, inode in enumerate([inode for inode, acls in self.told.items() if acls is None]):
            if count % _DROPS_AT_ONCE == 0:
                await trio.lowlevel.checkpoint()
            self._drop(inode)

    def known_value(self, filesystem: FileSystem, inode: int, name: bytes) -> bytes | None:
        """An inline attribute for the kernel; empty if there is none. None: the master must be asked."""
        state = filesystem.inodes.states.get(inode)
        if state is not None and name == CAPABILITY:
            # Asked before each write. An old "none" does no harm: the commit removes capabilities, too.
            has = state.attributes
            if not has.inline_xattrs or name not in inline_values(has):
                return b""
        if (entry := filesystem.known_attributes(inode)) is not None:
            return self.value(entry.attributes, name, entry.cache_s)
        shown = self._shown.get(inode)
        if shown is None or (left_s := shown.until_s - trio.current_time()) <= 0:
            return None
        value = self.value(shown, name, left_s)
        return None if value and name == CAPABILITY else value  # a write here may have removed them

    def value(self, has: Attributes | _Shown, name: bytes, cache_s: float) -> bytes:
        """As `known_value`, from current attributes."""
        if name != CAPABILITY:
            self._tell(has.inode, _acls_of(has), cache_s)
        return has.inline_xattrs and inline_values(has).get(name, b"")

    def shown(self, entry: Entry) -> None:
        """Keep attributes while their lease lasts. The reply to a later change may have overtaken them."""
        has, now_s = entry.attributes, trio.current_time()
        old = self._shown.get(has.inode)
        if old is None or old.change <= has.change or old.until_s < now_s:
            new = _Shown(has.inode, has.mode, has.gid, has.inline_xattrs, has.change, now_s + entry.cache_s)
            self._shown.put(has.inode, new)

    def are_outdated(self, has: Attributes) -> bool:
        """Whether the kernel may cache other ACLs than these attributes have."""
        return has.inode in self.told and self._differs(has.inode, _acls_of(has))

    def expired(self, inodes: Iterable[int]) -> None:
        """Forget the attributes of these inodes: they change, or the mount gives up their leases."""
        for inode in inodes:
            self._shown.pop(inode, None)

    def dropped(self, inode: int) -> None:
        """The kernel drops an inode's ACLs."""
        self.told.pop(inode, None)
        self._marks.discard(inode)
        self.expired((inode,))
        if inode in self._timers:
            self._timers.pop(inode).cancel()

    def _tell(self, inode: int, acls: object, cache_s: float) -> None:
        if inode in self.told:
            self._differs(inode, acls)
            return
        if len(self.told) >= TOLD_MAX:
            self._drop(next(iter(self.told)))
        self.told[inode] = acls
        self._marks.add((inode,))
        if inode == ROOT_INODE:  # it has no name to revalidate, so getfacl(1) would show the old ACL
            self._drop_later(inode, max(cache_s, _TAKEN_S))

    def _differs(self, inode: int, acls: object) -> bool:
        told = self.told[inode]
        if told is not None and told != acls:
            self.told[inode] = None
            self._drop_later(inode, _TAKEN_S)
        return told != acls

    def _drop(self, inode: int) -> None:
        self._drop_attributes(inode)
        self.dropped(inode)

    def _drop_later(self, inode: int, wait_s: float) -> None:
        async def run() -> None:
            with scope:
                await trio.sleep(wait_s)
                self._drop(inode)

        if inode in self._timers:
            self._timers[inode].cancel()
        scope = self._timers[inode] = trio.CancelScope()
        trio.lowlevel.spawn_system_task(run)
