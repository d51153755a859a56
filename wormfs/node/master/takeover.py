"""Clears the way for a session that takes directories over: readers are asked to give up their leases.

One recall names all the directories, where each change there would else need its own (docs/own-answers.md).
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

import trio

from wormfs.core.leases import LeaseTable
from wormfs.core.limits import EXCLUSIVE_NAMES_MAX, ROOT_INODE
from wormfs.core.shares import share_with
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.master.admission import SessionAdmission
from wormfs.node.master.recalls import Recalls
from wormfs.rpc.v1 import metadata_pb2

ANSWER_S = 0.6
"""How long the grant waits for the readers. It leaves out what they have not given up by then."""
TREE_DEPTH_MAX = 64
_LINKS_OF_A_LEAF = 2


class Wanted(NamedTuple):
    """A directory with all its names, and their inodes."""

    inode: int
    page: Sequence[tuple[bytes, int]]
    subdirectories: Collection[int]
    share: int

    @property
    def inodes(self) -> set[int]:
        """The read leases to give up. That of a subdirectory also covers its names, which are not listed."""
        return {self.inode, *[inode for _, inode in self.page]}.difference(self.subdirectories)


def wanted_by(state: SqliteState, request: metadata_pb2.TakeExclusiveRequest) -> list[Wanted]:
    """The directory of a request, then those of its tree, depth first. Empty if it has too many names."""
    limit = min(request.names_max, EXCLUSIVE_NAMES_MAX)
    page = state.names.page(request.inode, b"", limit + 1)
    if len(page) > limit:
        return []
    found = [
        Wanted(
            request.inode,
            page,
            subdirectories_of(state, request.inode, limit),
            share_with(state, request.inode),
        )
    ]
    left = min(request.tree_names_max, EXCLUSIVE_NAMES_MAX)
    waiting = [request.tree] if _lies_below(state, request.inode, request.tree) else []
    while waiting and left > 0:
        inode = waiting.pop()
        listing = state.names.listing(inode, b"", left + 1)
        below = [row.inode for _, row in listing if row.is_dir]
        if len(listing) <= left and inode != request.inode:
            found.append(
                Wanted(inode, [(name, row.inode) for name, row in listing], below, share_with(state, inode))
            )
        if len(listing) <= left or inode != request.tree:  # a long list of subdirectories ends no tree
            left -= len(listing) + 1
        waiting += reversed(below)
    return found


def subdirectories_of(state: SqliteState, inode: int, limit: int) -> set[int]:
    """The directories among the first `limit` entries of a directory."""
    row = state.inodes.get(inode)
    if row is None or row.nlink <= _LINKS_OF_A_LEAF:  # no rows are needed
        return set()
    return {row.inode for _, row in state.names.listing(inode, b"", limit) if row.is_dir}


def _lies_below(state: SqliteState, inode: int, top: int) -> bool:
    for _ in range(TREE_DEPTH_MAX if top else 0):
        row = state.inodes.get(inode)
        if row is None or inode == ROOT_INODE:
            break
        inode = row.parent
        if inode == top:
            return True
    return False


class Takeover:
    """See the module."""

    def __init__(self, leases: LeaseTable, admission: SessionAdmission, recalls: Recalls) -> None:
        self._leases = leases
        self._notes = admission.notes
        self._recalls = recalls

    async def clear_way(self, session: int, wanted: Sequence[Wanted], *, insists: bool) -> None:
        """Return when the readers have answered, or after ANSWER_S. Raises NotMasterError."""
        leases, directories = self._leases, {each.inode for each in wanted}
        hopeless = leases.contested(session, directories, insists=insists)
        for reader, inodes in leases.read_by_others(session, directories).items():
            if not self._gives_way(reader):
                hopeless |= inodes
        if wanted[0].inode in hopeless:
            return
        asked = [(each, each.inodes) for each in wanted if each.inode not in hopeless]
        owed = []
        for reader, read in leases.read_by_others(session, set().union(*[each for _, each in asked])).items():
            shown = [
                each for each in asked if not read.isdisjoint(each[1]) and self._is_shown(reader, each[0])
            ]
            leaving = read & set().union(*[inodes for _, inodes in shown])
            if shown and (recall := leases.ask_to_give_way(reader, leaving, trio.current_time())):
                self._recalls.push(recall, directories=[_message(each) for each, _ in shown])
                owed.append(recall.recall_id)
        with trio.move_on_after(ANSWER_S):
            await self._recalls.wait_answered(owed)

    def _is_shown(self, session: int, wanted: Wanted) -> bool:
        """The mount of a share must see no names outside, where its root and its files may have some."""
        return self._gives_way(session) and self._notes[session].share in (0, wanted.share)

    def _gives_way(self, session: int) -> bool:
        return session in self._notes and self._notes[session].gives_way


def _message(wanted: Wanted) -> metadata_pb2.WantedDirectory:
    names, inodes = [name for name, _ in wanted.page], [inode for _, inode in wanted.page]
    return metadata_pb2.WantedDirectory(inode=wanted.inode, names=names, inodes=inodes)
