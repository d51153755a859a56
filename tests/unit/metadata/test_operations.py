"""Every method of the Metadata service has one record, and the record is consistent."""

import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import astuple, replace
from typing import Any

import pytest
from google.protobuf.descriptor import Descriptor, FieldDescriptor

from wormfs.core.auth.access import Permission
from wormfs.fs.sessions import SessionKey
from wormfs.metadata.operations import content, delegated, internal
from wormfs.metadata.operations.index import BY_REQUEST, OPERATIONS
from wormfs.metadata.operations.record import Operation
from wormfs.node.gateway import Gateway
from wormfs.rpc.registry import Registry
from wormfs.rpc.v1 import metadata_pb2 as md

INTERNAL = {
    content.REPLACE_STRIPE,
    content.MOVE_CHUNKS,
    content.COMPACT_PATCHES,
    internal.CLONE_STEP,
    internal.LOCK_STEP,
    internal.UNDELETE_STEP,
    delegated.DELEGATED_COMMAND,
}
"""Operations that no client can ask for."""
INTERNAL |= {internal.PACK_FILES, internal.MERGE_PACKS, internal.MERGE_STRIPES}


def test_each_method_of_the_proto_has_one_record() -> None:
    service = md.DESCRIPTOR.services_by_name["Metadata"]
    recorded = Counter(each.method.name for each in OPERATIONS if each not in INTERNAL)
    assert recorded == Counter(f"{service.full_name}/{method.name}" for method in service.methods)


def test_a_request_type_names_one_operation() -> None:
    """Two methods share a request type only if nothing else tells their records apart."""
    for each in OPERATIONS:
        assert astuple(replace(BY_REQUEST[each.method.request], method=each.method)) == astuple(each)


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda each: each.method.name.rpartition("/")[2])
def test_record_is_consistent(operation: Operation[md.SyncRequest, md.FileMapReply]) -> None:
    assert operation.answer is None or operation.decide is None
    if operation.grows or operation.needs_write_lease or operation.changes_names:
        assert operation.decide is not None
    if operation.takes_write_lease is not None:  # the master sets `write_lease` in the reply
        assert operation.method.reply is md.FileMapReply


def test_permission_of_an_open_depends_on_what_the_file_is_opened_for() -> None:
    assert content.OPEN_FILE.permission is Permission.READ
    writes = content.OPEN_FILE.writes
    assert writes is not None
    assert not writes(md.OpenFileRequest(inode=2))
    assert writes(md.OpenFileRequest(inode=2, write=True))
    assert writes(md.OpenFileRequest(inode=2, truncate=True))


def test_the_gateway_asks_for_the_permission_that_the_master_asks_for() -> None:
    registry = Registry()
    Gateway(None, SessionKey("test")).register(registry)
    for served in registry.by_number.values():
        operation = BY_REQUEST.get(served.method.request)
        if operation is not None:  # both services have the request
            assert served.permission is operation.permission, served.method.name


@pytest.mark.process
def test_a_mount_reads_the_records_without_loading_sqlite() -> None:
    check = "import sys, wormfs.client.filesystem; sys.exit('sqlite3' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", check], check=False, timeout=60).returncode == 0


OTHER_NUMBERS = frozenset(
    [
        "session_id",
        "operation",
        "acknowledged",
        "first_operation",
        "next_operation",
        "first_number",
        "end_number",
        "number",
        "ticket",
        "question",
        "round",
        "recall_id",
        "recall_ids",
        "attempt",
        "share_root",  # it only chooses a share, which is then checked like one that is named
        "size_bytes",
        "offset_bytes",
        "source_offset_bytes",
        "length_bytes",
        "offsets_bytes",
        "lengths_bytes",
        "wanted_bytes",
        "start",
        "end",
        "owner",
        "index",
        "first_index",
        "stripe_id",
        "stripe_ids",
        "pack_offset_bytes",
        "old_stripe_id",
        "new_stripe_id",
        "abandoned",
        "replaces",
        "holder",
        "period_s",
        "change",
        "file",
        "revision",
        "bound_share",
        "period_s",
        "change",
    ]
)
"""Names of fields with 64-bit numbers that are no inodes."""


def _numbers_in(message: Descriptor, within: str = "") -> Iterator[str]:
    """The fields of a request, and of the messages in it, that could hold the number of an inode."""
    for field in message.fields:
        if field.name == "condition":  # only compared with the entry that the request names
            continue
        if field.message_type is not None:
            yield from _numbers_in(field.message_type, f"{within}{field.name}.")
        elif field.type == FieldDescriptor.TYPE_UINT64 and field.name not in OTHER_NUMBERS:
            yield within + field.name


@pytest.mark.parametrize(
    "operation",
    [each for each in OPERATIONS if not each.has_delegated_commands],
    ids=lambda each: each.method.name.rpartition("/")[2],
)
def test_a_record_lists_all_inodes_that_the_request_can_name(operation: Operation[Any, Any]) -> None:
    """Else an identity that may use one share could reach files outside through this operation."""
    assert sorted(operation.inodes + operation.reported) == sorted(
        _numbers_in(operation.method.request.DESCRIPTOR)
    )
    assert set(operation.only_reads) <= set(operation.inodes)
