"""Finds the pages of names that a session wants, and asks their readers to give up their leases.

One recall names all the directories, where each change there would else need its own
(docs/design/delegated-operations.md).
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterator, Sequence
from operator import itemgetter
from typing import NamedTuple

import trio

from wormfs.core.limits import EXCLUSIVE_PAGE_MAX, NAMES_END, ROOT_INODE, SMALL_DIRECTORY_MAX
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import share_with
from wormfs.master.admission import SessionAdmission
from wormfs.master.recalls import Recalls
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.state.undo_scans import names_among
from wormfs.rpc.v1 import metadata_pb2

ANSWER_S = 0.6
"""How long the grant waits for the readers. It leaves out what they have not given up by then."""
TREE_DEPTH_MAX = 64
_LINKS_OF_A_LEAF = 2


class WantedPage(NamedTuple):
    """A directory with its names in (after, last], and their inodes."""

    inode: int
    page: Sequence[tuple[bytes, int]]
    subdirectories: Collection[int]
    share: int
    after: bytes = b""
    last: bytes = NAMES_END
    is_large: bool = False  # as in TakeExclusiveReply

    @property
    def is_whole(self) -> bool:
        """Whether the page has all names."""
        return not self.after and self.last == NAMES_END

    @property
    def inodes(self) -> set[int]:
        """The read leases to give up. That of a subdirectory also covers its names, which are not listed."""
        return {self.inode, *[inode for _, inode in self.page]}.difference(self.subdirectories)


def wanted_by(
    state: SqliteState, request: metadata_pb2.TakeExclusiveRequest, is_seen: Callable[[int], bool]
) -> list[WantedPage]:
    """The page of a request, then the directories of its tree, depth first. Empty if no page will do.

    `is_seen`: whether the session has learned of an inode lately.
    """
    first = _wanted_page(state, request)
    if not first.is_whole:
        return [first] if request.HasField("page") else []
    found = [first]
    left = min(request.tree_names_max, EXCLUSIVE_PAGE_MAX) if request.takes_over else 0
    waiting = [request.tree] if _lies_below(state, request.inode, request.tree) else []
    following = _following(state, first, request.page.name, left) if request.tree == request.inode else ()
    tops = filter(is_seen, following)
    while left > 0 and (inode := waiting.pop() if waiting else next(tops, 0)):
        listing = state.names.listing(inode, b"", left + 1)
        below = [row.inode for _, row in listing if row.is_dir]
        if len(listing) <= left and inode != request.inode:
            found.append(
                WantedPage(
                    inode, [(name, row.inode) for name, row in listing], below, share_with(state, inode)
                )
            )
        if len(listing) <= left or inode != request.tree:  # a long list of subdirectories ends no tree
            left -= len(listing) + 1
        waiting += reversed(below)
    return found


def _following(state: SqliteState, first: WantedPage, name: bytes, limit: int) -> Iterator[int]:
    """The directories that a walk through a share enters from this name of a directory on, without subtrees.

    Looks at about `limit` entries of the directories above.
    """
    yield from [inode for each, inode in first.page if each >= name and inode in first.subdirectories]
    row = existing_inode(state, first.inode)
    for _ in range(TREE_DEPTH_MAX):
        parent = state.inodes.get(row.above)
        if parent is None or parent.share != row.share or limit <= 0:
            return
        if parent.nlink > _LINKS_OF_A_LEAF + 1:  # it has further subdirectories
            own, _ = names_among(state, "entries", parent.inode, [row.inode], b"", SMALL_DIRECTORY_MAX)
            if not own:
                return
            listing = state.names.listing(parent.inode, own[0][0], limit)
            limit -= len(listing)
            yield from [each.inode for _, each in listing if each.is_dir]
        row = parent


def _wanted_page(state: SqliteState, request: metadata_pb2.TakeExclusiveRequest) -> WantedPage:
    inode, asked, names = request.inode, request.page, state.names
    is_large = bool(names.before(inode, NAMES_END, min(request.names_max, SMALL_DIRECTORY_MAX)))
    limit = max(1, min(asked.names_max if is_large else request.names_max, EXCLUSIVE_PAGE_MAX))
    after, last = max(asked.after, names.before(inode, asked.name)), asked.last or NAMES_END
    page = names.page(inode, after, limit + 1)
    del page[bisect_right(page, last, key=itemgetter(0)) :]
    if len(page) > limit:
        page.pop()
        last = page[-1][0]
    elif after > asked.after:  # there is space for earlier names
        after = max(asked.after, names.before(inode, asked.name, limit - len(page)))
        page = names.page(inode, after, limit)
        del page[bisect_right(page, last, key=itemgetter(0)) :]
    below = subdirectories_of(state, inode, after, len(page))
    return WantedPage(inode, page, below, share_with(state, inode), after, last, is_large)


def subdirectories_of(state: SqliteState, inode: int, after: bytes, limit: int) -> set[int]:
    """The directories among the `limit` entries of a directory that follow a name."""
    row = state.inodes.get(inode)
    if row is None or row.nlink <= _LINKS_OF_A_LEAF:  # no rows are needed
        return set()
    return {row.inode for _, row in state.names.listing(inode, after, limit) if row.is_dir}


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
    """Asks readers to give up the leases of a directory that one session wants."""

    def __init__(self, admission: SessionAdmission, recalls: Recalls) -> None:
        self._leases = admission.leases
        self._notes = admission.notes
        self._recalls = recalls

    async def clear_way(
        self, request: metadata_pb2.TakeExclusiveRequest, wanted: Sequence[WantedPage]
    ) -> set[int]:
        """Return when the readers have answered, or after ANSWER_S. Raises NotMasterError.

        Returns the directories of which a name lease may still cover a wanted name. Read leases that stay
        are in the lease table.
        """
        leases, session = self._leases, request.session_id
        asked = self._ask_readers(session, wanted, insists=request.insists) if request.takes_over else {}
        with trio.move_on_after(ANSWER_S):
            await self._recalls.wait_answered(asked)
        # A later recall may hide that the reader has looked at this page again.
        return {
            inode
            for reader, named in leases.named_by_others(session, {each.inode for each in wanted}).items()
            for inode in named.difference(asked.get(leases.sessions[reader].last_give_way, ()))
        }

    def _ask_readers(
        self, session: int, wanted: Sequence[WantedPage], *, insists: bool
    ) -> dict[int, list[int]]:
        """Returns the directories that each recall lists, by its id."""
        leases, directories = self._leases, {each.inode for each in wanted}
        hopeless = leases.contested(session, directories, insists=insists)
        for reader, inodes in leases.read_by_others(session, directories).items():
            if not self._gives_way(reader):
                hopeless |= inodes
        if wanted[0].inode in hopeless:
            return {}
        asked = [(each, each.inodes) for each in wanted if each.inode not in hopeless]
        readers = leases.read_by_others(session, set().union(*[each for _, each in asked]))
        for reader, named in leases.named_by_others(session, directories).items():
            readers.setdefault(reader, set()).update(named)
        in_part = [each.inode for each in wanted if not each.is_whole]
        listed = {}
        for reader, read in readers.items():
            shown = [
                each for each in asked if not read.isdisjoint(each[1]) and self._is_shown(reader, each[0])
            ]
            leaving = read & set().union(*[inodes for _, inodes in shown])
            if shown and (recall := leases.ask_to_give_way(reader, leaving, trio.current_time(), in_part)):
                self._recalls.push(recall, directories=[_message(each) for each, _ in shown])
                listed[recall.recall_id] = [each.inode for each, _ in shown]
        return listed

    def _is_shown(self, session: int, wanted: WantedPage) -> bool:
        """The mount of a share must see no names outside, where its root and its files may have some."""
        return self._gives_way(session) and self._notes[session].share in (0, wanted.share)

    def _gives_way(self, session: int) -> bool:
        return session in self._notes and self._notes[session].gives_way


def _message(wanted: WantedPage) -> metadata_pb2.WantedDirectory:
    names, inodes = [name for name, _ in wanted.page], [inode for _, inode in wanted.page]
    return metadata_pb2.WantedDirectory(inode=wanted.inode, names=names, inodes=inodes)
