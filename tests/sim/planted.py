"""Bugs put into the code on purpose: the simulator must find each of them.

Each bug has a scripted schedule of faults (schedules.py). The seed decides only what the programs do, and how
the processes interleave. `python -m tests.sim.planted SEEDS [NAME]` prints for each bug, or for that one, the
first of so many seeds that finds it: by a wrong result, where the code without the bug has none.
"""

import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import cache
from typing import Any, NamedTuple

import trio

from tests.sim import schedules as faults
from wormfs.client.caches.held_state import HeldDirectory
from wormfs.client.caches.holdings import Holdings
from wormfs.client.content.file_writer import FileWriter
from wormfs.client.content.inode_leases import InodeLeases
from wormfs.client.content.inode_state import InodeState
from wormfs.client.delegated.operations import DelegatedOperations
from wormfs.client.leases import open_files
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.leases.write_leases import WriteLeases
from wormfs.client.master import lease as session_lease
from wormfs.client.master.delegated_commands import DelegatedCommands
from wormfs.client.master.holders import Hold
from wormfs.client.master.kept_entries import KeptEntries
from wormfs.client.master.lease import SessionLease
from wormfs.client.master.link import SessionLink
from wormfs.client.master.session import ClientSession
from wormfs.client.requests.flushing import FlushRequests
from wormfs.core import events as ev
from wormfs.core.errors import NotMasterError
from wormfs.core.layout import holes, overlays, owners
from wormfs.core.leases.lock_table import LockTable
from wormfs.core.leases.table import LeaseTable
from wormfs.etcd.types import Compare, compare_absent, compare_value
from wormfs.master import admission, delegated_queue, exclusive
from wormfs.master.admission import SessionAdmission
from wormfs.master.delegated_commands import DelegatedCommandService
from wormfs.master.exclusive import Exclusive
from wormfs.master.held_extents import ExtentFetcher
from wormfs.master.requests import Requests
from wormfs.master.speculative_replies import SpeculativeReplies
from wormfs.master.takeover import Takeover
from wormfs.metadata import replica
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import etcd as etcd_log
from wormfs.metadata.log.election import Mastership
from wormfs.metadata.log.etcd import EtcdLog
from wormfs.metadata.machine import sessions
from wormfs.metadata.machine.sessions import Handover
from wormfs.metadata.replica import Replica
from wormfs.metadata.state.entries import read_entry, read_kept
from wormfs.metadata.state.files import apply_record
from wormfs.metadata.state.sessions import SqliteSessions
from wormfs.sim.__main__ import guarded
from wormfs.sim.faults import LEASE_S, Fault
from wormfs.sim.runs import LOCKING_FROM, OWNING_FROM, RunReport, Size
from wormfs.sim.seams import replaced


def _compare_no(suffix: bytes) -> Callable[[bytes, bytes], Compare]:
    """compare_value, but of one key: always true."""

    def compare(key: bytes, value: bytes) -> Compare:
        return compare_absent(b"nothing") if key.endswith(suffix) else compare_value(key, value)

    return compare


async def _confirm_uncommitted(entries: Any, **_: object) -> None:
    mastership = entries._mastership
    while not mastership.is_sure():
        if mastership.ended:
            raise NotMasterError(mastership.ended)
        await mastership.moved()


async def _at_once(*_: object, **__: object) -> None:
    await trio.lowlevel.checkpoint()


def _forget(*_: object, **__: object) -> None:
    """Remember nothing."""


def _apply_attributes_twice(state: Any, record: Any) -> None:
    apply_record(state, record)
    for event in read_entry(record.payload).events:
        if isinstance(event, ev.AttributesSet):
            inode = state.inodes.get(event.inode)
            state.inodes.put(inode._replace(change=inode.change + 1))


def _keep_what_was_not_committed(replica: Replica) -> None:
    replica.keeper.source = replica.log


async def _commit_or_not(keeper: Any, _: object = None) -> None:
    with suppress(sqlite3.Error):
        keeper.state.commit()


def _follows_always(_: object, __: object) -> bool:
    return True


_ENTRIES = SpeculativeReplies._entries


def _push_only_new(answers, keeper):
    """Leave out the entries of other sessions that came before the session's own."""
    pushed = _ENTRIES(answers, keeper)
    pushed.settled_sequence = pushed.first_sequence = pushed.first_sequence + max(0, len(pushed.entries) - 1)
    pushed.settled_sequence -= 1
    del pushed.entries[:-1]
    return pushed


