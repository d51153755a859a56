"""Makes a path equal to a tree in a snapshot, by ordinary requests: so leases hold as for any mount.

A clone begins with nothing at the path. A restore begins with what a second, new snapshot shows there, and
touches only what differs. It removes nothing if it sees ahead that a path cannot be brought back: what
it would remove may be that file under another name, or its successor.
"""

import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial

import trio

from wormfs.core.auth.unfinished_copies import narrowed
from wormfs.core.content.cloning import changes_key, check_clonable, check_restorable
from wormfs.core.errors import NoSpaceError, NotPermittedError, QuotaError, UnavailableError, WormError
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE, check_changeable
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import Shown, parts_of, real_inode
from wormfs.core.namespace.changes import directory
from wormfs.master.pacer import Pacer
from wormfs.master.service import MasterService
from wormfs.master.snapshots.changed_names import ChangedNames
from wormfs.master.snapshots.comparing import PathPair, is_unchanged, pairs
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations import attributes, names
from wormfs.metadata.operations.internal import CLONE_STEP
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import snapshots_pb2 as pb

REPORT_S = 0.2


def _reason(state: SqliteState, error: WormError) -> str:
    """Why a path cannot be changed, without an inode number. The cause may be the directory above it."""
    row = state.inodes.get(real_inode(error.inode)) if error.inode else None
    if row is not None and row.is_dir and row.nlink:
        return error.message.replace(str(error.inode), path_of(state, row.inode).decode(errors="replace"), 1)
    return error.reason or error.message


