"""Copies files and trees between any two directories, by the rules of cp(1) (docs/use/copying.md)."""

import os
import stat
import threading
from collections.abc import Callable
from concurrent import futures
from contextlib import suppress
from typing import Protocol

from wormfs.core.auth.acls import access_of_copy, inherited, joined_acl, mode_without_acl
from wormfs.core.auth.unfinished_copies import Narrowed, narrowed
from wormfs.core.errors import (
    ExistsError,
    InvalidError,
    IsADirectoryWormError,
    NotDirectoryError,
    NotPermittedError,
    UnavailableError,
)
from wormfs.core.model.inline_xattrs import ACCESS_ACL, DEFAULT_ACL
from wormfs.core.namespace.replacement import SET_ID, inherited_access
from wormfs.core.namespace.xattrs import inline_values
from wormfs.core.walk import Visit, walk
from wormfs.fs.tree import PIECE_BYTES
from wormfs.fs.trees.directory import Directory, FileContent, TreeEntry, TreeInode

TOGETHER_MIN = 16
"""So many short files in a row are uploaded side by side, and then share commits, or packs too."""
TOGETHER_MAX = 1024
THREADS = 64


class Observer(Protocol):
    """Is told how a copy goes."""

    def begin_file(self, name: bytes, size_bytes: int) -> None:
        """The next file is about to be copied."""

    def advance(self, amount: int) -> None:
        """So many more bytes are copied."""

    def leave_out(self, path: str) -> None:
        """A device, pipe or socket in a tree is not copied."""


class TreeCopier:
    """Copies with the caller's permissions, and stops at the first error: a WormError or an OSError."""

    def __init__(self, observer: Observer, *, recursive: bool, for_other: bool = False) -> None:
        """`recursive`: also directories, and all with its modes, ACLs, times and owners, as `cp -rp`.

        `for_other`: the caller is not this process's user, so only the target knows which owners it may set.
        """
        self._sets_owners = for_other or os.geteuid() == 0
        self._observer = observer
        self.recursive = recursive
        self._top: tuple[Directory, TreeEntry] | None = None  # of the copy, with the directory that has it

    def copy(self, source: Directory, entry: TreeEntry, target: Directory, name: bytes) -> None:
        """Copy one entry of `source` to `name` in `target`. A symlink of that name is not followed."""
        if entry.is_directory:
            if not self.recursive:
                raise IsADirectoryWormError(f"{source.shown(entry.name)} is a directory; copy it with -r")
            self._top = None
            walk(self._copy_directory(source, entry, target, name))
        elif stat.S_ISLNK(entry.mode):
            self._copy_symlink(source, entry, target, name)
        else:
            self._copy_file(source, entry, target, name)

    def write(self, content: FileContent, target: Directory, name: bytes, umask: int = 0) -> None:
        """Make or replace a file, in one step. `umask`: for a new file from a stream."""
        there = target.lookup(name)
        if there is not None and there.is_directory:
            raise IsADirectoryWormError(f"{target.shown(name)}: is a directory")
        if there is not None and not (stat.S_ISREG(there.mode) or stat.S_ISLNK(there.mode)):
            raise ExistsError(f"{target.shown(name)}: is a device, pipe or socket: remove it first")
        preserves = self.recursive and content.entry is not None
        with target.replacing(name, content, preserves=preserves) as made:
            if preserves and content.entry is not None:
                _preserve(made, content.entry, self._sets_owners)
            elif there is not None and stat.S_ISREG(there.mode):
                _inherit(made, there)
            elif content.entry is not None:
                mode, acl = access_of_copy(content.entry, target.inline_xattrs())
                made.set_mode_and_times(mode, None, {ACCESS_ACL: acl})
            else:
                mode, acls = inherited(target.inline_xattrs(), 0o666 & ~umask, 0o666)
                made.set_mode_and_times(mode, None, {ACCESS_ACL: joined_acl(mode, acls)})

    def _copy_file(self, source: Directory, entry: TreeEntry, target: Directory, name: bytes) -> None:
        def copy() -> None:
            self._observer.begin_file(name, entry.size_bytes)
            with source.reading(entry, self._observer.advance) as content:
                self.write(content, target, name)

        if stat.S_ISREG(entry.mode):
            target.persist(copy)
        else:
            copy_once(copy, target, name)

    def _copy_files(self, source: Directory, entries: list[TreeEntry], target: Directory) -> None:
        """Copy these files, and empty the list. After an error, those under way are finished."""
        # In an exit handler, Python lets nobody import or use a pool of threads.
        if len(entries) < TOGETHER_MIN or not threading.main_thread().is_alive():
            for each in entries:
                self._copy_file(source, each, target, each.name)
        else:
            with futures.ThreadPoolExecutor(THREADS, "upload") as threads:
                list(threads.map(lambda each: self._copy_file(source, each, target, each.name), entries))
        entries.clear()

    def _copy_symlink(self, source: Directory, entry: TreeEntry, target: Directory, name: bytes) -> None:
        target.lookup(name)  # refuses a name that no file may have
        with target.changing(target.put_symlink(name, source.read_link(entry))) as made:
            _preserve(made, entry, self._sets_owners)

    def _copy_directory(self, source: Directory, entry: TreeEntry, target: Directory, name: bytes) -> Visit:
        """Merges into a directory that is there. Its mode comes last: it may forbid writing."""
        self._refuse_own_copy(source, entry)
        made = target.persist(lambda: _writable_directory(target, name, entry, self._sets_owners))
        self._top = self._top or (target, made)
        with source.enter(entry) as inside, target.enter(made) as into:
            uploads, short = into.is_remote and not inside.is_remote, list[TreeEntry]()
            for each in inside.entries():
                is_short = uploads and stat.S_ISREG(each.mode) and each.size_bytes <= PIECE_BYTES
                if not is_short or len(short) == TOGETHER_MAX:
                    self._copy_files(inside, short, into)
                if is_short:
                    short.append(each)
                elif each.is_directory:
                    yield self._copy_directory(inside, each, into, each.name)
                elif stat.S_ISREG(each.mode):
                    self._copy_file(inside, each, into, each.name)
                elif stat.S_ISLNK(each.mode):
                    self._copy_symlink(inside, each, into, each.name)
                else:
                    self._observer.leave_out(inside.shown(each.name))
            self._copy_files(inside, short, into)
        with target.changing(made) as directory:
            _preserve(directory, entry, self._sets_owners)

    def _refuse_own_copy(self, source: Directory, entry: TreeEntry) -> None:
        """Through a mount the target may lie in the source, and the copy would never end.

        A mount shows the cluster's inode numbers. Other numbers may match by chance, so times count too.
        """
        if self._top is not None and entry.inode == self._top[1].inode:
            here, top = source.lookup(entry.name), self._top[0].lookup(self._top[1].name)
            if here is not None and top is not None and here.ctime_ns == top.ctime_ns:
                raise InvalidError(f"{source.shown(entry.name)}: a directory cannot be copied into itself")


