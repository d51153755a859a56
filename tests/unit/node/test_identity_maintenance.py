"""A node's identity when the authority of its cluster was replaced."""

import datetime
from pathlib import Path

import pytest
import trio
import trio.testing

from wormfs.core.auth.identities import Identity, Kind
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import use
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
