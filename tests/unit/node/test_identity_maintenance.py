"""A node's identity when the authority of its cluster was replaced."""

import datetime
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.unit.security.machines import shake_hands
from wormfs.client.renewal import is_due
from wormfs.core.auth.access import Link, Principal, resolve
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.auth.rights import AccessTable, Rights
from wormfs.core.errors import UnavailableError
from wormfs.node.trust import maintenance
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.rpc.access_messages import table_message
from wormfs.rpc.v1.enrollment_pb2 import TrustedReply
from wormfs.security.ca import CertificateAuthority, made_at
from wormfs.security.credentials import TlsCredentials, use
from wormfs.security.offline import give_identity
from wormfs.settings.node import NodeConfig


async def test_a_node_gives_itself_no_certificate_of_an_authority_that_was_replaced(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, autojump_clock: trio.testing.MockClock
) -> None:
    """Else it would lose the authority's key with the next step, and be shut out."""
    now = datetime.datetime.now(datetime.UTC)
    old = CertificateAuthority.form("c", now)
    new = CertificateAuthority.form("c", now, old)
    own = give_identity(tmp_path, old, Identity("c", Kind.NODE, "one"), now, may_be_master=True)
    before, config = own.identity_pem, NodeConfig(disks=(tmp_path / "disk",), name="one")
    use(own)
    try:
        for trusted in (new.certificate_pem + old.certificate_pem, new.certificate_pem):
            caplog.clear()
            with trio.move_on_after(5):
                await IdentityMaintenance(config).run(trusted.decode)
            assert "the identity of this node cannot be renewed now" in caplog.text  # it is alone
            own.reload()
            assert own.identity_pem == before
            assert own.ca() is not None
    finally:
        use(None)


async def test_a_node_that_was_down_when_an_authority_was_dropped_trusts_it_no_more(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    now = datetime.datetime.now(datetime.UTC)
    old = CertificateAuthority.form("c", now)
    new = CertificateAuthority.form("c", now, old)
    both = new.certificate_pem + old.certificate_pem
    identity = Identity("c", Kind.NODE, "one")
    own = give_identity(tmp_path, new, identity, now, may_be_master=True, trusted_pem=both)
    upkeep = IdentityMaintenance(NodeConfig(disks=(tmp_path / "disk",), name="one"))
    use(own)
    try:
        with trio.move_on_after(5):
            await upkeep.run(lambda: new.certificate_pem.decode("ascii"))
    finally:
        use(None)
    assert own.trusted_pem == new.certificate_pem


def _revoked_at(time: datetime.datetime) -> AccessTable:
    return AccessTable(rights={"node/one": Rights("node/one", revoked_s=int(time.timestamp()))})


async def _look_after(own: TlsCredentials, *others: str) -> None:
    use(own)
    try:
        with trio.move_on_after(100):
            await IdentityMaintenance(NodeConfig(disks=(own.folder / "disk",), name="one", join=others)).run(
                lambda: ""
            )
    finally:
        use(None)


async def test_a_removed_server_stays_revoked_when_it_renews_its_certificate(tmp_path, autojump_clock):
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    ca, identity = CertificateAuthority.form("c", now - 400 * day), Identity("c", Kind.NODE, "one")
    own = give_identity(tmp_path, ca, identity, now - 400 * day, may_be_master=True)
    await _look_after(own)
    assert not is_due(own.certificate, now + 29 * day)
    assert is_due(own.certificate, now + 31 * day)
    shown = Principal("one", str(identity), link=Link.TLS, issued_s=made_at(own.identity_pem))
    assert not resolve(shown, _revoked_at(now - 300 * day)).permissions
    assert resolve(shown, _revoked_at(now - 401 * day)).permissions


@pytest.mark.parametrize("has_joined_again", [False, True])
async def test_a_removed_server_stays_revoked_when_it_replaces_a_certificate_from_the_future(
    tmp_path, autojump_clock, has_joined_again
):
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    ca, identity = CertificateAuthority.form("c", now - 400 * day), Identity("c", Kind.NODE, "one")
    own = give_identity(tmp_path, ca, identity, now + 365 * day, may_be_master=True)
    known = _revoked_at(now - 300 * day) if has_joined_again else AccessTable()
    (tmp_path / "access").write_bytes(table_message(known).SerializeToString())
    await _look_after(own)
    assert not is_due(own.certificate, now + 29 * day)
    shake_hands(own, own.client_context())
    shown = Principal("one", str(identity), link=Link.TLS, issued_s=made_at(own.identity_pem))
    assert resolve(shown, known).permissions
    assert not resolve(shown, _revoked_at(now - day)).permissions


async def test_a_clock_that_is_behind_does_not_revoke_a_server_that_joined_again(
    tmp_path, autojump_clock, caplog
):
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    ca, identity = CertificateAuthority.form("c", now - day), Identity("c", Kind.NODE, "one")
    own = give_identity(tmp_path, ca, identity, now + 3 * day, may_be_master=True)
    (tmp_path / "access").write_bytes(table_message(_revoked_at(now + 2 * day)).SerializeToString())
    before = own.identity_pem
    await _look_after(own)
    assert own.identity_pem == before
    assert "set its clock" in caplog.text


async def test_the_only_node_with_a_new_ca_learns_that_others_have_renewed_the_old_one(
    tmp_path, autojump_clock, monkeypatch
):
    now = datetime.datetime.now(datetime.UTC)
    old = CertificateAuthority.form("c", now - datetime.timedelta(days=3651))
    new, renewal = CertificateAuthority.form("c", now, old), old.renewed(now).certificate_pem
    both, identity = new.certificate_pem + old.certificate_pem, Identity("c", Kind.NODE, "one")
    own = give_identity(tmp_path, new, identity, now, may_be_master=True, trusted_pem=both)

    async def ask_trusted(addresses):
        if addresses == ["away:7400"]:
            raise UnavailableError("no connection")
        return TrustedReply(certificates=[renewal, old.certificate_pem])

    monkeypatch.setattr(maintenance, "ask_trusted", ask_trusted)
    await _look_after(own, "away:7400", "two:7400")
    assert own.trusted_pem == new.certificate_pem + renewal + old.certificate_pem
