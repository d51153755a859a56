"""Batches of the change feed end between log entries, and together lose nothing."""

from types import SimpleNamespace

from wormfs.metadata.history import feed
from wormfs.rpc.v1.audit_pb2 import PastEntries

PLACES = SimpleNamespace(way=lambda parent, name: [(parent, name.decode())], undo=lambda *_: None)


def part(first, last):
    def entry(sequence):
        events = [
            {"entry_removed": {"parent": 1, "name": b"%d%s" % (sequence, each)}} for each in (b"a", b"b")
        ]
        return {"sequence": sequence, "events": events}

    return PastEntries(first_sequence=first, last_sequence=last, entries=map(entry, range(first, last + 1)))


def test_a_long_backlog_comes_in_batches_from_its_oldest_end(monkeypatch):
    monkeypatch.setattr(feed, "BATCH_CHANGES", 5)
    names, after, ends = [], 1, []
    while after < 8:
        changes, after = feed.changes_between(iter([part(5, 9), part(1, 6)]), PLACES, after, 8)
        names += [each.way[0][1] for each in changes]
        ends.append(after)
    assert names == [f"{sequence}{each}" for sequence in range(2, 9) for each in "ab"]
    assert ends == [3, 5, 7, 8]
