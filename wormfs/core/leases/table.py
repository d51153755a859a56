"""Sessions, leases and recalls, as a pure state machine: time comes in, recalls to push come out.

This table is in the master's memory only, never in the log (the log has the sessions themselves):

- a *session* loses its leases `lease_s` after its last renewal, or when it leaves a recall unanswered for
  `recall_limit_s`: it has *expired* then. For `keep_s` more it may come back without leases. It still has its
  open files, and gets the replies that it waits for. After that a hard mount's session is *dormant*: it may
  still come back, but nothing waits for it, and nothing but its open files and stripes is kept for it;
- *read leases*: the inodes whose attributes, entries or content a session may serve from a cache. They expire
  by themselves (holdings.py), so the table has only those that were granted within a lease's time;
- *name leases*: what is left of a directory's read lease when the session has given way for one page of it.
  Its kernel may still cache other names. They are recalled and expire like read leases;
- *write leases*: at most one session for each inode may keep dirty changes of it;
- *exclusive leases*. When one ends, the session keeps a read lease;
- *open counts* for each session and inode: an orphan is freed only when no session has it open;
- *recalls* that were pushed and not answered yet.

Invariant: while a session has the write lease of an inode, every other session that may cache something of
the inode has an unanswered recall of it. `grant_write` refuses otherwise.

After a restart of the master, a session's requests wait (`must_wait`) until every *other* session from before
has resumed and its old caches have expired, or until its lease has ended. Until then that session may answer
programs from caches that the new master does not know. A session has resumed only when it is *heard* of
again: the request to resume may be an old message that its client gave up long ago, but the client's next
message is newer.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from wormfs.core.leases.holdings import ExclusiveLeases, ReadLeases, SessionsByInode, ShownLeases
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.state import Touch


def first_recall_of(epoch: int) -> int:
    """The first recall id of a mastership. Answers to recalls of earlier masterships may still arrive.

    Ids have 64 bits. A restore raises the epoch by 2^32 and ends all sessions, so no session remembers old
    ids.
    """
    return ((epoch & 0xFFFF_FFFF) << 32) + 1


@dataclass(frozen=True, slots=True)
class Recall:
    """One unanswered recall. `cause` is the (session, operation) that waits, (0, 0) for none.

    `changed`: all inodes of the change that it is about; `inode` is one of them.
    """

    recall_id: int
    session: int
    inode: int
    names: tuple[bytes, ...] = ()
    attributes: bool = False
    data: bool = False
    write_lease: bool = False
    cause: tuple[int, int] = (0, 0)
    limit_s: float = 0.0  # the time at which the session is fenced
    changed: tuple[int, ...] = ()
    lock_right: bool = False  # recalls only the lock right (lock_table.py): no other reply waits for it
    exclusive: tuple[int, ...] | None = None  # recalls only the exclusive leases of these inodes; empty: all
    gives_way: bool = False  # asks for read leases that the session may keep; no other reply waits for it

    @property
    def is_of_caches(self) -> bool:
        """Whether it recalls a read lease or a write lease."""
        return not self.lock_right and self.exclusive is None and not self.gives_way


@dataclass(slots=True, eq=False)
class SessionLeases:
    """What one session holds. Times are in seconds of the caller's monotonic clock."""

    number: int
    expires_s: float
    resumed: bool  # false: from before a restart, and no message came since it resumed
    reads: ReadLeases
    names: ReadLeases
    wanted: ReadLeases
    """Exclusive leases that were recalled from it lately: other sessions want these inodes."""
    last_give_way: int = 0  # the id of the last recall that asked it to give way
    last_exclusive: int = 0  # the id of the last recall of its exclusive leases
    lock_recalls: dict[int, int] = field(default_factory=dict)  # inode -> unanswered recall of its lock right
    writes: set[int] = field(default_factory=set)
    opens: dict[int, int] = field(default_factory=dict)
    recalls: dict[int, Recall] = field(default_factory=dict)
    expired_s: float = math.inf  # when its leases were lost; inf while it has them
    keep_s: float = 0.0  # it may come back for so long, if that is longer than other sessions may
    is_evicted: bool = False  # it is not renewed or resumed any more, and ends as soon as it expires


