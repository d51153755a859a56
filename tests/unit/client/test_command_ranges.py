"""A command that is serialized around its bytes is the one that protobuf would have made."""

import random

import pytest

from wormfs.client.master.command_ranges import serialized_with, split_off_data
from wormfs.rpc.v1 import metadata_pb2, types_pb2


@pytest.mark.parametrize("lengths", [(), (1,), (127, 128), (16_383, 16_384, 110, 121), (65_536,) * 33])
def test_the_master_reads_the_same_command(lengths):
    whole = metadata_pb2.TellOwnRequest(session_id=7, acknowledged=300)
    commit = {"inode": 9, "size_bytes": sum(lengths)}
    command = whole.commands.add(operation=301, touched=[9], for_pack=True, commit_write=commit)
    bare, ranges = metadata_pb2.TellOwnRequest.FromString(whole.SerializeToString()), []
    for number, length in enumerate(lengths):
        data = random.Random(number).randbytes(length)
        extent = types_pb2.Extent(offset_bytes=number << 16, data=data, checksum=number + 1, sealed_bytes=5)
        command.commit_write.extents.append(extent)
        ranges.append(split_off_data(extent))
    assert metadata_pb2.TellOwnRequest.FromString(serialized_with(bare, ranges)) == whole
    assert [each.extent.data for each in ranges] == [b""] * len(lengths)


def test_a_request_has_no_field_that_would_be_left_out():
    fields = metadata_pb2.TellOwnRequest.DESCRIPTOR.fields_by_name
    assert set(fields) == {"session_id", "acknowledged", "commands"}
