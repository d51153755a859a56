"""What the master pushes ahead of early answers, on a connection that does not always take it."""

from collections.abc import Callable
from typing import Any, cast

import pytest

from tests.unit.node.serving import CAPABILITY_KEYS
from wormfs.client.master.kept_entries import KeptEntries
from wormfs.core.auth.access import Principal
from wormfs.core.errors import UnavailableError
from wormfs.master.speculative_replies import SpeculativeReplies
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.registry import RequestContext
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2


class Unsettled:
    """Stands for a machine and its log: these are all that SpeculativeReplies uses of them."""

    def __init__(self) -> None:
        self.log = self
        self.settled_sequence = 9
        self.has_others = self.has_upkeep = self.is_upgrading = False
        self.records: list[LogRecord] = []

    def settle(self, sequence: int) -> None:
        self.settled_sequence = sequence
        self.records = [record for record in self.records if record.sequence > sequence]

    def replies_speculatively(self, _: int, *, with_maintenance: bool = True) -> bool:
        return not self.has_others and (with_maintenance or not self.has_upkeep)

    def answers_with_others(self, _: int) -> bool:
        return True

    def unsettled(self, after: int) -> list[LogRecord]:
        return [record for record in self.records if record.sequence > after]


class Connection:
    """A session's end of its connection, which may have stopped reading."""

    def __init__(self) -> None:
        self.kept = KeptEntries()
        self.reads = True
        self.sends_at_once = False
        self.gaps = 0
        self.unmade: list[Callable[[], metadata_pb2.KeepEntries]] = []

    def push_unmade(self, make: Callable[[], metadata_pb2.KeepEntries]) -> None:
        if not self.reads:
            raise UnavailableError("the peer has stopped reading")
        self.unmade.append(make)
        if self.sends_at_once:
            self.send()

    def send(self) -> int:
        """What waits leaves; answers how many messages that were."""
        messages = [make() for make in self.unmade]
        self.unmade.clear()
        for message in messages:
            self.gaps += not self.kept.keep(message.settled_sequence, message.first_sequence, message.entries)
        return len(messages)


class Master:
    """Early answers to one session, after each of which one more entry is unsettled."""

    def __init__(self, *, is_bound: bool = False, uses_retention: bool = False) -> None:
        self.machine, self.end = Unsettled(), Connection()
        connection: Any = self.end
        self._answers = SpeculativeReplies(
            cast("Machine", self.machine),
            {1: connection},
            lambda: self.machine.is_upgrading,
            CAPABILITY_KEYS.copy,
            lambda: uses_retention,
        )
        self._answers.begin(1, keeps_others=True, is_bound=is_bound)
        self.genuine = self._answers.genuine
        self._context = RequestContext(connection, "stream", Principal("one"))
        self._request = filesystem_pb2.GetAttrRequest(inode=1)
        self._request.caller.session_id = 1

    def log(self, number: int) -> None:
        self.machine.records.append(LogRecord(number, b"%d" % number))

    def answers(self, number: int) -> bool:
        self.log(number)
        return self._answers.answers(self._context, self._request)


def test_entries_that_could_not_be_pushed_are_pushed_later() -> None:
    master = Master()
    early = []
    for number, reads in ((10, True), (11, False), (12, True)):
        master.end.reads = reads
        early.append(master.answers(number))
        master.end.send()
    assert early == [True, False, True]
    assert master.end.kept.all() == [b"10", b"11", b"12"]
    assert master.end.gaps == 0


def test_a_push_that_leaves_at_once_has_what_the_answer_tells() -> None:
    master = Master()
    master.end.sends_at_once = True
    assert master.answers(10)
    assert master.answers(11)
    assert (master.end.kept.all(), master.end.gaps) == ([b"10", b"11"], 0)


@pytest.mark.parametrize("obstacle", ["has_others", "has_upkeep", "is_upgrading"])
def test_a_session_that_is_bound_to_shares_gets_only_its_own_entries(obstacle: str) -> None:
    master = Master(is_bound=True)
    assert master.answers(10)
    setattr(master.machine, obstacle, True)
    assert not master.answers(11)
    master.end.send()
    assert master.genuine(1, master.end.kept.all()) == [b"10"]


def test_a_session_gets_only_the_entries_of_others_that_it_has_earned() -> None:
    master, answered, pushed_bytes = Master(), 0, 0
    master.machine.has_others = True
    for number in range(10, 410, 2):
        master.machine.records.append(LogRecord(number, bytes(4096)))
        answered += master.answers(number + 1)
        master.end.send()
        pushed_bytes += sum(map(len, master.end.kept.all()))
        master.machine.settle(number + 1)
        master.end.kept.settle(number + 1)
    assert answered >= 10
    assert pushed_bytes < 200 * 300


def test_answers_that_leave_together_share_a_push() -> None:
    master = Master()
    assert [master.answers(number) for number in (10, 11, 12)] == [True] * 3
    assert master.end.send() == 1
    assert master.end.kept.all() == [b"10", b"11", b"12"]
    assert master.answers(13)
    assert master.end.send() == 1
    assert (master.end.kept.all(), master.end.gaps) == ([b"10", b"11", b"12", b"13"], 0)


def test_what_others_change_before_the_push_leaves_is_not_handed_over() -> None:
    master = Master()
    assert master.answers(10)
    master.log(11)
    master.end.send()
    assert master.end.kept.all() == [b"10"]


def test_what_settles_before_the_push_leaves_is_not_handed_over() -> None:
    master = Master()
    assert master.answers(10)
    assert master.answers(11)
    master.machine.settle(10)
    master.end.send()
    assert master.end.kept.all() == [b"11"]
    assert master.answers(12)
    master.machine.settle(12)
    master.end.send()
    assert (master.end.kept.all(), master.end.gaps) == ([], 0)


def test_with_retention_every_session_gets_signed_entries() -> None:
    master = Master(uses_retention=True)
    assert master.answers(10)
    master.end.send()
    assert master.genuine(1, master.end.kept.all()) == [b"10"]
