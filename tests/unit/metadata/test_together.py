import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from wormfs.core.errors import ExistsError, UnavailableError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.types import Policy
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import filesystem_pb2 as fs


def open_machine(disk: Path) -> Machine:
    return Machine.open([disk], copies=1, segment_bytes=16 << 10)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    machine = open_machine(tmp_path)
    machine.cluster.form("id", "name", Policy(1, 0, 1 << 20))
    yield machine
    machine.close()


def make(machine: Machine, *names: bytes) -> None:
    for name in names:
        machine.execute(fs.MakeNodeRequest(parent=ROOT_INODE, name=name, mode=stat.S_IFREG, exclusive=True))


def listed(machine: Machine) -> list[bytes]:
    return [name for name, _ in machine.keeper.state.names.page(ROOT_INODE, b"", 10_000)]


def listed_after_restart(machine: Machine) -> list[bytes]:
    machine.close()
    again = open_machine(machine.keeper.disk)
    names = listed(again)
    again.close()
    return names


def test_entries_are_written_at_the_end_also_after_an_error(machine: Machine) -> None:
    before = machine.sequence
    with machine.together():
        with machine.together():
            make(machine, b"a")
        assert machine.log.settled_sequence == before
    with pytest.raises(ExistsError), machine.together():
        make(machine, b"b", b"b")
    assert listed_after_restart(machine) == [b"a", b"b"]


def test_a_block_survives_new_segments_and_a_rebuilt_state(machine: Machine) -> None:
    names = [b"%04d" % number for number in range(600)]
    with machine.together():
        make(machine, *names[:400])
        machine.keeper.state.connection.close()
        make(machine, *names[400:])
    assert listed(machine) == listed_after_restart(machine) == names


@pytest.mark.parametrize("short", [False, True])
def test_a_failed_write_takes_the_commands_back_for_good(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, short: bool
) -> None:
    pwrite = os.pwrite

    def failing(fd: int, data: bytes, offset: int) -> int:
        if short:
            return pwrite(fd, data[:-1], offset)
        raise OSError(errno.EIO, "Input/output error")

    make(machine, b"a")
    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", failing)
        with pytest.raises(UnavailableError), machine.together():
            make(machine, b"b", b"c", b"d")
    assert listed(machine) == [b"a"]
    make(machine, b"d")
    assert listed_after_restart(machine) == [b"a", b"d"]
