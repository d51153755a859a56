"""Whatever keeps a certificate from being renewed is told in time, with a remedy that fits."""

import datetime

import pytest

from tests.unit.master.test_share_gate import shared
from wormfs.client.renewal import explained
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.errors import UnavailableError
from wormfs.core.events import AuthoritiesSet
from wormfs.core.state import Decision
from wormfs.node.admin.enrollment import mind_cas
from wormfs.node.admin.trust_status import trust_problems
from wormfs.node.trust.expiry import expiring
from wormfs.rpc.v1.enrollment_pb2 import TrustedReply
from wormfs.security.ca import CertificateAuthority, new_key
from wormfs.security.credentials import ClockJump, use
from wormfs.security.offline import give_identity
from wormfs.settings.node import AdminConfig, MetadataConfig, NodeConfig

NOW = datetime.datetime.now(datetime.UTC)
DAY = datetime.timedelta(days=1)
YEAR = 365 * DAY
ONE = Identity("c", Kind.NODE, "one")


@pytest.fixture(autouse=True)
def no_identity_afterwards():
    yield
    use(None)


def test_certificates_of_the_admin_are_named_in_the_last_fifth_of_their_life(tmp_path):
    ca, web, etcd = CertificateAuthority.form("own", NOW), tmp_path / "web.pem", tmp_path / "ca.pem"
    web.write_bytes(ca.issue_for_browsers(new_key(), ["a"], NOW) + ca.certificate_pem)
    etcd.write_bytes(CertificateAuthority.form("old", NOW - 20 * YEAR).certificate_pem + ca.certificate_pem)
    config = NodeConfig(
        disks=(),
        home=tmp_path,
        admin=AdminConfig("0.0.0.0:7443", cert_file=web, key_file=web),
        metadata=MetadataConfig(engine="etcd", endpoints=("a:2379",), ca_file=etcd),
    )
    assert list(expiring(config, NOW + 290 * DAY)) == []
    (found,) = expiring(config, NOW + 295 * DAY)
    assert found.text == f"the certificate of admin.cert_file expires on {NOW + YEAR:%Y-%m-%d}"
    assert (found.is_certificate, str(web) in found.remedy) == (True, True)
    web.write_bytes(b"half")
    assert [each.subject for each in expiring(config, NOW + 8.1 * YEAR)] == ["metadata.ca_file"]


@pytest.mark.parametrize("has_key", [False, True])
async def test_status_says_when_no_server_has_the_key_of_the_ca(tmp_path, has_key):
    async with shared(tmp_path) as world:
        ca = CertificateAuthority.form("c", NOW)
        use(give_identity(tmp_path / "security", ca, ONE, NOW, may_be_master=has_key))
        found = [(each.alert, each.subject) for each in trust_problems(world.cluster, "one")]
    assert found == ([] if has_key else [("CertificateExpires", "the CA's key")])


@pytest.mark.parametrize(("back_since", "trusted_count"), [(6 * DAY, 2), (8 * DAY, 1)])
async def test_machines_get_a_week_if_the_cluster_was_off_since_a_rotation(
    tmp_path, back_since, trusted_count
):
    old = CertificateAuthority.form("c", NOW - 2 * YEAR)
    new = CertificateAuthority.form("c", NOW - YEAR, old)
    both = new.certificate_pem + old.certificate_pem
    async with shared(tmp_path) as world:
        machine = world.served.machine
        machine.change(lambda _: Decision((AuthoritiesSet(both.decode()),)))
        use(own := give_identity(tmp_path / "security", new, ONE, NOW, may_be_master=True, trusted_pem=both))
        own.note_jump(ClockJump(int((NOW - YEAR).timestamp()), int((NOW - back_since).timestamp())))
        own.reload()
        await mind_cas(machine)
        assert machine.cluster.access.trusted.count("BEGIN") == trusted_count


@pytest.mark.parametrize(
    ("server_clock", "formed", "message"),
    [
        (NOW - 20 * YEAR, NOW - 21 * YEAR, r"730\d days ahead of that of a:1: set the one that is wrong"),
        (NOW + YEAR, NOW, r"36\d days behind that of a:1"),
        (None, NOW - 11 * YEAR, "the certificate of the cluster's CA is valid from .* upgrade WormFS"),
        (NOW, NOW - 11 * YEAR, "the log of a:1 says why it does not renew the CA"),
        (NOW, NOW, "^no connection$"),
    ],
)
def test_a_wrong_clock_is_told_from_an_expired_ca(server_clock, formed, message):
    since = datetime.datetime.now(datetime.UTC) - NOW
    told = TrustedReply(now_s=int((server_clock + since).timestamp()) if server_clock else 0)
    trusted = CertificateAuthority.form("c", formed).certificate_pem
    with pytest.raises(UnavailableError, match=message), explained("a:1", told, trusted):
        raise UnavailableError("no connection")


def test_a_machine_whose_ca_was_replaced_and_has_expired_is_told_to_join_again():
    old = CertificateAuthority.form("c", NOW - 11 * YEAR)
    told = TrustedReply(certificates=[CertificateAuthority.form("c", NOW, old).certificate_pem])
    with (
        pytest.raises(UnavailableError, match="join with a token"),
        explained("a:1", told, old.certificate_pem),
    ):
        raise UnavailableError("no connection")
