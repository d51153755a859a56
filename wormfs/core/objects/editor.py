"""Changes the names in a bucket's directory, through the same rules as a mount.

A draft composes several rules into one decision: each rule sees what the earlier ones have decided.
"""

import stat
from collections import defaultdict
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any, cast

from wormfs.core.apply import apply
from wormfs.core.auth.acls import inherited, mode_without_acl
from wormfs.core.auth.permissions import WRITE, User, check_remove
from wormfs.core.errors import S3Error
from wormfs.core.events import EntryRemoved, EntryRenamed, Event, XattrSet
from wormfs.core.limits import XATTR_VALUE_MAX_BYTES
from wormfs.core.model.inline_xattrs import unpack_inline
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE, check_changeable, check_not_immutable
from wormfs.core.model.records import Inode
from wormfs.core.namespace.changes import decide_make_node, decide_remove_dir, decide_set_attr, decide_unlink
from wormfs.core.namespace.renaming import RENAME_NOREPLACE, decide_rename
from wormfs.core.objects.keys import Names, escaped_file, is_plain, split_key
from wormfs.core.objects.records import RECORD_XATTR, ObjectRecord, pack_record
from wormfs.core.objects.tree import HIDDEN, VERSIONS, BucketTree, Stored
from wormfs.core.retention.rules import decide_release, is_sealed, own_rule
from wormfs.core.state import At, Decision, InodesView, NamesView, State, StateView, Touch

_NO_SETTINGS = SimpleNamespace(of_directories={})
IMPLICIT = ObjectRecord(is_implicit=True)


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

    def merge(self, child: Draft) -> None:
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


def _mode_below(holder: Inode) -> int:
    """The mode that S3 asks for in a directory: the directory's own, unless a default ACL decides."""
    has_default = unpack_inline(holder.inline_xattrs).default_acl
    return holder.mode | 0o777 if has_default else mode_without_acl(holder) | 0o700


def _has_own_acls(row: Inode, holder: Inode) -> bool:
    """Whether a directory would get other ACLs if a later PUT made it again."""
    mode, acls = inherited(holder.inline_xattrs, _mode_below(holder))
    return row.inline_xattrs != acls or bool(acls and (row.mode ^ mode) & 0o777)


def _owner_text(row: Inode) -> str:
    return f"{row.uid}:{row.gid}"