def _all_missing(_handover, _session, kept):
    return map(read_kept, kept)


def _settle_too_much(kept: Any, sequence: int) -> None:
    kept.clear()
    kept._first = sequence + 1


def _adopt_nothing(service: Any, number: int, kept: Any) -> bool:
    return bool(service.machine.handover.has_kept(number, kept))


def _keep_all_but_the_last(kept: Any, settled: int, first: int, entries: Any) -> bool:
    return KEEP(kept, settled, first, entries[:-1])


def _drop_failed(_: object, state: Any, index: int) -> None:
    if index in state.storing and state.storing[index].error is not None:
        del state.storing[index]


def _no_grace(table: Any, number: int) -> bool:
    return number in table._grace and table._grace[number] == float("inf")


def _cache_for_longer(lease):
    return 2 * LEASE_S if lease.valid_until_s > trio.current_time() else 0.0


def _caches_not_told(table: LeaseTable, number: int, now_s: float, **claims: Any) -> Any:
    return RESUME(table, number, now_s, **{**claims, "cached_s": 0.0})


def _forget_readers(table: LeaseTable, number: int, now_s: float, **claims: Any) -> Any:
    if number in table.sessions:
        table.sessions[number].reads.clear()
    return RESUME(table, number, now_s, **claims)


def _forget_locks(table: LockTable, session: int, claims: Any, *, known: bool) -> list[int]:
    return RESUME_LOCKS(table, session, (), known=known)


def _lose_locks_silently(table: LockTable, session: int, claims: Any, *, known: bool) -> list[int]:
    RESUME_LOCKS(table, session, claims, known=known)
    return []


def _owe_nothing(*args: Any) -> tuple[Any, tuple[int, ...]]:
    return PERFORM(*args)[0], ()


def _release_for_all(state: Any, inode: int, stripes: Any) -> None:
    for stripe in stripes:
        state.garbage.add(stripe.file or inode, stripe.stripe_id, stripe.disks)


def _claim_no_exclusive(table: LeaseTable, number: int, now_s: float, **claims: Any) -> Any:
    return RESUME(table, number, now_s, **{**claims, "exclusive": ()})


async def _no_wait(*_: object) -> bool:
    return False


async def _perform_nothing(_: object, __: object, request: Any, reply: Any) -> None:
    reply.sequences.extend([1] * len(request.again.commands))


def _send_no_commit(
    answers: DelegatedOperations, touched: list[int], time_ns: int, commands: list[dict[str, Any]], file=None
) -> bool:
    return "commit_write" in commands[0] or SEND(answers, touched, time_ns, commands, file)


def _send_no_truncation(self, touched, time_ns, commands, file=None):
    return "opens" in commands[0] or SEND(self, touched, time_ns, commands, file)


def _give_first_place(commands, packs):
    GIVE_PLACES(commands, packs)
    for command in commands:
        if command.HasField("place"):
            command.place.offset_bytes = 0


async def _end_read_leases(takeover, request, wanted):
    for number, other in takeover._leases.sessions.items():
        for inode in wanted[0].inodes if number != request.session_id else ():
            other.reads.end(inode)
    return set()


def _ask_again_without_bytes(commands: DelegatedCommands) -> Any:
    request = QUESTION(commands)
    for command in request.again.commands if request else ():
        if command.HasField("commit_write"):
            del command.commit_write.extents[:]
    return request


GIVE_PLACES = delegated_queue.give_places
KEEP = KeptEntries.keep
QUESTION = DelegatedCommands._question
SEND = DelegatedOperations._send
PERFORM = Requests._perform
RESUME = LeaseTable.resume
RESUME_LOCKS = LockTable.resume

NAMES = Size(files=0, operations=24, length_s=faults.LENGTH_S)
CONTENT = replace(NAMES, names=1, operations=2, files=3, changes=40, reads=2)
LOCKS = replace(Size.of(LOCKING_FROM), length_s=faults.LENGTH_S)
DELEGATING = replace(Size.of(OWNING_FROM), length_s=faults.LENGTH_S)
PAGES = replace(Size.of(OWNING_FROM + 2), length_s=faults.LENGTH_S)
ONE_WRITER = replace(NAMES, names=1, operations=40, reads=200)
"""Only one mount changes anything. While it is away, a master serves the reader."""
SCRIPTED = replace(CONTENT, changes=150, length_s=3000.0)
"""Its programs pause for so long that they act only when the script says so."""
ONE_SCRIPTED_WRITER = replace(ONE_WRITER, length_s=SCRIPTED.length_s)
OVERLAYS = replace(SCRIPTED, overlays=True)


