"""Writes the tree of a state into the target."""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import NamedTuple

from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.mirrors import SET_ASIDE_NAME
from wormfs.core.model.records import Inode
from wormfs.core.namespace.own_names import SUPERSEDED_NAME
from wormfs.core.namespace.xattrs import inline_values, ordinary_names
from wormfs.core.walk import Search, items_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rescue import target
from wormfs.rescue.content import Copied, RescuedContent
from wormfs.rescue.report import RescueFinding, RescueReport

_PAGE = 1000


class _Entry(NamedTuple):
    """A name that is to be made in the open directory."""

    name: bytes  # in the target
    row: Inode
    finding: RescueFinding  # with its paths; it is reported if anything is lost


class RescueWalk:
    """One walk through all names. It keeps one directory open, so that a tree may have any depth."""

    def __init__(self, state: SqliteState, content: RescuedContent, top: int, report: RescueReport) -> None:
        """`top`: a descriptor of the target."""
        self._state = state
        self._content = content
        self._top = top
        self._report = report
        self._here = -1
        self._directories = {ROOT_INODE}
        self._linked: dict[int, RescueFinding | None] = {}  # inodes with several names; None: whole

    async def write(self) -> None:
        """Raises OSError when the target fails."""
        root = self._state.inodes.get(ROOT_INODE)
        if root is None:
            return
        query = "SELECT total(allocated_bytes) FROM inodes WHERE inode IN (SELECT inode FROM entries)"
        self._report.begin("copying files", int(self._state.connection.execute(query).fetchone()[0]), "bytes")
        self._here = target.open_directory(target.FILES, self._top)
        top = _Entry(target.FILES, root, RescueFinding("lost", ROOT_INODE, b"/", target.FILES))
        try:
            for name, row, finding in items_of(self._fill(top)):
                with self._unless_refused(finding):
                    if row.inode in self._linked:
                        self._link_again(name, finding)
                    else:
                        await self._make(name, row, finding)
        finally:
            os.close(self._here)

    def _fill(self, directory: _Entry) -> Search[_Entry]:
        """Make the directories in the open one, and yield all other entries. Leaves the directory."""
        for name, inode in self._entries(directory.row.inode):
            entry = self._checked(directory.finding, name, inode)
            if entry is not None and not entry.row.is_dir:
                yield entry
            elif entry is not None and self._enter(entry):
                yield self._fill(entry)
        self._go(b"..")
        self._set_attributes(*directory)

    def _entries(self, directory: int) -> Iterator[tuple[bytes, int]]:
        if aside := self._state.names.get(directory, SET_ASIDE_NAME):
            yield b"%s-%d" % (SUPERSEDED_NAME, aside), aside
        after = b""
        while page := self._state.names.page(directory, after, _PAGE):
            yield from page
            after = page[-1][0]

    def _go(self, name: bytes) -> None:
        left, self._here = self._here, target.open_directory(name, self._here)
        os.close(left)

    def _checked(self, above: RescueFinding, name: bytes, inode: int) -> _Entry | None:
        """An entry of the catalog under a safe name. None: it is reported as lost."""
        safe = name if target.is_safe(name) else b"unsafe-name-%d-%d" % (inode, len(self._report.findings))
        path = b"/" + name if above.inode == ROOT_INODE else above.path + b"/" + name
        finding = RescueFinding("lost", inode, path, above.saved_as + b"/" + safe)
        row = self._state.inodes.get(inode)
        if row is None or inode in self._directories:
            self._lose(finding, "the catalog has no such inode, or has this directory twice")
            return None
        if safe != name:
            self._report.findings.append(replace(finding, fate="renamed", why="no file may have this name"))
        return _Entry(safe, row, finding)

    def _enter(self, directory: _Entry) -> bool:
        with self._unless_refused(directory.finding):
            os.mkdir(directory.name, 0o700, dir_fd=self._here)
            self._go(directory.name)
            self._directories.add(directory.row.inode)
            self._report.directories += 1
            return True
        return False

    @contextmanager
    def _unless_refused(self, finding: RescueFinding) -> Iterator[None]:
        """An entry that the target does not take is reported, and the walk goes on."""
        try:
            yield
        except (OSError, ValueError) as error:
            if getattr(error, "errno", 0) in target.FATAL:
                raise
            self._lose(finding, f"the target does not take it: {getattr(error, 'strerror', error)}")

    def _lose(self, finding: RescueFinding, why: str) -> None:
        finding.fate, finding.saved_as, finding.why = "lost", b"", why
        self._report.findings.append(finding)

    def _link_again(self, name: bytes, finding: RescueFinding) -> None:
        first = self._linked[finding.inode]
        if first is not None:
            self._report.findings.append(replace(first, path=finding.path))
            return
        source = b"%s/%d" % (target.WORK, finding.inode)
        os.link(source, name, src_dir_fd=self._top, dst_dir_fd=self._here, follow_symlinks=False)
        self._report.whole_files += 1

    async def _make(self, name: bytes, row: Inode, finding: RescueFinding) -> None:
        if row.is_file:
            if not await self._make_file(name, row, finding):
                self._linked[row.inode] = finding
                return
        elif stat.S_ISLNK(row.mode):
            os.symlink(row.target, name, dir_fd=self._here)
        else:
            os.mknod(name, stat.S_IFMT(row.mode) | 0o600, row.rdev, dir_fd=self._here)
        if row.nlink > 1:  # a short path to it, for its other names
            with suppress(OSError):  # on a target without hard links each name gets a copy
                short = b"%s/%d" % (target.WORK, row.inode)
                os.link(name, short, src_dir_fd=self._here, dst_dir_fd=self._top, follow_symlinks=False)
                self._linked[row.inode] = None
        self._set_attributes(name, row, finding)
        self._report.whole_files += 1

    async def _make_file(self, name: bytes, row: Inode, finding: RescueFinding) -> bool:
        """False if bytes are missing: then the file is not in the tree, where it would pass for whole."""
        copied: Copied | None = None
        descriptor = target.create_file(name, self._here)
        try:
            copied = await self._content.copy(row, descriptor)
        finally:
            os.close(descriptor)
            if copied is None or (copied.missing and not copied.written_bytes):
                os.unlink(name, dir_fd=self._here)
        self._report.advance(row.allocated_bytes)
        self._report.written_bytes += copied.written_bytes
        if not copied.missing:
            return True
        finding.missing = copied.missing
        if not copied.written_bytes:
            self._lose(finding, copied.why)
            return False
        finding.fate, finding.why = "partial", copied.why
        finding.saved_as = b"%s/%d-%s" % (target.PARTIAL, row.inode, name[-200:])
        os.rename(name, finding.saved_as, src_dir_fd=self._here, dst_dir_fd=self._top)
        self._report.findings.append(finding)
        return False

    def _set_attributes(self, name: bytes, row: Inode, finding: RescueFinding) -> None:
        inodes = self._state.inodes
        xattrs = {
            key: inodes.xattr(row.inode, key) or b"" for key in ordinary_names(inodes.xattr_names(row.inode))
        }
        failed = target.set_attributes(name, self._here, row, xattrs | inline_values(row))
        if os.geteuid() and failed.pop("owner", ""):
            self._report.note("files of other users belong to you now: only root can set owners")
        if failed:
            why = "; ".join(f"{what}: {cause}" for what, cause in failed.items())
            self._report.findings.append(replace(finding, fate="attributes", why=why))