class BucketEditor(BucketTree):
    """A bucket with the changes of one command. After an error the editor must be dropped."""

    def __init__(self, view: StateView, at: At, root: int, user: User | None) -> None:
        self.draft, self.at = Draft(view, at), at
        super().__init__(self.draft.view, root, user)

    def owner_in(self, holder: Inode) -> tuple[int, int]:
        """The uid and gid of a new inode. What root puts into a user's directory is that user's."""
        if self.user is None:
            return holder.uid, holder.gid
        return self.user.uid, holder.gid if holder.mode & stat.S_ISGID else self.user.gid

    def make(self, parent: int, name: bytes, mode: int, uid: int, gid: int) -> Inode:
        """Make a directory or an empty file."""
        made = decide_make_node(self.view, self.at, parent=parent, name=name, mode=mode, uid=uid, gid=gid)
        self.draft.add(made)
        assert made.inode is not None
        return made.inode

    def set_xattr(self, inode: int, name: bytes, value: bytes) -> None:
        """Set one of S3's attributes. The caller has checked that the inode may change."""
        if len(value) > XATTR_VALUE_MAX_BYTES:
            raise S3Error.of("MetadataTooLarge", f"at most {XATTR_VALUE_MAX_BYTES} bytes can be stored")
        self.draft.add(Decision((XattrSet(inode, name, value),), touched=(Touch(inode),)))

    def set_record(self, inode: int, record: ObjectRecord) -> None:
        """Store a record, which is valid until another command changes the inode."""
        self.set_xattr(inode, RECORD_XATTR, pack_record(record._replace(change=self.at.sequence)))

    def make_directories(self, path: Names) -> Inode:
        """As `mkdir -p`. A file with the name of a new directory moves to its escaped name."""
        rows = self.walk(path)
        if path[:2] == VERSIONS:
            for row in rows[len(VERSIONS) :]:
                self._close(row)
        holder = rows[-1]
        for depth in range(len(rows), len(path) + 1):
            name = path[depth - 1]
            if self.child(holder.inode, name) is not None:
                self._move_aside(path[:depth])
            if path[0] == HIDDEN:  # versions of private files must not become readable through a mount
                owner = (0, 0) if path[:depth][:2] == VERSIONS else (self.root.uid, self.root.gid)
                holder = self.make(holder.inode, name, stat.S_IFDIR | 0o700, *owner)
            else:
                holder = self.make(holder.inode, name, _mode_below(holder), *self.owner_in(holder))
            self.set_record(holder.inode, IMPLICIT._replace(owner=_owner_text(holder)))
        return holder

    def _close(self, row: Inode) -> None:
        """Take a directory of versions from a user who has made it, or who got it from release 0.5.0."""
        if row.uid or row.mode & 0o077:
            self.draft.add(decide_set_attr(self.view, self.at, inode=row.inode, mode=0o700, uid=0, gid=0))

    def _move_aside(self, path: Names) -> None:
        found = self.file(path) if is_plain(path[-1]) else None
        if found is None:
            raise _conflict(path)
        self.check_removal(found.parent, found.row)
        target = path[:-1] + escaped_file(path[-1])
        self.drop_shadowed(target)
        self.move(found, target)

    def drop_shadowed(self, path: Names) -> None:
        """Remove an escaped file which a mount has superseded, by writing one with the plain name."""
        if (found := self.file(path)) is not None:
            self.check_removal(found.parent, found.row)
            self.remove(found)

    def free_path(self, key: bytes) -> Names:
        """The path for the file of a key that has no current object. A symlink there is replaced."""
        names, last = split_key(key)
        if is_plain(last):
            holder = self.directory(names)
            row = holder and self.child(holder.inode, last)
            if holder is None or row is None:
                return (*names, last)
            if not row.is_dir:
                self.check_removal(holder.inode, row)
                self.draft.add(decide_unlink(self.view, self.at, parent=holder.inode, name=last))
                return (*names, last)
        return names + escaped_file(last)

    def check_writable(self, key: bytes) -> Inode:
        """Check that the user may add the key. Returns its nearest directory."""
        holder = self.nearest_directory(key)
        self.check(holder, WRITE)
        return holder

    def check_removal(self, parent: int, row: Inode) -> None:
        """Check that the user may take an inode out of a directory."""
        if self.user is not None:
            check_remove(self.user, self.row(parent), row)

    def move(self, found: Stored, path: Names) -> None:
        """Give a file another name, which is free. Its record stays valid."""
        holder, inode, name = self.make_directories(path[:-1]), found.row.inode, found.path[-1]
        if self.child(holder.inode, path[-1]) is not None:
            raise _conflict(path)
        if is_sealed(found.row) and found.record.has_object_lock:
            check_changeable(self.row(found.parent))
            check_not_immutable(holder)
            event = EntryRenamed(found.parent, name, holder.inode, path[-1], inode, 0, False)
            touched = Touch(found.parent, (name,)), Touch(holder.inode, path[-1:]), Touch(inode)
            moved = Decision((event,), touched=touched)
        else:
            moved = decide_rename(
                self.view,
                self.at,
                parent=found.parent,
                name=name,
                new_parent=holder.inode,
                new_name=path[-1],
                flags=RENAME_NOREPLACE,
            )
        self.draft.add(moved)
        self.set_record(inode, found.record)

    def remove(self, found: Stored, *, bypass_governance: bool = False) -> None:
        """Remove a file for good. A directory only ceases to be an object: `prune` removes it."""
        inode, name = found.row.inode, found.path[-1]
        if found.row.is_dir:
            check_changeable(found.row)
            self.set_record(inode, IMPLICIT)
            return
        if is_sealed(found.row):
            self.draft.add_opaque(
                decide_release(self.view, self.at, inode=inode, bypass_governance=bypass_governance)
            )
        self.draft.add(decide_unlink(self.view, self.at, parent=found.parent, name=name))

    def remove_upload(self, upload: Stored, parts: list[tuple[bytes, int]]) -> None:
        """Remove the directory of an upload, which has these names."""
        directory = upload.row.inode
        for name, inode in parts:
            row = self.row(inode)
            check_changeable(row)
            if row.is_dir:
                raise _conflict((*upload.path, name))
        # Not through the draft: there may be 10,000 parts, and no later rule looks at them.
        self.draft.append(
            [EntryRemoved(directory, *each) for each in parts], [Touch(directory, tuple(dict(parts)))]
        )
        touched = Touch(upload.parent, upload.path[-1:]), Touch(directory)
        self.draft.add(Decision((EntryRemoved(upload.parent, upload.path[-1], directory),), touched=touched))
        self.prune(upload.path[:-1])

    def prune(self, path: Names, deleted: int = 0) -> None:
        """Remove the empty implicit directories at the end of a path, unless they have rights of their own.

        `deleted`: a directory that the request names. Its mode and its owner do not keep it.
        """
        rows = self.walk(path)
        for depth in range(len(rows) - 1, 0, -1):
            row, holder, name = rows[depth], rows[depth - 1], path[depth - 1]
            if (
                self.view.names.has_any(row.inode)
                or not self.record(row).is_implicit
                or self._has_settings(row)
            ):
                return
            if path[0] != HIDDEN and (
                _has_own_acls(row, holder)
                or (row.inode != deleted and self._has_own_access(row, holder))
                or self._guards_versions(path[:depth], row, holder)
            ):
                return
            if (row.flags | holder.flags) & (IMMUTABLE | APPEND_ONLY):
                return
            self.draft.add(decide_remove_dir(self.view, self.at, parent=holder.inode, name=name))
            if path[0] != HIDDEN and is_plain(name) and self._move_back(path[:depth], holder):
                return

    def _has_own_access(self, row: Inode, holder: Inode) -> bool:
        """Whether a directory has another mode than a PUT would give it, or was given away."""
        mode = inherited(holder.inline_xattrs, _mode_below(holder))[0]
        made_for = self.record(row).owner or "{}:{}".format(*self.owner_in(holder))  # 0.5.0 noted none
        return row.mode != mode or _owner_text(row) not in (made_for, _owner_text(holder))

    def _guards_versions(self, path: Names, row: Inode, holder: Inode) -> bool:
        """Whether old versions below a directory would get other readers or writers without it."""
        differs = (row.mode, row.uid, row.gid) != (holder.mode, holder.uid, holder.gid)
        differs |= row.inline_xattrs != holder.inline_xattrs
        return differs and self.directory(VERSIONS + path) is not None

    def _has_settings(self, row: Inode) -> bool:
        """Whether an admin has set something for a directory, which would be lost with it."""
        view, inode = self.view, row.inode
        return bool(
            row.policy
            or inode in view.quotas.all
            or inode in view.space_settings.of_directories
            or own_rule(view, inode)
        )

    def _move_back(self, path: Names, holder: Inode) -> bool:
        """Give a file the plain name that a directory had taken from it."""
        escaped = escaped_file(path[-1])
        found = self.child(holder.inode, escaped[0]) and self.file(path[:-1] + escaped)
        if not found or found.row.flags & (IMMUTABLE | APPEND_ONLY):
            return False
        if is_sealed(found.row) and not found.record.has_object_lock:  # retention forbids the rename
            return False
        self.move(found, path)
        self.prune(found.path[:-1])
        return True


def _conflict(path: Names) -> S3Error:
    shown = b"/".join(path).decode(errors="replace")
    return S3Error.of("PathConflict", f"{shown!r} is in the way, and is no object: remove it through a mount")
