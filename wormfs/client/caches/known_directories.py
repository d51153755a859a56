"""Caches the attributes of directories, and knows which names a directory does not have.

The kernel drops a directory's attributes at each change in the directory, and asks for them before it uses
the directory again. It also looks a name up before it makes or moves something under that name. The client
answers both requests without the master:

- *attributes* come with the replies to this mount's changes, and with the recalls for those of other mounts;
- *names*: if this mount made a directory, or listed all of it, the client knows every name that may be in it.
  The client then adds each name that this mount makes there, and each name in a recall.

Invariants:
- What is cached came with a read lease, and is dropped when that lease ends. A recall of some names
  leaves the lease, and does not prolong it.
- Cached attributes include every change that the client knows of. So a reply's attributes are kept only if
  they are newer than the cached ones, or if the request was *alone*: no change became known meanwhile.
- A name is removed only by a removal that was alone.
"""

from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from wormfs.client.content.entries import Entry
from wormfs.core.lru import LruDict
from wormfs.rpc.v1 import types_pb2

KEPT_MAX = 1024
NAMES_MAX_BYTES = 32 << 20
"""The limit for the names of all directories together, in memory."""
_NAME_BYTES = 100  # a bytes object, and its place in a set that is never less than a quarter full
LIST_AT = 8
"""A directory is listed after so many lookups of missing names, and whenever their count has doubled."""
NAMES_PER_LOOKUP = 64
"""Listing so many names costs about as much as one lookup."""
LISTED_MAX = 8192


@dataclass(slots=True)
class _Directory:
    until_s: float = 0.0  # the end of its read lease; 0: no reply has brought one yet
    attributes: types_pb2.Attributes | None = None
    names: set[bytes] | None = None  # collected from the start of a listing on, whose reply may lack some
    has_all_names: bool = False
    name_bytes: int = 0  # removed names count, too: a Python set frees no memory
    changes: int = 0


class PendingRequest(NamedTuple):
    """A request about a directory, with the number of the directory's changes when it was sent."""

    inode: int
    directory: _Directory
    changes: int


class KnownDirectories:
    """A cache of directory attributes and of missing names. Times are in seconds of `clock_s`."""

    def __init__(self, clock_s: Callable[[], float], changing: Container[int], *, names: bool) -> None:
        """`changing`: the directories in which commands of this mount are under way.

        `names=False`: cache no names. Names need a kernel that sends one change at a time.
        """
        self._clock_s = clock_s
        self._changing = changing
        self._keeps_names = names
        self._known = LruDict[int, _Directory](KEPT_MAX)
        self._name_bytes = 0
        self._not_found = LruDict[int, int](KEPT_MAX)  # by directory, since its names were known

    # --- asking -------------------------------------------------------------------------------

    def __contains__(self, inode: int) -> bool:
        return inode in self._known

    def attributes(self, inode: int) -> Entry | None:
        """The directory's attributes, and for how long they may be cached; None when they are not known."""
        known = self._known.get(inode)
        if known is None or known.attributes is None:
            return None
        left_s = known.until_s - self._clock_s()
        return Entry(known.attributes, left_s) if left_s > 0 else None

    def lacks(self, inode: int, name: bytes) -> bool:
        """True if the directory has no such name. False if it has, or if that is not known."""
        known = self._known.get(inode)
        if known is None or not known.has_all_names or name in (known.names or ()):
            return False
        return known.until_s > self._clock_s() and inode not in self._changing

    def not_found(self, inode: int) -> int:
        """Count a missing name that the master was asked for. Returns how many names to list now, or 0."""
        if not self._keeps_names or self.lacks(inode, b"/"):  # all names are known
            return 0
        count = self._not_found.pop(inode, 0) + 1
        self._not_found.put(inode, count)
        is_due = count >= LIST_AT and count.bit_count() == 1 and count * NAMES_PER_LOOKUP <= LISTED_MAX
        return count * NAMES_PER_LOOKUP if is_due else 0

    # --- replies ------------------------------------------------------------------------------

    def begin(self, inode: int, *, lists: bool = False) -> PendingRequest:
        """Note a request that is about to be sent. `lists`: its reply may have all names."""
        known = self._known.get(inode)
        if known is None or 0 < known.until_s <= self._clock_s():
            self.drop(inode)
            known = _Directory()
        if (evicted := self._known.put(inode, known)) is not None:
            self._name_bytes -= evicted.name_bytes
        if lists and self._keeps_names and known.names is None:
            known.names = set()
        return PendingRequest(inode, known, known.changes)

    def described(
        self,
        request: PendingRequest,
        attributes: types_pb2.Attributes,
        trusted_s: float,
        removed: bytes = b"",
    ) -> None:
        """A reply has the directory's attributes, and a lease for `trusted_s`. It may have removed a name."""
        known = request.directory
        if not self._prolong(request, trusted_s):
            self.changed(request.inode)
            return
        is_alone = known.changes == request.changes
        if is_alone if known.attributes is None else attributes.change >= known.attributes.change:
            known.attributes = attributes
        if is_alone and known.names:
            known.names.discard(removed)
        known.changes += 1

    def listed(self, request: PendingRequest, names: Iterable[bytes], trusted_s: float) -> None:
        """The directory had these names and no others when the master replied."""
        if self._keeps_names and self._prolong(request, trusted_s):
            request.directory.has_all_names = True
            self._not_found.pop(request.inode, None)
            self.add_names(request.inode, names)

    def made(self, inode: int, trusted_s: float) -> None:
        """This mount made the directory. It is empty, unless a change in it has overtaken the reply."""
        if inode not in self._known:
            self.listed(self.begin(inode, lists=True), (), trusted_s)

    def _prolong(self, request: PendingRequest, trusted_s: float) -> bool:
        """Take the lease of a reply. False if that lease has ended already."""
        known, now_s = request.directory, self._clock_s()
        if trusted_s <= 0 or self._known.get(request.inode) is not known:
            return False
        if known.until_s <= now_s:  # changes before this lease may have caused no recall
            known.attributes, known.has_all_names = None, False
        known.until_s = now_s + trusted_s
        return True

    # --- changes ------------------------------------------------------------------------------

    def changed(self, inode: int, attributes: types_pb2.Attributes | None = None) -> None:
        """An inode has changed, or may have. `attributes`: its new ones, if a recall has them."""
        if (known := self._known.get(inode)) is not None:
            known.attributes = attributes
            known.changes += 1

    def add_names(self, inode: int, names: Iterable[bytes]) -> None:
        """These names may exist now."""
        known = self._known.get(inode)
        if known is None or known.names is None:
            return
        new = set(names) - known.names
        size_bytes = sum(map(len, new)) + len(new) * _NAME_BYTES
        known.names |= new
        known.name_bytes += size_bytes
        self._name_bytes += size_bytes
        while self._name_bytes > NAMES_MAX_BYTES:
            self.drop(next(iter(self._known)))

    def drop(self, inode: int) -> None:
        """The directory's lease was recalled."""
        if (known := self._known.pop(inode, None)) is not None:
            self._name_bytes -= known.name_bytes

    def clear(self) -> None:
        """No lease can be trusted."""
        self._known.clear()
        self._name_bytes = 0