def copy_once(copy: Callable[[], None], target: Directory, name: bytes) -> None:
    """Copy from a pipe. Raises UnavailableError where the copy of a file would begin again."""
    has_begun = False

    def is_copied() -> bool:
        nonlocal has_begun
        if has_begun:
            return False
        has_begun = True
        copy()
        return True

    if not target.persist(is_copied):
        raise UnavailableError(
            f"{target.shown(name)}: the master has changed, and a pipe cannot be read twice: "
            "run the command again"
        )


def _writable_directory(target: Directory, name: bytes, source: TreeEntry, sets_owners: bool) -> TreeEntry:
    """A directory that the caller can fill, and that allows others no more than `source` does."""
    there = (old := target.lookup(name)) or target.make_directory(name)
    if not there.is_directory:
        what = "a symlink, which a copy does not follow" if stat.S_ISLNK(there.mode) else "no directory"
        raise NotDirectoryError(f"{target.shown(name)}: is there already and {what}: remove it first")
    present = Narrowed(stat.S_IMODE(there.mode), there.uid)
    mode, uid = (old and narrowed(old, source)) or present
    mode |= stat.S_IRWXU  # an earlier copy or a default ACL may have left it without
    if (mode, uid) != present:
        with suppress(NotPermittedError, PermissionError), target.changing(there) as directory:
            directory.set_mode_and_times(mode, None, {})
            if sets_owners and uid != there.uid:
                directory.set_owner(uid, there.gid)
    return there


def _give(made: TreeInode, uid: int, gid: int) -> tuple[int, int]:
    """Set the owner and the group, or else the group alone, as far as the caller may. Returns the result."""
    had = made.owner
    for wanted in dict.fromkeys([(uid, gid), (had[0], gid)]):
        if wanted == had or made.set_owner(*wanted):
            return wanted
    return had


def _preserve(made: TreeInode, source: TreeEntry, sets_owners: bool) -> None:
    """As `cp -p`: set-id bits are kept only together with the owner and the group."""
    uid, gid = made.owner
    if sets_owners:
        uid = source.uid
    if sets_owners or source.gid in (os.getegid(), *os.getgroups()):
        gid = source.gid
    mode = stat.S_IMODE(mode_without_acl(source))
    if _give(made, uid, gid) != (source.uid, source.gid) and not source.is_directory:
        mode &= 0o777
    if stat.S_ISLNK(source.mode):
        made.set_mode_and_times(None, source, {})
    else:
        names, has = (
            (ACCESS_ACL, DEFAULT_ACL) if source.is_directory else (ACCESS_ACL,),
            inline_values(source),
        )
        made.set_mode_and_times(mode, source, {name: has.get(name, b"") for name in names})


def _inherit(made: TreeInode, replaced: TreeEntry) -> None:
    """Make the new file look as if the old one had been overwritten."""
    kept_bits = stat.S_ISVTX | (0 if os.geteuid() else SET_ID)  # a write by an ordinary user clears set-id
    access = inherited_access(replaced, _give(made, replaced.uid, replaced.gid), kept_bits)
    made.set_mode_and_times(access.mode, None, {ACCESS_ACL: access.acl})
