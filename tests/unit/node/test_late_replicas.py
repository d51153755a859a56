"""Which of several copies of the log a replica goes on with, and when it may overwrite the others."""

from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from tests.unit.metadata.test_metadata_copies import folders, formed, make
from tests.unit.node.test_without_state import KEYS, own_of
from wormfs.core.errors import DiskError
from wormfs.metadata import upkeep
from wormfs.metadata.log import pointers
from wormfs.metadata.log.checkpoints import take
from wormfs.metadata.log.disks import checkpoint_path, read_copy_list, state_path
from wormfs.metadata.log.etcd import head_value
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.replica import Replica
from wormfs.metadata.space import NO_PLACES
from wormfs.metadata.state.restored import install
from wormfs.node import own_replica
from wormfs.node.candidate import Candidate

pytestmark = pytest.mark.timeout(60)
SEGMENT_BYTES = 1 << 16


def add_files(machine, count):
    for _ in range(count):
        make(machine, b"%d" % machine.sequence)


def open_replica(disks):
    return closing(Replica.open(disks, segment_bytes=SEGMENT_BYTES))


def test_a_disk_that_was_away_during_a_restore_does_not_replace_the_restored_metadata(tmp_path):
    away, restored, backups = folders(tmp_path, "abc")
    with closing(formed([away], 1, SEGMENT_BYTES)) as machine:
        machine.keeper.commit()
        sequence = take(state_path(away), [backups]).info.sequence
        add_files(machine, 10)
    install(backups / checkpoint_path(backups, sequence).name, [restored], copies=1)
    log_id = read_copy_list(restored).log_id
    with open_replica([away, restored]) as replica:
        assert (replica.log.log_id, replica.sequence) == (log_id, sequence + 1)


def test_the_copy_that_was_not_chosen_stays_until_etcd_confirms_the_other(tmp_path):
    disks = longer, shorter = folders(tmp_path, "ab")
    for disk, count in ((longer, 2), (shorter, 1)):
        with closing(formed([disk], 1, SEGMENT_BYTES)) as machine:
            add_files(machine, count)
    before = read_copy_list(shorter)
    with open_replica(disks) as replica:
        assert (replica.log.copy_disks(), read_copy_list(shorter)) == ([longer], before)


def test_a_move_to_etcd_ignores_a_longer_copy_that_the_embedded_master_has_given_up(tmp_path):
    disks = given_up, kept, spare = folders(tmp_path, "abc")
    formed([given_up, kept], 2, SEGMENT_BYTES).close()
    for _ in range(3):  # each start has a new epoch
        with closing(Machine.open([given_up], copies=1, segment_bytes=SEGMENT_BYTES)) as machine:
            add_files(machine, 5)
    with closing(Machine.open([kept, spare], copies=2, segment_bytes=SEGMENT_BYTES)) as machine:
        add_files(machine, 1)
    with closing(Machine.open(disks, copies=2, segment_bytes=SEGMENT_BYTES)) as machine:
        assert machine.keeper.copy_disks() == [kept, spare]
        add_files(machine, 1)
        pointers.mark_led_alone(disks, machine.keeper.log.log_id, machine.epoch)
        sequence = machine.sequence
    with open_replica(disks) as replica:
        assert replica.sequence == sequence


def test_a_move_to_etcd_does_not_go_on_with_an_old_copy_while_the_fast_disk_is_late(tmp_path, monkeypatch):
    (disk,) = folders(tmp_path, "a")
    formed([disk], 1, SEGMENT_BYTES).close()
    old = read_copy_list(disk)
    pointers.write(disk, pointers.Pointer(old.log_id, 0, 1, ("/fast",)))
    pointers.note_generation(disk, old.log_id, old.generation + 1)
    monkeypatch.setattr(own_replica, "places_of", lambda *_: NO_PLACES)
    parts = MagicMock(disks=[SimpleNamespace(path=disk)], **{"membership.state.now.is_seeding": True})
    with pytest.raises(DiskError, match="the node has gone on without it"):
        own_replica.open_replica(parts)


@pytest.mark.parametrize(
    "values", [{}, {KEYS.head: head_value(9, 1), KEYS.floor: b"9"}], ids=["etcd is empty", "all is trimmed"]
)
async def test_a_late_disk_with_the_only_metadata_is_not_overwritten_by_an_empty_replica(tmp_path, values):
    async def read(key, *_, **__):
        found = [SimpleNamespace(value=values[key])] if key in values else []
        return SimpleNamespace(kvs=found, more=False, revision=1)

    early, late = folders(tmp_path, "ab")
    formed([late], 1, SEGMENT_BYTES).close()
    before = read_copy_list(late)
    with open_replica([early]) as replica:
        own = own_of(replica, "cluster", etcd=SimpleNamespace(range=read))
        own.rescue = AsyncMock()  # no other server answers
        await Candidate(own, MagicMock()).campaign()
        replica.log.copies_wanted = 2
        replica.keeper.spare_disks.note_usable(late)
        await upkeep.care(replica.keeper)
    assert read_copy_list(late) == before