class LeaseTable:
    """All sessions of one mastership.

    Its containers may be read by the caller; only methods change them.
    """

    def __init__(
        self, *, lease_s: float, recall_limit_s: float, keep_s: float = 60.0, first_recall: int = 1
    ) -> None:
        """`first_recall`: above all ids of earlier masterships, whose recalls may still be answered."""
        self.lease_s = lease_s
        self.recall_limit_s = recall_limit_s
        self.keep_s = keep_s
        self.sessions: dict[int, SessionLeases] = {}
        self.writers: dict[int, int] = {}  # inode -> session
        self.openers = SessionsByInode()
        self._readers = SessionsByInode()
        self._name_readers = SessionsByInode()
        self.exclusive = ExclusiveLeases()
        self.shown = ShownLeases()
        self.recalls: dict[int, Recall] = {}
        self.recalls_of: dict[int, set[int]] = {}  # inode -> unanswered recall ids
        self._untold: dict[int, set[int]] = {}  # inode -> unanswered recalls of changes that touched it
        self._caused: dict[tuple[int, int], set[int]] = {}  # cause -> unanswered recalls
        self._ended: list[int] = []  # recalls, for `take_ended`
        self.expired_sessions: set[int] = set()  # sessions that must resume before they are served
        self.dormant_sessions: set[int] = set()  # those of them that others need not consider
        self._grace: dict[int, float] = {}  # session from before a restart -> when its caches end
        self._unheard: dict[int, float] = {}  # resumed session without a message since -> when its caches end
        self._next_recall = first_recall
        self.on_closed: Callable[[int, int], None] = lambda _session, _inode: None
        """Called when a session that goes on has ended its last open of an inode."""

    # Sessions

    def restore(self, sessions: Iterable[int], now_s: float) -> None:
        """Add the sessions that the state has after a restart. Starts the grace period."""
        for number in sessions:
            self.open_session(number, now_s).resumed = False
            self._grace[number] = math.inf  # until it resumes

    @property
    def in_grace(self) -> bool:
        """Whether a session from before a restart may still serve from its cache."""
        return bool(self._grace)

    def must_wait(self, number: int) -> bool:
        """True if the session's requests must wait: for caches of others, or until the session is heard."""
        grace = self._grace
        return bool(grace) and any(key != number or end_s == math.inf for key, end_s in grace.items())

    def settle(self, now_s: float) -> bool:
        """Remove expired caches from the grace period. True if this changed the grace period."""
        over = [number for number, end_s in self._grace.items() if end_s <= now_s]
        for number in over:
            del self._grace[number]
        return bool(over)

    def open_session(self, number: int, now_s: float) -> SessionLeases:
        """A new session."""
        reads, names = ReadLeases(number, self._readers), ReadLeases(number, self._name_readers)
        wanted = ReadLeases(number, SessionsByInode())
        session = self.sessions[number] = SessionLeases(
            number, now_s + self.lease_s, True, reads, names, wanted
        )
        return session

    def resume(
        self,
        number: int,
        now_s: float,
        *,
        opens: Iterable[int],
        writes: Iterable[int],
        cached_s: float = 0.0,
        exclusive: Iterable[int] = (),
    ) -> tuple[int, ...] | None:
        """A session comes back on a new connection. Returns its write leases; None if the session is unknown.

        The session returns the write leases that it does not claim. Its unanswered recalls stay, and the
        caller pushes them again, because the old connection may have lost them. During the grace period after
        a restart the session gets what it claims; the first claim of a write lease wins. This table does not
        know what the session cached before, so a client drops its caches when it reconnects. `cached_s`: how
        long its kernel may still keep what cannot be dropped. The grace period goes on until `heard`.
        Of its exclusive leases it keeps those in `exclusive`.
        """
        session = self.sessions.get(number)
        if session is None:
            return None
        session.expires_s = now_s + self.lease_s
        # Other sessions may have changed the inodes of an expired session: it cannot claim its write leases.
        has_expired = number in self.expired_sessions
        claimed = set() if has_expired else set(writes)
        self.end_exclusive(number)
        self.exclusive.grant(number, () if has_expired else exclusive)
        if has_expired:
            self.expired_sessions.discard(number)
            self.dormant_sessions.discard(number)
            session.expired_s = math.inf
        for inode in session.writes - claimed:
            self._drop_write(session, inode)
        for recall in list(session.recalls.values()):
            if recall.gives_way or (recall.write_lease and recall.inode not in session.writes):
                self._drop_recall(recall)
        session.reads.end_leaving(None)
        if not session.resumed:
            # An expired session has no caches left, and no request waited for them.
            self._unheard[number] = now_s if has_expired else now_s + min(cached_s, self.lease_s)
            for inode in claimed:
                if self.writers.setdefault(inode, number) == number:
                    session.writes.add(inode)
        # The client knows best what it holds open: closes may have been lost with the connection.
        before = list(session.opens)
        session.opens.clear()
        self.openers.discard(number, before)
        for inode in opens:
            self.opened(number, inode)
        for inode in before:
            if inode not in session.opens:
                session.reads.closed(inode)
                self.on_closed(number, inode)
        return tuple(sorted(session.writes))

    def heard(self, number: int, now_s: float) -> bool:
        """A message after the resume proves that the client knows of it. True if the grace period changed."""
        end_s = self._unheard.pop(number, None)
        if end_s is None:
            return False
        self.sessions[number].resumed = True
        self._grace[number] = end_s
        self.settle(now_s)
        return True

    def renew(self, number: int, now_s: float, forgotten: Iterable[int] = ()) -> bool:
        """Renew a session, and end the write leases that it forgot. False if unknown, or not resumed yet.

        Read leases expire by themselves: a later reply may have granted them again.
        """
        session = self.sessions.get(number)
        if session is None or not session.resumed or number in self.expired_sessions:
            return False
        session.expires_s = now_s + self.lease_s
        for inode in forgotten:
            if inode not in session.opens:
                self._drop_write(session, inode)
        return True

    def end_session(self, number: int) -> tuple[Recall, ...]:
        """Remove a session and all that it holds. Returns its recalls, which are over now."""
        session = self.sessions.pop(number, None)
        self._end_grace(number)
        self.expired_sessions.discard(number)
        self.dormant_sessions.discard(number)
        if session is None:
            return ()
        self.openers.discard(number, session.opens)
        return self._end_leases(session)

    def expire(self, number: int, now_s: float) -> tuple[Recall, ...]:
        """End a session's leases, but keep its open files. Returns its recalls, which are over now."""
        session = self.sessions[number]
        self._end_grace(number)
        self.expired_sessions.add(number)
        session.expired_s = now_s
        return self._end_leases(session)

    def _end_grace(self, number: int) -> None:
        self._grace.pop(number, None)
        self._unheard.pop(number, None)

    def _end_leases(self, session: SessionLeases) -> tuple[Recall, ...]:
        over = tuple(session.recalls.values())
        for recall in over:
            self._drop_recall(recall)
        for inode in session.writes:
            del self.writers[inode]
        session.writes = set()
        self.exclusive.end(session.number)
        session.reads.clear()
        session.names.clear()
        return over

    def expired(self, now_s: float) -> list[int]:
        """Sessions whose lease has run out or that left a recall unanswered too long: they expire now."""
        return [
            session.number
            for session in self.sessions.values()
            if session.number not in self.expired_sessions
            and (
                session.expires_s <= now_s
                or any(recall.limit_s <= now_s for recall in session.recalls.values())
            )
        ]

    def abandoned(self, now_s: float) -> list[int]:
        """Sessions that expired, and were evicted or did not come back: they end now."""
        return [
            number
            for number in self.expired_sessions
            if self.sessions[number].is_evicted
            or self.sessions[number].expired_s + max(self.keep_s, self.sessions[number].keep_s) <= now_s
        ]

    def make_dormant(self, now_s: float) -> list[int]:
        """Hard sessions become dormant when a soft one would end. Returns those that do so now."""
        due = [
            number
            for number in self.expired_sessions - self.dormant_sessions
            if self.sessions[number].keep_s and self.sessions[number].expired_s + self.keep_s <= now_s
        ]
        self.dormant_sessions.update(due)
        return due

    def prolong(self, pause_s: float) -> None:
        """Extend all time limits after a pause of the master, in which no session could renew its lease."""
        for session in self.sessions.values():
            session.expires_s += pause_s
            session.expired_s += pause_s
            for key, recall in session.recalls.items():
                later = replace(recall, limit_s=recall.limit_s + pause_s)
                session.recalls[key] = self.recalls[key] = later

    def extend_recalls(self, number: int, now_s: float) -> None:
        """Restart the time limits of a session's recalls."""
        recalls = self.sessions[number].recalls
        for key, recall in recalls.items():
            recalls[key] = self.recalls[key] = replace(recall, limit_s=now_s + self.recall_limit_s)

    def age(self, now_s: float) -> None:
        """Drop read leases that have expired. Call this several times in a lease's length."""
        for session in self.sessions.values():
            session.reads.age(now_s, self.lease_s)
            session.names.age(now_s, self.lease_s)
            session.wanted.age(now_s, self.lease_s)
        self.shown.age(now_s, self.lease_s, lambda inode: bool(self.other_readers(0, inode)))

    # Opens

    def opened(self, number: int, inode: int) -> None:
        """Count one more open of `inode` by the session."""
        session = self.sessions[number]
        session.opens[inode] = session.opens.get(inode, 0) + 1
        self.openers.add(number, (inode,))
        session.reads.opened(inode)

    def closed(self, number: int, inodes: Iterable[int]) -> None:
        """Count opens that ended, one for each occurrence in `inodes`.

        The last one ends the write lease too: nothing is buffered of a closed file.
        """
        session = self.sessions.get(number)
        if session is None:
            return
        for inode in inodes:
            count = session.opens.get(inode, 0)
            if count > 1:
                session.opens[inode] = count - 1
            elif count:
                del session.opens[inode]
                self.openers.discard(number, (inode,))
                session.reads.closed(inode)
                self.on_closed(number, inode)
                self._drop_write(session, inode)

    def is_open(self, inode: int) -> bool:
        """Whether any session holds the inode open."""
        return inode in self.openers

    # Read and write leases

    def read(self, number: int, inodes: Iterable[int]) -> None:
        """Grant read leases for these inodes, because a reply to the session will have data about them."""
        session, granted = self.sessions[number], tuple(inodes)
        session.reads.grant(granted, session.opens)
        if granted and max(granted) >= MADE_UP:
            self.shown.add(granted)

    def read_again(self, number: int, inodes: Iterable[int]) -> None:
        """A reply about these inodes was delayed and leaves only now: the leases that are left start anew."""
        session = self.sessions.get(number)
        if session is not None:
            session.reads.grant([inode for inode in inodes if inode in session.reads], session.opens)

    def foreign_writer(self, number: int, inode: int) -> int:
        """Another session that holds the write lease of `inode`; 0 for none."""
        writer = self.writers.get(inode, 0)
        return 0 if writer == number else writer

    def has_foreign_writers(self, number: int) -> bool:
        """Whether any other session has any write lease. A quick check that often saves the slow ones."""
        session = self.sessions.get(number)
        return len(self.writers) != (len(session.writes) if session is not None else 0)

    def other_readers(self, number: int, inode: int) -> list[int]:
        """Other sessions that hold a read lease or a name lease of `inode`."""
        if number in self.sessions and len(self.sessions) < 2:
            return []
        return sorted({*self._readers.of(inode), *self._name_readers.of(inode)} - {number})

    def can_grant_write(self, number: int, inode: int) -> bool:
        """Whether no other session has any lease of `inode` or owes an answer to a recall of it."""
        if self.foreign_writer(number, inode) or self.other_readers(number, inode):
            return False
        owed = self.recalls_of.get(inode)
        return not owed or all(self.recalls[key].session == number for key in owed)

    def grant_write(self, number: int, inode: int) -> bool:
        """Give the session the write lease if `can_grant_write`; True when it holds it now."""
        if not self.can_grant_write(number, inode):
            return False
        self.writers[inode] = number
        self.sessions[number].writes.add(inode)
        return True

    # Exclusive leases

    def contested(self, number: int, inodes: set[int], *, insists: bool = False) -> set[int]:
        """Those of the inodes that a session cannot hold exclusively, even if all readers give way.

        `insists`: it does not matter that other sessions wanted an inode lately.
        """
        found = (self.recalls_of.keys() & inodes) | (self._untold.keys() & inodes)
        if not insists:
            found |= self.sessions[number].wanted.among(inodes)
        for holders in (self.writers, self.exclusive.holders):
            found.update([inode for inode in holders.keys() & inodes if holders[inode] != number])
        return found

    def read_by_others(self, number: int, inodes: set[int]) -> dict[int, set[int]]:
        """By other session: those of the inodes that it has a read lease of, if there are any."""
        return self._readers.among(inodes, without=number)

    def named_by_others(self, number: int, directories: set[int]) -> dict[int, set[int]]:
        """As `read_by_others`, for name leases."""
        return self._name_readers.among(directories, without=number)

    def ask_to_give_way(
        self, number: int, inodes: set[int], now_s: float, in_part: Iterable[int] = ()
    ) -> Recall | None:
        """Ask a session for its read leases of these inodes. None: it has not answered the last time yet.

        `in_part`: directories among them of which the recall does not list all names.
        """
        session = self.sessions[number]
        if session.last_give_way in session.recalls:
            return None
        named = session.names.among(inodes)
        session.names.grant(session.reads.among(inodes.intersection(in_part)), ())
        session.reads.grant(named, ())  # in the way until the answer, and later if it is kept
        session.reads.begin_leaving(inodes)
        recall = self._add_recall(
            Recall(self._next_recall, number, 0, limit_s=now_s + self.recall_limit_s, gives_way=True)
        )
        session.last_give_way = recall.recall_id
        return recall

    def end_exclusive(self, number: int, inodes: Iterable[int] | None = None) -> set[int]:
        """Turn a session's exclusive leases of these inodes (None: all) into read leases; returns those."""
        ended = self.exclusive.end(number, inodes)
        self.read(number, ended)
        return ended

    def exclusive_recall(self, number: int) -> Recall | None:
        """The session's unanswered recall of exclusive leases. It has one at most."""
        session = self.sessions[number]
        return session.recalls.get(session.last_exclusive)

    def recall_exclusive(self, number: int, inodes: tuple[int, ...], now_s: float) -> Recall:
        """Recall a session's exclusive leases of these inodes; empty: of all."""
        limit_s = now_s + self.recall_limit_s
        self.sessions[number].last_exclusive = self._next_recall
        return self._add_recall(Recall(self._next_recall, number, 0, limit_s=limit_s, exclusive=inodes))

    # Recalls

    def recall_writer(
        self, inode: int, now_s: float, cause: tuple[int, int], *, whole: bool = False
    ) -> Recall | None:
        """Recall the write lease of `inode`; None when one is underway already (or nobody has it).

        The holder keeps a read lease. With `whole` it loses that, too, and drops its caches; later replies
        give it a new read lease.
        """
        holder = self.writers.get(inode)
        if holder is None:
            return None
        for key in self.recalls_of.get(inode, ()):
            if self.recalls[key].write_lease and self.recalls[key].session == holder:
                return None
        if whole:
            self.sessions[holder].reads.end(inode)
        limit_s = now_s + self.recall_limit_s
        return self._add_recall(
            Recall(
                self._next_recall,
                holder,
                inode,
                attributes=whole,
                data=whole,
                write_lease=True,
                cause=cause,
                limit_s=limit_s,
            )
        )

    def recall_readers(
        self, number: int, touch: Touch, now_s: float, *, operation: int = 0, changed: tuple[int, ...] = ()
    ) -> list[Recall]:
        """Recall what `number` has touched from its other readers. `changed`: all inodes of the change.

        A recall of everything (attributes and data) ends the read lease at once, and later replies grant a
        new one. After any other recall the session keeps the read lease until it expires: its kernel may
        still cache other names of the directory, or the file's pages.
        """
        inode, names, attributes, data = touch
        recalls = []
        for reader in self.other_readers(number, inode):
            if attributes and data:
                self.sessions[reader].reads.end(inode)
            cause, limit_s = (number, operation), now_s + self.recall_limit_s
            recall = Recall(
                self._next_recall, reader, inode, names, attributes, data, False, cause, limit_s, changed
            )
            recalls.append(self._add_recall(recall))
        return recalls

    def recall_lock_right(self, number: int, inode: int, now_s: float) -> tuple[Recall, bool]:
        """Recall a session's lock right of `inode`; returns the recall, and whether it is new."""
        pending = self.sessions[number].lock_recalls
        if inode in pending:
            return self.recalls[pending[inode]], False
        pending[inode] = self._next_recall
        recall = Recall(
            self._next_recall, number, inode, limit_s=now_s + self.recall_limit_s, lock_right=True
        )
        return self._add_recall(recall), True

    def answered(self, number: int, recall_id: int, kept: Iterable[int] = ()) -> Recall | None:
        """The session answered a recall; None when it had none such (a repeated answer).

        `kept`: the inodes for which it does not give way.
        """
        recall = self.recalls.get(recall_id)
        if recall is None or recall.session != number:
            return None
        self._drop_recall(recall)
        if recall.exclusive is not None:
            self.sessions[number].wanted.grant(self.end_exclusive(number, recall.exclusive or None), ())
        if recall.gives_way:
            self.sessions[number].reads.end_leaving(kept)
        if recall.write_lease:
            session = self.sessions[number]
            cached = not recall.data or recall.inode in session.reads  # written back, but still cached there
            self._drop_write(session, recall.inode)
            if cached:
                session.reads.grant((recall.inode,), session.opens)
            else:
                session.reads.end(recall.inode)
        return recall

    def is_recalled(self, number: int, inode: int, *, write_lease: bool = False) -> bool:
        """Whether the session owes an answer to a recall of `inode`, or to one of its write lease."""
        return inode in self.recalls_of and any(
            self.recalls[key].session == number and (self.recalls[key].write_lease or not write_lease)
            for key in self.recalls_of[inode]
        )

    def owed_to(self, number: int, inodes: Iterable[int]) -> set[int]:
        """Unanswered recalls of `inodes` by sessions other than `number`."""
        return self._of_others(number, self.recalls_of, inodes)

    def _of_others(self, number: int, recalls: dict[int, set[int]], inodes: Iterable[int]) -> set[int]:
        found: set[int] = set().union(*(recalls.get(inode, ()) for inode in inodes))
        return {key for key in found if self.recalls[key].session != number}

    def untold_to(self, number: int, inodes: Iterable[int], *, ends_reads: bool = False) -> set[int]:
        """Recalls of other sessions that a reply to `number` about these inodes must wait for.

        A reply shows a change only when no cache hides any part of the change. Otherwise a program that saw
        the change could notify a program on another mount, which would still read the old state from that
        cache.

        `ends_reads`: the session can answer its own recall only after this reply. Then the reply does not
        wait for recalls that only prepare a write or a truncation: nothing has changed yet, and two readers
        would wait for each other.
        """
        inodes = tuple(inodes)
        untold = self._of_others(number, self._untold, inodes)
        return untold if ends_reads else self.owed_to(number, inodes) | untold

    def owed_for(self, cause: tuple[int, int]) -> set[int]:
        """Unanswered recalls that this (session, operation) caused: a retry waits for them."""
        return set(self._caused.get(cause, ()))

    def take_ended(self) -> list[int]:
        """The recalls that were answered or have ended with their session's leases, since the last call."""
        ended, self._ended = self._ended, []
        return ended

    def _add_recall(self, recall: Recall) -> Recall:
        self._next_recall += 1
        self.recalls[recall.recall_id] = recall
        self._caused.setdefault(recall.cause, set()).add(recall.recall_id)
        if recall.is_of_caches:
            self.recalls_of.setdefault(recall.inode, set()).add(recall.recall_id)
        for each in recall.changed:
            self._untold.setdefault(each, set()).add(recall.recall_id)
        self.sessions[recall.session].recalls[recall.recall_id] = recall
        return recall

    def _drop_recall(self, recall: Recall) -> None:
        del self.recalls[recall.recall_id]
        self._ended.append(recall.recall_id)
        _forget(self._caused, recall.cause, recall.recall_id)
        if recall.is_of_caches:
            _forget(self.recalls_of, recall.inode, recall.recall_id)
        for inode in recall.changed:
            _forget(self._untold, inode, recall.recall_id)
        session = self.sessions.get(recall.session)
        if session is not None:
            session.recalls.pop(recall.recall_id, None)
            if recall.lock_right:
                del session.lock_recalls[recall.inode]

    def _drop_write(self, session: SessionLeases, inode: int) -> None:
        """End a write lease; what the session caches of the inode stays."""
        if inode in session.writes:
            session.writes.discard(inode)
            del self.writers[inode]
            session.reads.grant((inode,), session.opens)


def _forget[Key](recalls: dict[Key, set[int]], key: Key, recall_id: int) -> None:
    owed = recalls[key]
    owed.discard(recall_id)
    if not owed:
        del recalls[key]