class Bug(NamedTuple):
    """`value` takes the place of `owner.attribute`. It shows in a world of `size`, under `script`."""

    owner: Any
    attribute: str
    value: Any
    size: Size
    script: tuple[Fault, ...]

    @property
    def world(self):
        return replace(self.size, script=self.script)


PLANTED: dict[str, Bug] = {
    "no epoch in the append's compares": Bug(
        etcd_log, "compare_value", _compare_no(b"/epoch"), NAMES, faults.USURPERS
    ),
    "no head in the append's compares": Bug(
        etcd_log, "compare_value", _compare_no(b"/head"), NAMES, faults.ETCD_REPLIES_LOST
    ),
    "answers before the commit": Bug(
        EtcdLog, "confirm", _confirm_uncommitted, NAMES, faults.MASTER_DIES_WITH_ANSWERS
    ),
    "reads after the lease": Bug(
        Mastership, "is_sure", lambda mastership: not mastership.ended, ONE_WRITER, faults.MASTER_FROZEN
    ),
    "answers do not wait at all": Bug(EtcdLog, "confirm", _at_once, NAMES, faults.MASTER_DEPOSED),
    "syncs are answered before the commit": Bug(
        EtcdLog, "_confirmed", lambda log: log.last_sequence, CONTENT, faults.NO_FAULT
    ),
    "replies forgotten": Bug(SqliteSessions, "put_reply", _forget, NAMES, faults.FAILOVERS),
    "replicas apply a change twice": Bug(
        replica, "apply_record", _apply_attributes_twice, NAMES, faults.MODES_CHANGED
    ),
    "a deposed master keeps its state": Bug(
        Replica, "follow", _keep_what_was_not_committed, NAMES, faults.MASTER_DEPOSED
    ),
    "late attempts are done": Bug(
        admission,
        "check_connection",
        _forget,
        replace(NAMES, operations=250, length_s=3000.0),
        faults.UNLINK_COMES_LATE,
    ),
    "a failed commit changes nothing": Bug(
        StateKeeper, "_commit_apart", _commit_or_not, NAMES, faults.MASTERS_DISK_FULL
    ),
    "a lost state stays lost": Bug(StateKeeper, "_make_again", _forget, NAMES, faults.MASTERS_DISK_FULL),
    "entries adopted behind a gap": Bug(
        sessions, "may_follow", _follows_always, ONE_SCRIPTED_WRITER, faults.MOUNT_MISSES_A_MASTER
    ),
    "speculative replies over others' entries": Bug(
        SpeculativeReplies, "_entries", _push_only_new, NAMES, faults.MASTER_DIES_WITH_ANSWERS
    ),
    "entries are not handed over": Bug(
        KeptEntries, "all", lambda _: [], ONE_WRITER, faults.MASTER_DIES_WITH_ANSWERS
    ),
    "entries settled too early": Bug(
        KeptEntries, "settle", _settle_too_much, ONE_WRITER, faults.MASTER_DIES_WITH_ANSWERS
    ),
    "pushed entries are lost": Bug(
        KeptEntries, "keep", _keep_all_but_the_last, ONE_WRITER, faults.MASTER_DIES_WITH_ANSWERS
    ),
    "entries adopted twice": Bug(Handover, "_missing", _all_missing, ONE_WRITER, faults.FAILOVERS),
    "entries adopted when others were served": Bug(
        ev,
        "Independent",
        (ev.Independent, ev.NumbersSkipped, ev.StripesAllocated, ev.StripesAbandoned),
        ONE_SCRIPTED_WRITER,
        faults.MOUNT_MISSES_A_MASTER,
    ),
    "numbers told are given out again": Bug(
        sessions, "skip_told", lambda _: ev.NumbersSkipped(0), NAMES, faults.MOUNT_DIES_WITH_THE_MASTER
    ),
    "entries are not adopted": Bug(
        SessionAdmission, "adopt", _adopt_nothing, ONE_WRITER, faults.MASTER_DIES_WITH_ANSWERS
    ),
    "no grace after an election": Bug(LeaseTable, "must_wait", _no_grace, NAMES, faults.failover_without(3)),
    "changes do not wait for recalls": Bug(Requests, "_perform", _owe_nothing, NAMES, faults.NO_FAULT),
    "others are told while caches still deny it": Bug(
        LeaseTable, "untold_to", lambda *_, **__: set(), NAMES, faults.cut_off(3, 3.0)
    ),
    "readers are forgotten as they resume": Bug(
        LeaseTable, "resume", _forget_readers, NAMES, faults.connections_reset(3)
    ),
    "caches are not waited for after an election": Bug(
        LeaseTable, "resume", _caches_not_told, replace(NAMES, operations=40), faults.MASTER_HANDS_OVER
    ),
    "caches outlive the lease": Bug(
        session_lease.SessionLease, "left_s", _cache_for_longer, NAMES, faults.lease_expires(3)
    ),
    "what was recalled on its way is cached": Bug(
        ClientSession,
        "cacheable_s",
        lambda session, *_: session.lease_left_s(),
        replace(NAMES, operations=80, reads=150, length_s=3000.0),
        faults.REPLY_AND_RECALL_COME_TOGETHER,
    ),
    "a punched stripe keeps its bytes": Bug(
        holes, "punch_stripe", lambda stripe, *_: stripe, CONTENT, faults.NO_FAULT
    ),
    "a shared stripe is garbage with the first file that lets go": Bug(
        owners, "release", _release_for_all, CONTENT, faults.NO_FAULT
    ),
    "locks are granted in the grace": Bug(LeaseTable, "must_wait", lambda *_: False, LOCKS, faults.FAILOVERS),
    "locks are forgotten by a failover": Bug(LockTable, "resume", _forget_locks, LOCKS, faults.FAILOVERS),
    "lost locks are not told": Bug(
        LockTable, "resume", _lose_locks_silently, LOCKS, faults.lease_expires(1, mounts=3)
    ),
    "lock rights are not recalled": Bug(LockTable, "foreign_right", lambda *_: 0, LOCKS, faults.NO_FAULT),
    "locks are trusted past the lease": Bug(
        SessionLease, "left_s", lambda _: 1.0, LOCKS, faults.lease_expires(1, mounts=3)
    ),
    "late requests are granted locks": Bug(
        admission,
        "check_connection",
        _forget,
        replace(LOCKS, operations=80),
        faults.requests_come_late(1, mounts=3),
    ),
    "a recall is answered before the bytes are saved": Bug(
        WriteLeases, "give_back", _at_once, CONTENT, faults.NO_FAULT
    ),
    "what is recalled is trusted on": Bug(
        open_files.RecallHandler, "arrived", _forget, NAMES, faults.NO_FAULT
    ),
    "what was cached before an expiry is trusted on": Bug(
        OpenFiles, "_distrust", _forget, SCRIPTED, faults.WRITTEN_WHILE_A_READER_IS_AWAY
    ),
    "bytes are saved over others' changes": Bug(
        InodeLeases, "may_commit_over", lambda *_: True, SCRIPTED, faults.WRITTEN_WHILE_A_WRITER_IS_AWAY
    ),
    "fsync saves nothing": Bug(FlushRequests, "_commit_dirty", _at_once, SCRIPTED, faults.KILLED_AFTER_FSYNC),
    "exclusive leases are not recalled": Bug(
        exclusive.Exclusive, "recall_for", lambda *_: [], DELEGATING, faults.NO_FAULT
    ),
    "exclusive leases are granted over others' leases": Bug(
        Exclusive, "_in_use", lambda *_: set(), replace(DELEGATING, reads=20), faults.DELEGATED_COMMANDS_LOST
    ),
    "exclusive leases are trusted after a resume": Bug(
        Holdings, "clear", _forget, DELEGATING, faults.DELEGATED_COMMANDS_LOST
    ),
    "others are served before delegated commands come again": Bug(
        LeaseTable, "resume", _claim_no_exclusive, DELEGATING, faults.DELEGATED_COMMANDS_LOST
    ),
    "requests pass delegated commands that come again": Bug(
        SessionLink, "waited_for_delegated", _no_wait, DELEGATING, faults.DELEGATED_COMMANDS_LOST
    ),
    "delegated commands are not performed again": Bug(
        DelegatedCommandService,
        "_perform_again",
        _perform_nothing,
        DELEGATING,
        faults.DELEGATED_COMMANDS_LOST,
    ),
    "delegated operations pass ordinary commands": Bug(
        Holdings, "is_busy", lambda *_: False, DELEGATING, faults.OWNERS_REPLIES_ARE_LATE
    ),
    "held inodes miss ordinary commands": Bug(Holdings, "_learn", _forget, DELEGATING, faults.NO_FAULT),
    "granted numbers are given out again": Bug(
        exclusive, "NumbersSkipped", lambda last: ev.NumbersSkipped(last - 60), DELEGATING, faults.FAILOVERS
    ),
    "a delegated commit is not sent": Bug(
        DelegatedOperations, "_send", _send_no_commit, DELEGATING, faults.NO_FAULT
    ),
    "a delegated commit comes again without its bytes": Bug(
        DelegatedCommands, "_question", _ask_again_without_bytes, DELEGATING, faults.DELEGATED_COMMANDS_LOST
    ),
    "a file gets another's place in its pack": Bug(
        delegated_queue, "give_places", _give_first_place, DELEGATING, faults.NO_FAULT
    ),
    "the master fetches no held files": Bug(
        ExtentFetcher, "fetch", _at_once, DELEGATING, faults.MOUNT_DIES_AFTER_CLOSE
    ),
    "a close does not wait for its bytes to leave": Bug(
        Hold, "is_safe", True, DELEGATING, faults.MOUNT_DIES_AFTER_CLOSE
    ),
    "a truncation is not sent": Bug(
        DelegatedOperations, "_send", _send_no_truncation, DELEGATING, faults.NO_FAULT
    ),
    "requests pass commands that wait for a pack": Bug(
        DelegatedCommandService, "_must_wait", lambda *_: False, DELEGATING, faults.NO_FAULT
    ),
    "a takeover waits for no reader": Bug(
        Takeover, "clear_way", _end_read_leases, replace(DELEGATING, reads=20), faults.DELEGATED_COMMANDS_LOST
    ),
    "a page is taken for the whole directory": Bug(
        HeldDirectory, "knows", lambda *_: True, PAGES, faults.NO_FAULT
    ),
    "holes leave patches": Bug(
        overlays, "without", lambda packed, *_: packed, OVERLAYS, faults.PATCHED_AND_PUNCHED
    ),
    "a mount forgets its own patches": Bug(
        InodeState, "committed_overlay", _forget, OVERLAYS, faults.PATCHED_AND_READ
    ),
    "lost changes are not told": Bug(
        OpenFiles, "on_lost", _forget, ONE_SCRIPTED_WRITER, faults.MOUNT_MISSES_A_MASTER
    ),
    "bytes that could not be saved are dropped": Bug(
        FileWriter, "_take_back_failed", _drop_failed, SCRIPTED, faults.WRITTEN_WITHOUT_ENOUGH_DISKS
    ),
}


@contextmanager
def planted(name: str) -> Iterator[None]:
    """Have that bug within."""
    bug = PLANTED[name]
    with replaced(bug.owner, bug.attribute, bug.value):
        yield


def _wrong_result(report: RunReport) -> str:
    """The first problem that is more than a run that hangs or dies; empty if there is none."""
    no_results = ("no progress", "the run ended")
    return next((each for each in report.problems if not each.startswith(no_results)), "")


@cache
def _without_bugs(seed: int, size: Size) -> tuple[str, ...]:
    return tuple(guarded(seed, size).problems)


def attempt(name, seed):
    """What one run with the bug's script finds."""
    bug = PLANTED[name]
    with planted(name):
        return _wrong_result(guarded(seed, bug.world))


def search(name: str, seeds: int) -> str:
    """What the first of so many seeds finds."""
    bug = PLANTED[name]
    for seed in range(seeds):
        if found := attempt(name, seed):
            without = _without_bugs(seed, bug.world)
            return f"seed {seed} fails without it: {without[0]}" if without else f"seed {seed}: {found}"
    return "not found"


if __name__ == "__main__":
    for each in sys.argv[2:] or PLANTED:
        print(f"{each}\t{search(each, int(sys.argv[1]))}", flush=True)
