"""The leases of one inode, without a master: single rules, then all orders of events, with planted errors."""

from collections.abc import Callable, Iterator
from copy import copy
from dataclasses import dataclass, field, replace
from math import inf

import pytest

from wormfs.client.content.inode_leases import InodeLeases, WriteLease

STEPS = 10


def granted(*, opened: bool = True) -> InodeLeases:
    leases = InodeLeases()
    if opened:
        leases.opened()
    leases.read_granted(5.0, 0.0)
    leases.write_granted()
    return leases


# --- reading ---------------------------------------------------------------------------------------


def test_a_read_lease_ends_with_the_session() -> None:
    leases = granted()
    assert leases.read_left_s(4.0, now_s=100.0) == 4.0
    leases.read_ended()
    assert leases.read_left_s(4.0, now_s=100.0) == 0.0


def test_the_read_lease_of_an_unreported_open_has_an_end_of_its_own() -> None:
    leases = InodeLeases()
    leases.read_granted_unopened(until_s=10.0)
    leases.opened()
    leases.open_unreported()
    assert leases.read_left_s(6.0, now_s=8.0) == 2.0
    leases.opens_reported(now_s=9.0)
    assert leases.read_left_s(6.0, now_s=12.0) == 6.0


def test_a_report_that_comes_too_late_prolongs_no_lease() -> None:
    leases = InodeLeases()
    leases.read_granted_unopened(until_s=10.0)
    leases.opens_reported(now_s=10.0)
    assert leases.read_left_s(6.0, now_s=10.0) == 0.0


def test_only_opens_that_the_master_knows_are_reported_as_closed() -> None:
    leases = InodeLeases()
    leases.opened()
    leases.opened()
    leases.open_unreported()
    assert [leases.closed(), leases.closed()] == [False, True]
    assert leases.open_count == 0


def test_a_reply_does_not_show_a_change_that_came_after_its_question() -> None:
    leases = granted()
    leases.mark_stale()
    asked = leases.marks
    leases.mark_stale()
    leases.attributes_answered(asked)
    assert leases.attributes_stale
    leases.attributes_answered(leases.marks)
    assert not leases.attributes_stale


def test_a_recall_of_names_leaves_the_content_trusted() -> None:
    leases = granted()
    leases.recalled(write=False, data=False)
    assert leases.read
    assert leases.attributes_stale
    leases.recalled(write=False, data=True)
    assert not leases.read


def test_a_session_that_resumes_lists_all_opens() -> None:
    leases = InodeLeases()
    leases.read_granted_unopened(until_s=10.0)
    leases.opened()
    leases.open_unreported()
    assert leases.opens_listed() == 1
    leases.session_changed(1, keeps_write=False, unsaved=False)
    assert leases.read_until_s == inf


# --- writing: every order of events ----------------------------------------------------------------


@dataclass(frozen=True)
class World:
    """A file at its master, and one mount that may have unsaved bytes of it."""

    leases: InodeLeases = field(default_factory=granted, hash=False, compare=False)
    change: int = 1  # of the file
    known_change: int = 1  # as the mount's attributes say
    is_holder: bool = True  # the master has granted the write lease to the mount
    unsaved: bool = False
    overtaken: bool = False  # another mount changed the file since the unsaved bytes were written
    forbidden: bool = False  # the unsaved bytes were written under a lock that is lost
    unanswered: int = 0  # the change that a commit made whose answer is still on its way

    def key(self) -> object:
        state = self.leases
        return self, state.write, state.base_change, state.read

    def then(self, **changes: object) -> World:
        return replace(self, leases=copy(self.leases), **changes)  # type: ignore[arg-type]


def write(world: World) -> World | None:
    return world.then(unsaved=True) if world.leases.can_write else None


def save(world: World) -> World:
    """As `_ensure_write_lease`, then a commit."""
    new = world.then()
    if new.unanswered:
        new = answer(new)
    leases = new.leases
    if not leases.can_write:
        new = new.then(is_holder=True, known_change=new.change)
        leases = new.leases
        if new.unsaved and leases.in_doubt and not leases.may_commit_over(new.change):
            assert new.overtaken or new.forbidden, "bytes were dropped without need"
            leases.all_flushed()
            return new.then(unsaved=False, overtaken=False, forbidden=False)
        leases.write_granted()
    if not new.unsaved:
        return new
    assert not new.overtaken, "bytes of another mount were written over"
    assert not new.forbidden, "bytes were saved that a lost lock no longer protected"
    leases.own_commit(new.change + 1)
    leases.all_flushed()
    return new.then(change=new.change + 1, known_change=new.change + 1, unsaved=False)


