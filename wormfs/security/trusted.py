"""Lists of trusted CAs, in which a CA may have several certificates.

A CA keeps its key for good, and renews its certificate with it (CertificateAuthority.renewed). Its first
certificate names it: in join tokens, in the metadata and in heartbeats. A renewal proves itself by its
signature, so a machine may take it from anybody, even when all that it has of this CA has expired.

In a list, the newest certificate of a CA comes before its others, because gRPC uses only the first one.
"""

import datetime
from collections.abc import Iterable

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from wormfs.security.ca import certificates_of_ca, is_valid_at, key_hash, load_certificate, pinned


def by_ca(trusted_pem: bytes) -> list[list[x509.Certificate]]:
    """For each CA of a list its certificates, the newest first. The CA that issues comes first."""
    found = x509.load_pem_x509_certificates(trusted_pem) if trusted_pem else []
    keys = dict.fromkeys(map(key_hash, found))
    groups = ([each for each in found if key_hash(each) == key] for key in keys)
    return [certificates_of_ca(group[0], group) for group in groups]


def first_certificates(trusted_pem: bytes) -> list[bytes]:
    """For each CA of a list the certificate that names it, PEM."""
    return [group[-1].public_bytes(Encoding.PEM) for group in by_ca(trusted_pem)]


def newest_certificates(trusted_pem: bytes) -> list[bytes]:
    """For each CA of a list the certificate that is in use, PEM."""
    return [group[0].public_bytes(Encoding.PEM) for group in by_ca(trusted_pem)]


def with_renewals(trusted_pem: bytes, offered: Iterable[bytes]) -> bytes:
    """The same CAs, with their renewals among these certificates. Raises InvalidError.

    `offered` may come from an unauthenticated server: whatever is no renewal is left out.
    """
    others = [load_certificate(each) for each in offered]
    groups = (certificates_of_ca(group[-1], [*group, *others]) for group in by_ca(trusted_pem))
    return b"".join(each.public_bytes(Encoding.PEM) for group in groups for each in group)


def pinned_ca(offered: Iterable[bytes], sha256: str) -> bytes | None:
    """The CA that a join token names, with its renewals; None if it is not among these certificates."""
    offered = list(offered)
    found = pinned(offered, sha256)
    return with_renewals(found, offered) if found is not None else None


def why_invalid(trusted_pem: bytes, now: datetime.datetime) -> str:
    """Why a machine with this list can verify nobody at this time; empty if it can."""
    newest = [group[0] for group in by_ca(trusted_pem)]
    if any(is_valid_at(each, now) for each in newest):
        return ""
    return (
        f"the certificate of the cluster's CA is valid from {newest[0].not_valid_before_utc:%Y-%m-%d} to "
        f"{newest[0].not_valid_after_utc:%Y-%m-%d}, and the clock here shows {now:%Y-%m-%d}"
    )
