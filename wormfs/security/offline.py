"""Identities without a network: who has the CA's key writes them into folders."""

import datetime
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

from wormfs.core.auth.identities import Identity
from wormfs.security.ca import CertificateAuthority, key_pem, new_key, signing_request
from wormfs.security.credentials import TlsCredentials, save_ca, save_identity


def give_identity(
    folder: Path,
    ca: CertificateAuthority,
    identity: Identity,
    now: datetime.datetime,
    *,
    may_be_master: bool = False,
    trusted_pem: bytes = b"",
    addresses: Sequence[IPv4Address | IPv6Address] = (),
    dated: datetime.datetime | None = None,
) -> TlsCredentials:
    """Make or replace the identity in a folder; a node that may be master gets the CA's key, too.

    `trusted_pem`: the CAs to trust, if not only this one. `addresses`: where a node serves; etcd
    looks at them. `dated`: as for CertificateAuthority.issue.
    """
    key = new_key()
    certificate = ca.issue(signing_request(key), identity, now, addresses=addresses, dated=dated)
    if may_be_master:
        save_ca(folder, ca)
    save_identity(
        folder,
        trusted_pem=trusted_pem or ca.first_certificate_pem + ca.certificate_pem,
        certificate_pem=certificate,
        private_key_pem=key_pem(key),
    )
    return TlsCredentials(folder)
