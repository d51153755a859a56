"""Who lets machines in while one authority replaces another one, or a master has just begun."""

import datetime
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import RefusedError, UnavailableError
from wormfs.node.admin import enrollment
from wormfs.node.trust.enroller import Enroller
from wormfs.node.trust.file_records import FileRecords
from wormfs.rpc.enrollment_messages import kind_number
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import (
    CertificateAuthority,
    identity_in,
    is_valid_at,
    load_certificate,
    new_key,
    signing_request,
)
from wormfs.security.credentials import TlsCredentials, use

NOW = datetime.datetime.now(datetime.UTC)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[TlsCredentials]:
    """This process is a node with the key of the old authority."""
    old = CertificateAuthority.form(CLUSTER, NOW)
    made = make_machine(tmp_path, old, Kind.NODE, "node")
    made.keep_ca(old)
    use(made)
    yield made
    use(None)


async def test_an_old_authority_certifies_nobody(node: TlsCredentials) -> None:
    enroller = Enroller(FileRecords(node.folder))
    request = pb.CreateTokenRequest(kind=kind_number(Kind.CLIENT), valid_s=60)
    await enroller.create_token(request)
    old = node.ca()
    assert old is not None
    new = CertificateAuthority.form(CLUSTER, NOW, old)
    node.trust(new.certificate_pem + old.certificate_pem)
    with pytest.raises(UnavailableError, match="does not have the key of the cluster's new CA yet"):
        await enroller.create_token(request)
    node.keep_ca(new)
    assert new.fingerprint in (await enroller.create_token(request)).text


async def test_a_name_that_was_revoked_under_a_wrong_clock_does_not_use_up_the_token(node, monkeypatch):
    """Its next certificate would not be valid for twenty years."""
    records = FileRecords(node.folder)
    revoked = {"node/old": int(time.time()) + 7300 * 86400}
    monkeypatch.setattr(records, "revoked_s", lambda identity: revoked.get(identity, 0))
    enroller = Enroller(records)
    made = await enroller.create_token(pb.CreateTokenRequest(kind=pb.MACHINE_KIND_NODE, valid_s=60))
    token = parse_token(made.text)
    request = pb.JoinRequest(number=token.number, secret=token.secret, kind=pb.MACHINE_KIND_NODE, name="old")
    request.signing_request = signing_request(new_key())
    with pytest.raises(UnavailableError, match=r"node/old is revoked until 2\d{3}-.* another name"):
        await enroller.join(request)
    request.name = "new"
    certificate = load_certificate((await enroller.join(request)).certificate)
    assert (identity_in(certificate).short, is_valid_at(certificate, NOW)) == ("node/new", True)


@pytest.mark.parametrize(
    ("master_age_s", "member_count", "error"),
    [(0, 3, UnavailableError), (60, 3, RefusedError), (0, 1, RefusedError)],
)
async def test_a_new_master_does_not_refuse_a_token_that_another_server_may_have_made(
    node, tmp_path, monkeypatch, master_age_s, member_count, error
):
    makers, masters = FileRecords(node.folder), FileRecords(tmp_path)
    monkeypatch.setattr(enrollment, "MetadataRecords", lambda _: masters)
    made = await Enroller(makers).create_token(pb.CreateTokenRequest(kind=pb.MACHINE_KIND_NODE, valid_s=60))
    token = parse_token(made.text)
    request = pb.JoinRequest(number=token.number, secret=token.secret, kind=pb.MACHINE_KIND_NODE, name="new")
    request.signing_request = signing_request(new_key())
    members = SimpleNamespace(metadata=SimpleNamespace(endpoints=["10.0.0.1:2379"] * member_count))
    began_s = time.monotonic() - master_age_s
    cluster = SimpleNamespace(machine=None, engine="etcd", log_members=members, began_s=began_s)

    with pytest.raises(error, match="this join token"):
        await enrollment.join(cluster, None, request)
    await masters.keep(makers.tokens())
    assert b"CERTIFICATE" in (await enrollment.join(cluster, None, request)).certificate
