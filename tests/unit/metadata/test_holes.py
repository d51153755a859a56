"""Holes in stored metadata: states of older versions have none, and a rebuilt state has them again."""

import shutil
import sqlite3
from pathlib import Path
from typing import Any

from wormfs.core.model.records import Span, Stripe
from wormfs.core.types import Policy
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.columns import pack_disks
from wormfs.metadata.state.files import state_path
from wormfs.metadata.state.schema import MIGRATIONS
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2

STRIPE_BYTES = 2 * 65_536


def test_stripes_of_an_older_state_have_no_holes() -> None:
    connection = sqlite3.connect(":memory:", isolation_level=None)
    connection.executescript(MIGRATIONS[0])
    connection.execute("CREATE TABLE migrations (version INTEGER PRIMARY KEY)")
    connection.execute("INSERT INTO migrations VALUES (1)")
    row = (7, 0, 5, 1, 1, 1, 64, 64, 64, pack_disks((1, 2)))
    connection.execute("INSERT INTO stripes VALUES (?,?,?,?,?,?,?,?,?,?)", row)
    assert SqliteState(connection).content.stripe(7, 0) == Stripe(0, 5, 1, 1, 1, 64, 64, 64, (1, 2), ())
    connection.close()


def test_a_lost_state_has_its_holes_again(tmp_path: Path) -> None:
    machine = Machine.open([tmp_path], copies=1)
    machine.cluster.form("cluster", "test", Policy(2, 1, 65_536))
    session = machine.sessions.open("test")
    make = filesystem_pb2.MakeNodeRequest(parent=1, name=b"f", mode=0o100644, exclusive=True)
    made: Any = machine.execute(make).reply
    inode = made.attributes.inode
    caller = types_pb2.Caller(session_id=session)
    place = types_pb2.Stripe(codec=types_pb2.CODEC_ZFEC, k=2, m=1, disks=[1, 2, 3])
    allocate = metadata_pb2.AllocateStripesRequest(caller=caller, inode=inode, count=1)
    given: Any = machine.allocate(allocate, [place]).reply
    (stripe,) = given.stripes
    stripe.length_bytes = stripe.valid_bytes = STRIPE_BYTES
    stripe.holes.add(offset_bytes=4096, length_bytes=8192)
    commit = metadata_pb2.CommitWriteRequest(
        caller=caller, inode=inode, stripes=[stripe], size_bytes=STRIPE_BYTES
    )
    machine.execute(commit)
    machine.execute(
        metadata_pb2.PunchHoleRequest(inode=inode, offset_bytes=40_960, length_bytes=5000, size_bytes=1 << 40)
    )
    holes = (Span(4096, 8192), Span(40_960, 4096))
    assert [each.holes for each in machine.content.file_stripes(inode, 0, 9)] == [holes]
    path = state_path(tmp_path)
    machine.close()
    shutil.rmtree(path.parent)

    again = Machine.open([tmp_path], copies=1)
    assert [each.holes for each in again.content.file_stripes(inode, 0, 9)] == [holes]
    attributes: Any = again.execute(filesystem_pb2.GetAttrRequest(inode=inode)).reply
    assert attributes.attributes.size_bytes == 1 << 40
    assert attributes.attributes.allocated_bytes == STRIPE_BYTES - 8192 - 4096
    assert list(again.check_namespace()) == []
    again.close()
