"""The table of methods, and errors on the wire."""

import subprocess
import sys

import pytest

from wormfs.core.errors import ERRORS_BY_NAME
from wormfs.rpc import errors_wire
from wormfs.rpc.methods import METHODS, PUSHED
from wormfs.rpc.v1 import types_pb2


def test_numbers_name_one_method_each() -> None:
    numbers = [method.number for method in METHODS] + list(PUSHED)
    assert len(set(numbers)) == len(numbers)


def test_every_error_crosses_the_wire_both_ways() -> None:
    for name, kind in ERRORS_BY_NAME.items():
        back = errors_wire.from_reply(errors_wire.to_reply(kind(f"about {name}")))
        assert type(back) is kind
        assert back.message == f"about {name}"
        trailing = dict(errors_wire.trailing_metadata(kind("x")))
        assert type(errors_wire.from_status(errors_wire.status_of(kind("x")).name, "x", trailing)) is kind


def test_error_of_a_newer_version_keeps_its_errno() -> None:
    newer = types_pb2.ErrorReply(code="OverdraftError", errno=28, message="over quota")
    assert errors_wire.from_reply(newer).errno == 28


@pytest.mark.process
def test_stream_client_does_not_load_grpc() -> None:
    check = (
        "import sys, wormfs.rpc.dialing, wormfs.rpc.stream_server;"
        "sys.exit(any(name == 'grpc' or name.startswith('grpc.') for name in sys.modules))"
    )
    assert subprocess.run([sys.executable, "-c", check], check=False, timeout=60).returncode == 0