class TreeCopy:
    """One clone or restore."""

    def __init__(
        self, machine: Machine, master: MasterService, parent: int, path: bytes, *, is_restore: bool
    ) -> None:
        """`path`: what is made equal, without a slash at its end. `parent`: its directory."""
        self._machine = machine
        self._perform = master.perform
        self._path = path
        self._is_restore = is_restore
        self._directories = [parent]  # the real ones, from `parent` down; 0: it is left as it is
        self._copies: dict[int, int] = {}  # of sources with several names
        self._postponed: list[tuple[PathPair, list[int]]] = []  # each with the end of `_directories`
        self._parent = parent
        self._removes: bool | None = None  # None: nothing was to be removed yet
        self._not_empty: set[int] = set()  # directories that keep a reported path
        self._old_slot = 0
        self._changed: ChangedNames | None = None
        self.left_alone = b"/"
        """An entry of the top that is not compared."""
        self.bring_back: Callable[[int, int, bytes], Awaitable[None]] | None = None
        """Gives a directory that has moved a parent and a name. The caller has taken it out of the way."""
        self._progress = pb.CopyProgress()

    async def run(
        self, old: Inode | None, new: Inode, changed: ChangedNames | None = None
    ) -> AsyncGenerator[pb.CopyProgress]:
        """Do it, and report now and then. Paths that cannot be changed are reported, and left.

        `changed`: as for `pairs`; with moves only if `bring_back` is set. Raises StaleError if a snapshot is
        deleted meanwhile, NoSpaceError, UnavailableError.
        """
        self._changed = changed
        progress, pacer, reported_s = self._progress, Pacer(self._machine), 0.0
        self._old_slot = parts_of(old.inode).slot if old is not None else 0
        for pair, may_wait in self._walk(old, new):
            try:
                if pair is not None:
                    await (self._follow_or_postpone(pair) if may_wait else self._follow(pair))
            except NoSpaceError, UnavailableError:
                raise
            except WormError as error:
                assert pair is not None
                reason = self._machine.read(partial(_reason, error=error))
                progress.problems.append(f"{self._shown(pair)}: {reason}")
            if await pacer.rest_if_due() and trio.current_time() > reported_s + REPORT_S:
                reported_s = trio.current_time()
                yield self._report()
        await self._machine.log.wait_durable(self._machine.sequence)
        progress.end = True
        yield self._report()

    async def check_border(self, top: Inode) -> None:
        """Refuse a tree whose data cannot cross the border of an encrypted share. Raises as check_clonable.

        The first file with data decides. A tree without data may cross, and so may inherited files.
        """
        holder, pacer = self._machine.read(partial(directory, inode=self._parent)), Pacer(self._machine)
        if not top.is_dir or not self._machine.read(partial(changes_key, source=top, holder=holder)):
            return
        for pair in self._pairs(None, top):
            if pair.new is not None and pair.new.is_file and pair.new.allocated_bytes:
                name = os.path.basename(self._path)
                self._machine.read(
                    partial(check_clonable, source=pair.new, holder=holder, name=name, old=None)
                )
                return
            await pacer.rest_if_due()

    def _pairs(self, old: Inode | None, new: Inode | None) -> Iterator[PathPair]:
        found = pairs(self._machine, old, new, self._changed)
        return (each for each in found if each.path.partition(b"/")[0] != self.left_alone)

    def _shown(self, pair: PathPair) -> str:
        return os.path.join(self._path, pair.path).rstrip(b"/").decode(errors="replace")

    def _walk(self, old: Inode | None, new: Inode) -> Iterator[tuple[PathPair | None, bool]]:
        """All pairs, and then the postponed ones again. True: it may be postponed. None: time to rest."""
        for pair in self._pairs(old, new):
            if pair.new is None and self._removes is None:
                yield from self._look_ahead(old, new)
            self._progress.compared += not pair.leaves
            yield pair, self._is_restore
        for top, directories in self._postponed:
            self._directories = directories
            for pair in [top._replace(path=b"")] if top.leaves else self._pairs(top.old, top.new):
                yield pair._replace(path=os.path.join(top.path, pair.path).rstrip(b"/")), False

    def _look_ahead(self, old: Inode | None, new: Inode) -> Iterator[tuple[None, bool]]:
        """Decide `_removes`: whether every path of the snapshot that is missing now can be brought back."""
        holders = [self._machine.read(lambda state: directory(state, self._parent))]
        for pair in self._pairs(old, new):
            if pair.leaves:
                holders.pop()
                continue
            if refusal := self._machine.read(partial(self._refusal, pair=pair, holder=holders[-1])):
                because = f"{self._shown(pair)} cannot be brought back: {refusal}"
                self._progress.problems.append(f"nothing newer is removed, because {because}")
                self._removes = False
                return
            if pair.is_dir:  # a new directory will be in the share of the one above, and gets its flags last
                holders.append(pair.old or holders[-1]._replace(flags=0))
            yield None, False
        self._removes = True

    def _refusal(self, state: SqliteState, pair: PathPair, holder: Inode) -> str:
        old, new = pair.old, pair.new
        if new is None:
            return ""
        try:
            if pair.is_dir and old is not None and narrowed(old, new):
                check_changeable(old)
            if old is not None and real_inode(old.inode) == real_inode(new.inode):
                return ""
            if pair.is_dir or not pair.path:
                check_restorable(state, holder.inode, old, new)
            if old is None or not old.is_dir:
                check_clonable(state, new, holder, os.path.basename(pair.path or self._path), old)
        except WormError as error:
            return _reason(state, error)
        return ""

    async def _follow_or_postpone(self, pair: PathPair) -> None:
        """Postpone a path that a quota refuses: later paths may free its space.

        The attributes of the directories above it wait, too. Else its copy would change their times.
        """
        directories = self._directories[-2:]
        below = os.path.join(pair.path, b"")
        if pair.leaves and self._postponed and self._postponed[-1][0].path.startswith(below):
            self._directories.pop()
            self._postponed.append((pair, directories))
            return
        try:
            await self._follow(pair)
        except QuotaError:
            self._postponed.append((pair, directories))

    def _report(self) -> pb.CopyProgress:
        report = pb.CopyProgress()
        report.CopyFrom(self._progress)
        del self._progress.problems[:]
        return report

    async def _follow(self, pair: PathPair) -> None:
        left = self._directories.pop() if pair.leaves else 0
        parent, name = self._directories[-1], os.path.basename(pair.path or self._path)
        old, new = pair.old, pair.new
        enters = pair.is_dir and not pair.leaves
        if enters:
            self._directories.append(0)
        if self._is_restore and parent and not pair.leaves and (enters or not pair.path):
            self._machine.read(lambda state: check_restorable(state, parent, old, new))
        if enters and parent and old is not None:
            await self._narrow(old, new, has_moved=pair.has_moved)
            self._directories[-1] = real_inode(old.inode)
            if pair.has_moved and self.bring_back is not None:
                await self.bring_back(real_inode(old.inode), parent, name)
        elif enters and parent and new is not None:
            self._directories[-1] = await self._clone(new, parent, name, replace=False)
        elif not parent or (pair.leaves and not left) or not (pair.leaves or pair.differs):
            return
        elif new is None:
            await self._remove(parent, name, left)
        elif pair.leaves:
            await self._steps(pb.CloneStepRequest(source=new.inode, inode=left))
        elif new.nlink == 1 or not await self._link(new, parent, name, replace=old is not None):
            made = await self._clone(new, parent, name, replace=old is not None)
            if new.nlink > 1:
                self._copies[new.inode] = made

    async def _narrow(self, old: Inode, new: Inode | None, *, has_moved: bool) -> None:
        """A directory gets its attributes after its entries, and until then must not give them away.

        Raises NotPermittedError if a flag keeps its rights. Nothing below it is restored then.
        """
        if new is not None and (rights := narrowed(old, new, has_moved=has_moved)) is not None:
            request = fs.SetAttrRequest(inode=real_inode(old.inode), mode=rights.mode, uid=rights.uid)
            await self._perform(attributes.SET_ATTR, request)

    async def _remove(self, parent: int, name: bytes, directory: int) -> None:
        """`directory`: its inode, if the name is that of one."""
        if not self._removes:
            return
        if directory in self._not_empty:
            self._not_empty.add(parent)
            return
        try:
            if directory:
                await self._perform(names.REMOVE_DIR, fs.RemoveDirRequest(parent=parent, name=name))
            else:
                await self._perform(names.UNLINK, fs.UnlinkRequest(parent=parent, name=name))
        except NotPermittedError:
            self._not_empty.add(parent)
            raise
        self._progress.changed += 1

    async def _clone(self, source: Inode, parent: int, name: bytes, *, replace: bool) -> int:
        request = pb.CloneStepRequest(source=source.inode, parent=parent, name=name, replace=replace)
        made = await self._steps(request)
        self._progress.changed += 1
        return made

    async def _steps(self, request: pb.CloneStepRequest) -> int:
        """Perform a step, and all that it leaves to do. Returns the copy."""
        step = await self._perform(CLONE_STEP, request)
        pacer = Pacer(self._machine)
        while step.next_index or step.xattrs_after:
            await pacer.rest_if_due()  # else many long steps keep the master from renewing its lease
            await trio.lowlevel.checkpoint()
            request = pb.CloneStepRequest(
                source=request.source,
                inode=step.inode,
                first_index=step.next_index,
                xattrs_after=step.xattrs_after,
            )
            step = await self._perform(CLONE_STEP, request)
        return step.inode

    async def _link(self, source: Inode, parent: int, name: bytes, *, replace: bool) -> bool:
        """Link the source's copy, or the real file if it never changed. False: neither can be linked."""
        inode = self._copies.get(source.inode)
        if inode is None and self._old_slot and not source.flags & (IMMUTABLE | APPEND_ONLY):
            real = real_inode(source.inode)
            old = self._machine.read(lambda state: state.inodes.get(Shown(real, self._old_slot).number))
            inode = real if old is not None and is_unchanged(old, source) else None
        if inode is None:
            return False
        request = pb.CloneStepRequest(
            source=source.inode, inode=inode, parent=parent, name=name, replace=replace
        )
        with suppress(WormError):
            await self._perform(CLONE_STEP, request)
            self._progress.changed += 1
            return True
        return False
