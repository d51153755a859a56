"""The access table in the metadata: events change it, and it survives."""

from pathlib import Path

from tests.unit.core.memory_state import World
from wormfs.core.auth.permissions import User
from wormfs.core.auth.rights import AccessTable, Rights, Role, ShareGrant
from wormfs.core.events import AccessEnforced, Event, RightsSet, SessionOpened
from wormfs.metadata.state.checks import digest
from wormfs.metadata.state.entries import LogEntry, apply_entry, pack_entry, read_entry
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.access_messages import table_message, table_record
from wormfs.rpc.v1 import access_pb2

SHARES = (ShareGrant(3, read_only=True), ShareGrant(4, uid=0, gid=8))
LAPTOP = Rights("client/laptop", Role.NONE, all_files=False, shares=SHARES)
SCRIPT = Rights("client/script", Role.ADMIN, user=User(5, 6, frozenset((6, 7))), revoked_s=1_700_000_000)


def test_events_change_the_table_which_survives(tmp_path: Path) -> None:
    path = tmp_path / "state.db"
    state = SqliteState.at(path)
    assert state.access.table == AccessTable()
    empty = digest(state)
    entries: list[tuple[Event, ...]] = [
        (AccessEnforced(enforced=True), RightsSet(SCRIPT)),
        (RightsSet(LAPTOP._replace(shares=(ShareGrant(9),))), SessionOpened(1, "a mount", "client/laptop")),
        (RightsSet(LAPTOP),),
    ]
    for sequence, events in enumerate(entries, 1):
        entry = LogEntry(sequence, 1, 1_000, events)
        assert read_entry(pack_entry(entry)) == entry
        apply_entry(state, entry)
    expected = AccessTable(3, enforced=True, rights={"client/laptop": LAPTOP, "client/script": SCRIPT})
    assert state.access.table == expected
    state.commit()
    changed = digest(state)
    assert changed != empty
    state.close()
    again = SqliteState.at(path)
    assert again.access.table == expected
    assert [row.identity for row in again.sessions.all()] == ["client/laptop"]
    assert digest(again) == changed
    again.close()


def test_a_session_gets_its_identity_later() -> None:
    world = World()
    world.apply(SessionOpened(1, "a mount"))
    world.apply(SessionOpened(1, "a mount", "client/laptop"))
    assert [(row.session_id, row.identity) for row in world.state.sessions.all()] == [(1, "client/laptop")]
    assert world.state.head.counts().sessions == 1


def test_the_table_as_a_message() -> None:
    table = AccessTable(7, enforced=True, rights={each.identity: each for each in (LAPTOP, SCRIPT)})
    message = access_pb2.AccessTable.FromString(table_message(table).SerializeToString())
    assert table_record(message) == table


def test_a_change_taken_back_leaves_the_table_as_it_was() -> None:
    world = World()
    world.apply(RightsSet(LAPTOP))
    world.state.commit()
    before = world.state.access.table
    world.apply(RightsSet(SCRIPT), AccessEnforced(enforced=True))
    assert world.state.access.table != before
    world.state.rollback()
    assert world.state.access.table == before
