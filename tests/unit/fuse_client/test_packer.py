"""The compiled packer gives the kernel the same attributes as the way through pyfuse3."""

import struct

from hypothesis import given
from hypothesis import strategies as st

from fuse_client import native
from fuse_client.attributes import IO_SIZE_BYTES
from wormfs.client.content.entries import Entry
from wormfs.core.times import unpack_time
from wormfs.rpc.v1.types_pb2 import Attributes

ATTR_OUT = struct.Struct("=QI4xQQQqqqIIIIIIIII4x")
EXACT_NS = 9 * 10**18
TIMES = st.integers(-(2**63) + 1, 2**63 - 1) | st.sampled_from([-1, EXACT_NS, EXACT_NS + 1, -EXACT_NS - 1])


@given(TIMES, TIMES, TIMES, st.booleans())
def test_every_time_and_number_arrives(atime_ns: int, mtime_ns: int, ctime_ns: int, is_noted: bool) -> None:
    has = Attributes(inode=1 << 40, size_bytes=1 << 53, allocated_bytes=513, mode=0o20644, nlink=3, rdev=9)
    has.uid, has.gid = (1 << 32) - 2, 5
    has.atime_ns, has.mtime_ns, has.ctime_ns = 77 if is_noted else atime_ns, mtime_ns, ctime_ns
    packed = native.requests.pack_attributes({has.inode * is_noted}, lambda _: atime_ns, Entry(has, 2.5))
    seconds, rests = zip(
        *[divmod(unpack_time(each), 10**9) for each in (atime_ns, mtime_ns, ctime_ns)], strict=True
    )
    numbers = 0o20644, 3, has.uid, 5, 9, IO_SIZE_BYTES
    assert ATTR_OUT.unpack(packed) == (2, 500_000_000, 1 << 40, 1 << 53, 2, *seconds, *rests, *numbers)
