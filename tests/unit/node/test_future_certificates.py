"""A revocation also covers the certificates that were issued while a clock was ahead."""

import datetime
import time

import pytest

from tests.unit.master.test_share_gate import ADMIN, shared
from wormfs.core.auth.access import Link, Principal, resolve
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import RefusedError
from wormfs.node.admin.access import revoke
from wormfs.node.admin.enrollment import enroller_of
from wormfs.node.trust import enroller as enroller_module
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.rpc.v1.access_pb2 import RevokeRequest
from wormfs.security.ca import (
    CertificateAuthority,
    identity_in,
    key_pem,
    load_certificate,
    made_at,
    new_key,
    signing_request,
)
from wormfs.security.credentials import use
from wormfs.security.offline import give_identity
from wormfs.security.renewal import sign_renewal


@pytest.fixture
def as_server(tmp_path):
    now = datetime.datetime.now(datetime.UTC)
    ca, identity = CertificateAuthority.form("c", now), Identity("c", Kind.NODE, "one")
    yield lambda: use(give_identity(tmp_path / "security", ca, identity, now, may_be_master=True))
    use(None)


@pytest.mark.parametrize("ahead_s", [3 * 3600, 365 * 86400])
async def test_a_replaced_certificate_from_the_future_is_revoked_too(
    tmp_path, as_server, monkeypatch, ahead_s
):
    async with shared(tmp_path) as world:
        as_server()
        enroller, key = enroller_of(world.cluster), new_key()
        with monkeypatch.context() as wrong:
            wrong.setattr(enroller_module, "wall_time_ns", lambda: time.time_ns() + ahead_s * 10**9)
            made = await enroller.create_token(pb.CreateTokenRequest(kind=pb.MACHINE_KIND_CLIENT, valid_s=60))
            token = parse_token(made.text)
            joining = pb.JoinRequest(number=token.number, secret=token.secret, name="laptop")
            joining.kind, joining.signing_request = pb.MACHINE_KIND_CLIENT, signing_request(key)
            pem = (await enroller.join(joining)).certificate
        renewal = pb.RenewRequest(certificate=pem, signing_request=signing_request(new_key()))
        renewal.signature = sign_renewal(key_pem(key), renewal.signing_request)
        for _ in range(2):  # the replies are lost, so the machine keeps its certificate
            assert made_at((await enroller.renew(renewal)).certificate) <= time.time()

        assert (await revoke(world.cluster, ADMIN, RevokeRequest(identity="client/laptop"))).revoked_s
        with pytest.raises(RefusedError, match="client/laptop was shut out"):
            await enroller.renew(renewal)
        shown = Principal(
            "laptop", str(identity_in(load_certificate(pem))), link=Link.TLS, issued_s=made_at(pem)
        )
        assert not resolve(shown, world.served.machine.cluster.access).permissions
