"""A CA renews its certificate with its own key, and nobody else can."""

import datetime
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from tests.unit.security.machines import CLUSTER, make_machine, shake_hands
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import InvalidError
from wormfs.rpc.grpc_tls import CHANNEL_OPTIONS, channel_credentials, server_credentials
from wormfs.security.ca import CertificateAuthority, expires_at, new_key
from wormfs.security.credentials import split_pem
from wormfs.security.trusted import pinned_ca, why_invalid, with_renewals

NOW = datetime.datetime.now(datetime.UTC)
YEAR = datetime.timedelta(days=365)


def formed(years_ago):
    return CertificateAuthority.form(CLUSTER, NOW - years_ago * YEAR)


@pytest.mark.parametrize(("years_ago", "years_left"), [(4.9, 5.1), (5.1, 9.9), (11, 9), (33, 7)])
def test_five_to_ten_years_are_left_after_a_renewal(years_ago, years_left):
    ca = formed(years_ago)
    renewed = ca.renewed(NOW)
    assert expires_at(renewed.certificate_pem) == pytest.approx((NOW + years_left * YEAR).timestamp(), abs=2)
    assert renewed.renewed(NOW) is renewed
    assert (renewed.fingerprint, renewed.pem) == (ca.fingerprint, ca.pem)
    assert renewed.secret_for("sharing links") == ca.secret_for("sharing links")


def test_a_renewal_under_a_wrong_clock_is_valid_when_the_clock_is_right():
    ca = formed(1)
    assert ca.renewed(NOW + 50 * YEAR).is_valid_at(NOW)
    assert ca.renewed(NOW - 50 * YEAR) is ca


def test_a_ca_from_the_future_becomes_valid_only_on_request():
    ca = formed(-20)
    assert "the clock here shows" in why_invalid(ca.renewed(NOW).certificate_pem, NOW)
    trusted = with_renewals(ca.certificate_pem, [ca.renewed(NOW, backwards=True).certificate_pem])
    assert why_invalid(trusted, NOW) == ""


def test_a_rotation_under_a_wrong_clock_is_mended_when_the_clock_is_right(tmp_path):
    old = formed(1).renewed(NOW + 20 * YEAR)
    new = CertificateAuthority.form(CLUSTER, NOW + 20 * YEAR, old)
    assert new.renewed(NOW - 2 * YEAR) is new
    node = make_machine(tmp_path, new.renewed(NOW), Kind.NODE, "node")
    for name, ca in (("renewed", new.renewed(NOW)), ("asleep", old)):
        shake_hands(
            node, make_machine(tmp_path, new.renewed(NOW), Kind.CLIENT, name, trusted=ca).client_context()
        )


def test_the_renewals_of_two_servers_count_as_one():
    ca = formed(6)
    first, second = (ca.renewed(NOW + each * YEAR).certificate_pem for each in (0, 1))
    trusted = with_renewals(ca.certificate_pem, [first])
    assert with_renewals(trusted, [second]) == trusted == first + ca.certificate_pem


def test_nothing_but_a_renewal_is_taken():
    ca = formed(11)
    renewed, namesake = ca.renewed(NOW), formed(11).renewed(NOW)
    others = [
        namesake.certificate_pem,
        renewed.issue_for_browsers(new_key(), ["a"], NOW),
        *split_pem(CertificateAuthority.form(CLUSTER, NOW, renewed).pem),
    ]
    assert with_renewals(ca.certificate_pem, others) == ca.certificate_pem
    with pytest.raises(InvalidError):
        with_renewals(ca.certificate_pem, [b"nonsense"])


def test_a_token_from_before_the_renewal_finds_the_ca():
    ca = formed(11)
    offered = [formed(1).certificate_pem, ca.renewed(NOW).certificate_pem, ca.certificate_pem]
    assert pinned_ca(offered, ca.fingerprint) == b"".join(offered[1:])
    assert pinned_ca(offered[:2], ca.fingerprint) is None


def test_renewals_stay_as_long_as_their_ca_is_trusted(tmp_path):
    old = formed(11).renewed(NOW)
    new = CertificateAuthority.form(CLUSTER, NOW, old)
    machine = make_machine(tmp_path, old, Kind.NODE, "node")
    machine.trust(new.certificate_pem + old.first_certificate_pem)
    assert machine.trusted() == [new.certificate_pem, old.first_certificate_pem]
    assert old.certificate_pem in machine.trusted_pem
    machine.trust(new.certificate_pem)
    assert machine.trusted_pem == new.certificate_pem


def test_ssl_and_grpc_accept_a_list_with_expired_certificates(tmp_path):
    ca = formed(23)
    renewals = [ca.renewed(NOW - each * YEAR) for each in (0, 5, 10, 15)]
    node = make_machine(tmp_path, renewals[0], Kind.NODE, "node", trusted=ca)
    node.trust(formed(0).certificate_pem + ca.certificate_pem)
    assert node.take_renewals(each.certificate_pem for each in renewals)
    shake_hands(node, node.client_context())
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads)
        address = f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', server_credentials(node))}"
        server.start()
        try:
            with (
                grpc.secure_channel(address, channel_credentials(node), CHANNEL_OPTIONS) as channel,
                pytest.raises(grpc.RpcError) as raised,
            ):
                channel.unary_unary("/no/method")(b"", timeout=30)
        finally:
            server.stop(0).wait()
    assert raised.value.code() == grpc.StatusCode.UNIMPLEMENTED
