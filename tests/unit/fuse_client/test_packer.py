"""The compiled packer gives the kernel the same attributes as the way through pyfuse3."""

import struct
from types import SimpleNamespace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from fuse_client.attributes import ReplyPacker, io_size_bytes
from wormfs.client.caches.held_state import row_of
from wormfs.client.content.entries import Entry, held_entry
from wormfs.core.times import unpack_time
from wormfs.rpc.v1.types_pb2 import Attributes

ATTR_OUT = struct.Struct("=QI4xQQQqqqIIIIIIIII4x")
EXACT_NS = 9 * 10**18
TIMES = st.integers(-(2**63) + 1, 2**63 - 1) | st.sampled_from([-1, EXACT_NS, EXACT_NS + 1, -EXACT_NS - 1])


@given(TIMES, TIMES, TIMES, st.booleans(), st.sampled_from([0o20644, 0o40755, 0o100600]))
def test_every_time_and_number_arrives(
    atime_ns: int, mtime_ns: int, ctime_ns: int, is_noted: bool, mode: int
) -> None:
    has = Attributes(inode=1 << 40, size_bytes=1 << 53, allocated_bytes=513, mode=mode, nlink=3, rdev=9)
    has.uid, has.gid = (1 << 32) - 2, 5
    has.atime_ns, has.mtime_ns, has.ctime_ns = 77 if is_noted else atime_ns, mtime_ns, ctime_ns
    times: Any = SimpleNamespace(noted={has.inode * is_noted}, of=lambda _: atime_ns)
    packed = ReplyPacker(times).attributes(Entry(has, 2.5))
    seconds, rests = zip(
        *[divmod(unpack_time(each), 10**9) for each in (atime_ns, mtime_ns, ctime_ns)], strict=True
    )
    numbers = mode, 3, has.uid, 5, 9, io_size_bytes(mode)
    assert ReplyPacker(times).attributes(held_entry(row_of(has), 2.5)) == packed
    assert ATTR_OUT.unpack(packed) == (2, 500_000_000, 1 << 40, 1 << 53, 2, *seconds, *rests, *numbers)