def commit_some(world: World) -> World | None:
    """A part of the unsaved bytes is committed; the answer is on its way."""
    if not (world.unsaved and world.is_holder and world.leases.can_write) or world.unanswered:
        return None
    return world.then(change=world.change + 1, unanswered=world.change + 1)


def answer(world: World) -> World:
    new = world.then(unanswered=0, known_change=max(world.known_change, world.unanswered))
    if world.unanswered:
        new.leases.own_commit(world.unanswered)
    return new


def expire(world: World) -> World:
    new = world.then(is_holder=False)
    new.leases.session_changed(new.known_change, keeps_write=False, unsaved=new.unsaved)
    return new


def resume_in_time(world: World) -> World:
    new = world.then()
    new.leases.session_changed(new.known_change, keeps_write=new.is_holder, unsaved=new.unsaved)
    return new


def drop_unsaved(world: World) -> World:
    """The last close gives up what could not be saved."""
    new = world.then(unsaved=False, overtaken=False, forbidden=False)
    new.leases.all_flushed()
    return new


def lose_locks(world: World) -> World | None:
    if world.is_holder or not world.unsaved:
        return None
    new = world.then(forbidden=True)
    new.leases.void()
    return new


def other_mount_writes(world: World) -> World | None:
    if world.is_holder:
        return None
    return world.then(change=world.change + 1, overtaken=world.unsaved)


def give_back(world: World) -> World:
    new = save(world).then(is_holder=False)
    new.leases.recalled(write=True, data=True)
    new.leases.write_ended(new.known_change, unsaved=new.unsaved)
    new.leases.recall_ended()
    return new


def open_again(world: World) -> World | None:
    """The reply brings attributes and the write lease."""
    if world.unanswered:
        return None
    new = world.then(is_holder=True, known_change=world.change)
    new.leases.read_granted(5.0, 0.0)
    new.leases.write_granted_at_open()
    return new


EVENTS: tuple[Callable[[World], World | None], ...] = (
    write,
    save,
    commit_some,
    answer,
    expire,
    resume_in_time,
    drop_unsaved,
    lose_locks,
    other_mount_writes,
    give_back,
    open_again,
)


def walk(steps: int) -> Iterator[World]:
    """Every world that so many events lead to, each once."""
    worlds = [World()]
    seen = {worlds[0].key()}
    for _ in range(steps):
        found = []
        for world in worlds:
            for event in EVENTS:
                new = event(world)
                if new is not None and new.key() not in seen:
                    seen.add(new.key())
                    found.append(new)
                    yield new
        worlds = found


def test_no_order_of_events_writes_over_others_or_drops_bytes_without_need() -> None:
    count = 0
    for world in walk(STEPS):
        count += 1
        leases = world.leases
        assert leases.write is not WriteLease.NONE if world.unsaved else not leases.in_doubt
        assert bool(leases.base_change) == (leases.write is WriteLease.DOUBTFUL)
    assert count > 300  # so the events do lead somewhere


def _grant_at_open_in_doubt(leases: InodeLeases) -> None:
    leases.write = WriteLease.HELD


def _forget_unsaved(leases: InodeLeases, change: int, *, unsaved: bool) -> None:
    leases.write = WriteLease.NONE


def _take_the_newest_base(leases: InodeLeases, change: int, *, unsaved: bool) -> None:
    leases.write = WriteLease.DOUBTFUL if unsaved else WriteLease.NONE
    leases.base_change = change if unsaved else 0


def _ignore_own_commits(leases: InodeLeases, change: int) -> None:
    pass


def _revive_void_bytes(leases: InodeLeases, change: int) -> None:
    if leases.in_doubt:
        leases.write, leases.base_change = WriteLease.DOUBTFUL, max(leases.base_change, change)


def _keep_base(leases: InodeLeases) -> None:
    if leases.write is WriteLease.VOID:
        leases.write = WriteLease.NONE


@pytest.mark.parametrize(
    ("method", "wrong"),
    [
        ("write_granted_at_open", _grant_at_open_in_doubt),
        ("write_ended", _forget_unsaved),
        ("write_ended", _take_the_newest_base),
        ("own_commit", _ignore_own_commits),
        ("own_commit", _revive_void_bytes),
        ("all_flushed", _keep_base),
    ],
    ids=lambda value: value if isinstance(value, str) else value.__name__.strip("_"),
)
def test_a_planted_error_is_found(
    method: str, wrong: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(InodeLeases, method, wrong)
    with pytest.raises(AssertionError):
        test_no_order_of_events_writes_over_others_or_drops_bytes_without_need()
