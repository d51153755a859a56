"""Composes several rules into one decision: each rule sees what the earlier ones have decided."""

from collections import defaultdict
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any, cast

from wormfs.core.apply import apply
from wormfs.core.events import Event
from wormfs.core.model.records import Inode
from wormfs.core.state import At, Decision, InodesView, NamesView, State, StateView, Touch

_NO_SETTINGS = SimpleNamespace(of_directories={})


class _Inodes:
    """Implements what rules and events for names use of `Inodes`."""

    def __init__(self, base: InodesView) -> None:
        self._base = base
        self._first_new = self.next_number = base.next_number
        self.inline_xattrs_used = base.inline_xattrs_used
        self.rows: dict[int, Inode] = {}
        self.xattrs: dict[tuple[int, bytes], bytes] = {}

    def get(self, inode: int) -> Inode | None:
        return self.rows.get(inode) or self._base.get(inode)

    def xattr(self, inode: int, name: bytes) -> bytes | None:
        if inode >= self._first_new or (inode, name) in self.xattrs:
            return self.xattrs.get((inode, name))
        return self._base.xattr(inode, name)

    def put(self, row: Inode) -> None:
        self.rows[row.inode] = row

    def use_number(self, inode: int) -> None:
        self.next_number = max(self.next_number, inode + 1)

    def put_xattr(self, inode: int, name: bytes, value: bytes) -> None:
        self.xattrs[inode, name] = value

    def add_orphan(self, inode: int) -> None:
        """No rule asks for orphans."""

    delete_orphan = add_orphan


class _Names:
    """Implements `NameTable`."""

    def __init__(self, base: NamesView) -> None:
        self._base = base
        self.changed: defaultdict[int, dict[bytes, int | None]] = defaultdict(dict)

    def get(self, parent: int, name: bytes) -> int | None:
        changed = self.changed.get(parent, {})
        return changed[name] if name in changed else self._base.get(parent, name)

    def has_any(self, parent: int) -> bool:
        return bool(self.page(parent, b"", 1))

    def page(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
        changed = self.changed.get(parent, {})
        names = dict(self._base.page(parent, after, limit + len(changed))) | changed
        return sorted([(name, inode) for name, inode in names.items() if inode and name > after])[:limit]

    def put(self, parent: int, name: bytes, inode: int) -> None:
        self.changed[parent][name] = inode

    def delete(self, parent: int, name: bytes, _inode: int) -> None:
        self.changed[parent][name] = None


class Draft:
    """The state with changes of inodes and names that are not logged yet. The real state stays unchanged."""

    def __init__(self, base: StateView, at: At) -> None:
        self._base = base
        self.at = at
        self.inodes, self.names = _Inodes(base.inodes), _Names(base.names)
        # `apply` gets nothing through which it could reach the real state.
        parts = SimpleNamespace(inodes=self.inodes, names=self.names, space_settings=_NO_SETTINGS)
        self._state = cast("State", parts)
        self.events: list[Event] = []
        self._touched: list[Touch] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._base, name)

    @property
    def view(self) -> StateView:
        """For rules."""
        return cast("StateView", self)

    def add(self, decision: Decision) -> None:
        """Add a decision that changes names or attributes, or sets extended attributes."""
        for event in decision.events:
            apply(self._state, event, self.at)
        self.append(decision.events, decision.touched)

    def add_opaque(self, decision: Decision) -> None:
        """Add any other decision. Of its effects, later rules see only `decision.inode`."""
        if decision.inode is not None:
            self.inodes.put(decision.inode)
        self.append(decision.events, decision.touched)

    def append(self, events: Iterable[Event], touched: Iterable[Touch] = ()) -> None:
        """Add events that later rules need not see."""
        self.events += events
        self._touched += touched

    def merge(self, child: "Draft") -> None:
        """Add all of a draft that was made on top of this one."""
        self.inodes.rows |= child.inodes.rows
        self.inodes.xattrs |= child.inodes.xattrs
        self.inodes.next_number = child.inodes.next_number
        for parent, names in child.names.changed.items():
            self.names.changed[parent] |= names
        self.append(child.events, child._touched)

    def decision(self, result: object = None) -> Decision:
        """All that was added. Nobody can have cached the new inodes, so they are not among the touched."""
        first_new, touched = self._base.inodes.next_number, dict[int, Touch]()
        for each in self._touched:
            if each.inode < first_new:
                old = touched.get(each.inode, each)
                names = tuple(dict.fromkeys(old.names + each.names))
                touched[each.inode] = Touch(each.inode, names, data=old.data or each.data)
        return Decision(tuple(self.events), touched=tuple(touched.values()), result=result)
