"""The state as users see it: the target of a mirror shows its last complete snapshot.

Only the top directory of such a share needs a rule. It keeps its real number, because mounts have that as
their root. Its entries are those of the snapshot, with made-up numbers in MIRROR_SLOT. These stay the same
from one snapshot to the next, so files change under their readers as in any share.
"""

from collections.abc import Iterator
from typing import Any, cast

from wormfs.core.model.mirrors import is_whole
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP, in_mirror, parts_of, real_inode
from wormfs.core.namespace.own_names import SUPERSEDED_NAME
from wormfs.core.objects.records import CONFIGURATION_XATTRS
from wormfs.metadata.state.sqlite_state import SqliteState

_PAGE = 100


class _Part:
    """Passes on what it does not override."""

    def __init__(self, state: SqliteState, base: object) -> None:
        self._state = state
        self._base = base

    def __getattr__(self, name: str) -> Any:
        return getattr(self._base, name)

    def _is_top(self, inode: int) -> bool:
        """Whether a real inode is the top of a share that shows a snapshot."""
        row = self._state.inodes.get(inode) if inode < MADE_UP else None
        return row is not None and self._has_top(row)

    def _has_top(self, row: Inode) -> bool:
        state = self._state
        return bool(state.mirrors.shown(row.share)) and state.shares.all[row.share].inode == row.inode

    def _shown(self, row: Inode) -> Inode:
        then = self._state.inodes.get(in_mirror(row.inode)) if self._has_top(row) else None
        return (
            row if then is None else then._replace(inode=row.inode, parent=row.parent, birth_ns=row.birth_ns)
        )


class _Inodes(_Part):
    def xattr(self, inode: int, name: bytes) -> bytes | None:
        """A bucket's configuration must be that of the objects which it guards."""
        is_shown = name in CONFIGURATION_XATTRS and self._is_top(inode)
        return self._state.inodes.xattr(in_mirror(inode) if is_shown else inode, name)

    def get(self, inode: int) -> Inode | None:
        real = real_inode(inode)
        row = self._state.inodes.get(real if inode == in_mirror(real) and self._is_top(real) else inode)
        return row and self._shown(row)


class _Names(_Part):
    def _left_out(self, top: int) -> bytes | None:
        """The name in a top that is no part of the shown instant."""
        shown = self._state.kept.snapshot_of(parts_of(in_mirror(top)))
        return None if shown is not None and is_whole(shown.note) else SUPERSEDED_NAME

    def get(self, parent: int, name: bytes) -> int | None:
        if not self._is_top(parent):
            return self._state.names.get(parent, name)
        return None if name == self._left_out(parent) else self._state.names.get(in_mirror(parent), name)

    def has_any(self, parent: int) -> bool:
        return bool(self.page(parent, b"", 1))

    def page(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
        if not self._is_top(parent):
            return self._state.names.page(parent, after, limit)
        page = self._state.names.page(in_mirror(parent), after, limit + 1)
        left_out = self._left_out(parent)
        return [each for each in page if each[0] != left_out][:limit]

    def listing(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, Inode]]:
        if not self._is_top(parent):
            return [(name, self._shown(row)) for name, row in self._state.names.listing(parent, after, limit)]
        page = self._state.names.listing(in_mirror(parent), after, limit + 1)
        left_out = self._left_out(parent)
        return [each for each in page if each[0] != left_out][:limit]

    def briefs(
        self, parent: int, first: bytes, xattr: bytes
    ) -> Iterator[tuple[bytes, int, int, int, int, int, bytes | None]]:
        if parent < MADE_UP and not self._is_top(parent):
            yield from self._state.names.briefs(parent, first, xattr)
            return
        found, inodes = self.get(parent, first) if first else None, self._state.inodes
        row = None if found is None else inodes.get(found)
        page = [(first, row)] if row is not None else self.listing(parent, first, _PAGE)
        while page:
            for name, row in page:
                value = inodes.xattr(row.inode, xattr)
                yield name, row.inode, row.mode, row.size_bytes, row.mtime_ns, row.change, value
            page = self.listing(parent, page[-1][0], _PAGE)


class _View(_Part):
    def __init__(self, state: SqliteState) -> None:
        super().__init__(state, state)
        self.inodes, self.names = _Inodes(state, state.inodes), _Names(state, state.names)


def users_view(state: SqliteState) -> SqliteState:
    """For queries only."""
    return cast("SqliteState", _View(state)) if state.mirrors.read_only else state
