"""The parts of the admin process that need no cluster."""

import io
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from starlette.exceptions import HTTPException

import wormfs.hosting.extension  # noqa: F401 - it adds operations
from wormfs.core.errors import NotFoundError
from wormfs.core.wording import name_bytes, name_text
from wormfs.fs.spools import Spool
from wormfs.node.admin.operations import is_operation
from wormfs.rpc.methods import METHODS
from wormfs.rpc.v1 import cluster_pb2, types_pb2
from wormfs.web.api.operations import ROUTES
from wormfs.web.files.links import Links, LinkToken
from wormfs.web.http.headers import wanted_range
from wormfs.web.http.problems import details_of
from wormfs.web.live.journal import EventJournal
from wormfs.web.models import request_model, to_json, to_message


def test_every_admin_operation_has_a_route() -> None:
    listed = {route.method for routes in ROUTES.values() for route in routes}
    others = {each.name.rpartition("/")[2] for each in METHODS if is_operation(each) and each not in listed}
    with_own_code = {"GetStatus", "Fsck", "Search", "AddAccount", "SetPassword", "SetOwnPassword"}
    with_own_code |= {"AddOwnLink", "ListLinks", "ListTrash", "Undelete"}
    for_machines = {"Join", "Renew", "AddEnrolled", "GetPolicy", "DiffFile", "FindS3Key", "GetBucket"}
    for_machines |= {"GetEventSource", "ReadEvents", "FindShare"}
    assert others == with_own_code | for_machines


@given(st.lists(st.binary(max_size=3) | st.sampled_from(["\ufffd".encode(), b"ff", b"2f"])).map(b"".join))
def test_every_name_survives_as_text(name: bytes) -> None:
    assert name_bytes(name_text(name).encode().decode()) == name


def test_an_escape_never_makes_a_slash() -> None:
    assert b"/" not in name_bytes("\ufffd2f")


def test_what_the_api_shows_can_be_sent_back() -> None:
    for message in (
        cluster_pb2.SetPolicyRequest(path=b"/\xff", policy=types_pb2.Policy(k=4, m=2)),
        cluster_pb2.LocateRequest(after_index=2**62 + 1),
    ):
        as_javascript_reads = json.loads(json.dumps(to_json(message)), parse_int=float)
        body = request_model(message.DESCRIPTOR).model_validate(as_javascript_reads)
        assert to_message(type(message), dict(body)) == message


@pytest.mark.parametrize(
    ("header", "wanted"),
    [
        ("bytes=0-0", range(1)),
        ("bytes=3-99", range(3, 10)),
        ("bytes=-4", range(6, 10)),
        ("bytes=-99", range(10)),
        ("bytes=5-2", None),
        ("bytes=-", None),
        ("bytes=0-1,4-5", None),
    ],
)
def test_ranges_of_ten_bytes(header: str, wanted: range | None) -> None:
    assert wanted_range(header, 10) == wanted


@pytest.mark.parametrize("header", ["bytes=10-", "bytes=-0"])
def test_a_range_without_bytes_is_refused(header: str) -> None:
    with pytest.raises(HTTPException, match="416"):
        wanted_range(header, 10)


@pytest.mark.parametrize("length", [1, 17, 33])
def test_a_link_of_any_length_is_good_until_its_end_and_in_its_cluster(length: int) -> None:
    links, link = Links(lambda: bytes(32)), LinkToken("anna", "mark", "/" * length, 7, 1.5, until_ns=100)
    token = links.token_of(link)
    assert links.read(token, 99) == link
    for reader, now_ns in ((links, 100), (Links(lambda: b"x" * 32), 99)):
        with pytest.raises(NotFoundError):
            reader.read(token, now_ns)


def test_the_file_of_a_spool_has_no_plain_byte() -> None:
    file, data = io.BytesIO(), b"secret" * 50_000
    spool = Spool(file)
    spool.write(data)
    assert b"secret" not in file.getvalue()
    assert b"".join(spool.pieces()) == data


def test_the_journal_keeps_the_newest_events_that_fit() -> None:
    journal = EventJournal(kept_bytes=3500)
    start = journal.last
    for number in range(10):
        journal.add("all", str(number), "x" * 1000)
    assert [step for step in range(12) if journal.has_all_after(start + step)] == [7, 8, 9, 10]
    assert json.loads(journal.after(start + 7).text)["topic"] == "7"


def test_a_bug_shows_nothing_to_the_caller() -> None:
    problem = details_of(KeyError("a secret"))
    assert (problem.status, problem.detail) == (500, "internal error")
