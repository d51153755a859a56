"""The certificate of a managed member, issued by its own node with the key of the cluster's CA.

etcd compares a peer's certificate with the address that is dialed, and with the one that the peer comes from.
It reads the certificate anew for each connection, but the CAs that it trusts only at its start.
"""

import datetime
import socket
import ssl
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from wormfs.core.errors import ConfigError
from wormfs.etcd.tls import TlsFiles, files_of, plain_mark
from wormfs.security.ca import (
    NODE_DNS_NAME,
    VALID_DAYS,
    is_issued_by,
    key_pem,
    new_key,
    signing_request,
)
from wormfs.security.credentials import TlsCredentials, own
from wormfs.security.trusted import why_invalid
from wormfs.settings.node import MetadataConfig, host_of, peer_address
from wormfs.system.durable import write_file

_TRUSTED = "trusted.pem"
_CERTIFICATE = "member.pem"
_RENEWED = datetime.timedelta(days=VALID_DAYS / 3)
"""A certificate is replaced when this time is left."""


def member_files(metadata: MetadataConfig, folder: Path) -> TlsFiles | None:
    """What the member in `folder` shows and trusts; None: it talks without TLS. Raises ConfigError."""
    certificate = folder / _CERTIFICATE
    if metadata.ca_file is not None:
        return files_of(metadata)
    if not certificate.exists():
        return None
    credentials = own()
    if credentials is None:
        raise ConfigError(
            f"the etcd member in {folder} has a certificate of the cluster's CA, but this node has no "
            "identity: join the cluster with a token of `wormfs token create --role node`"
        )
    return TlsFiles(
        folder / _TRUSTED,
        certificate,
        certificate,
        NODE_DNS_NAME,
        plain_mark(credentials.folder),
    )


def trust(folder: Path) -> None:
    """Have a member that is about to start trust the CAs that this node trusts."""
    credentials = own()
    if credentials is not None and (folder / _CERTIFICATE).exists():
        write_file(folder / _TRUSTED, credentials.trusted_file.read_bytes())


def trusts_as_node(folder: Path) -> bool:
    """Whether the member began with the CAs that this node trusts now."""
    credentials, trusted = own(), folder / _TRUSTED
    if credentials is None or not trusted.exists():
        return True
    return trusted.read_bytes() == credentials.trusted_file.read_bytes()


def trusts_nobody(folder: Path, now: datetime.datetime) -> bool:
    """Whether the member began with certificates of CAs of which none is valid at this time."""
    trusted = folder / _TRUSTED
    return trusted.exists() and bool(why_invalid(trusted.read_bytes(), now))


def certify(
    metadata: MetadataConfig, folder: Path, now: datetime.datetime, *, first: bool, former: Sequence[str] = ()
) -> bool:
    """Issue the member's certificate, unless it has one for long enough. Returns True for a new one.

    `first`: also when it had none; a member that began without TLS needs more than a certificate. A node
    without the CA's key gives the member its own certificate. Raises ConfigError when that does not
    name the member's addresses. `former`: endpoints at which others may still dial it.
    """
    credentials, file = own(), folder / _CERTIFICATE
    if metadata.ca_file is not None or credentials is None or not (first or file.exists()):
        return False
    hosts = [host_of(each) for each in (metadata.member, *former)]
    names = [each for each in hosts if not _is_address(each)]
    addresses = [*_addresses(metadata), *(ip_address(each) for each in hosts[1:] if each not in names)]
    if file.exists() and _is_good(file, credentials, addresses, now) and not _lacks(file, credentials, names):
        return False
    ca = credentials.ca()
    if ca is not None and file.exists() and not ca.is_valid_at(now):
        return False  # the clock is wrong, or the node is about to renew the CA
    if ca is None:
        if not _names(credentials.certificate, addresses):
            raise ConfigError(
                f"metadata.managed needs the key of the cluster's CA, and {credentials.folder} has "
                "none: join the cluster with a token of `wormfs token create --role node`"
            )
        write_file(file, credentials.identity_file.read_bytes(), mode=0o600)
    else:
        key = new_key()
        certificate = ca.issue(
            signing_request(key), credentials.identity, now, addresses=addresses, names=names
        )
        write_file(file, key_pem(key) + certificate, mode=0o600)
    if not (folder / _TRUSTED).exists():
        trust(folder)
    return True


def _is_good(
    file: Path,
    credentials: TlsCredentials,
    addresses: list[IPv4Address | IPv6Address],
    now: datetime.datetime,
) -> bool:
    """Whether a certificate lasts, names all addresses, and is of the newest CA that can issue one."""
    try:
        found = x509.load_pem_x509_certificate(file.read_bytes())
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(file)
        return (
            load_pem_private_key(file.read_bytes(), None).public_key() == found.public_key()
            and _is_of_newest(found, credentials)
            and found.not_valid_before_utc <= now < found.not_valid_after_utc - _RENEWED
            and _names(found, addresses)
        )
    except OSError, ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.ExtensionNotFound:
        return False  # the file is damaged


def _lacks(file: Path, credentials: TlsCredentials, names: list[str]) -> bool:
    """Whether this node can issue a certificate with host names that the present one does not have."""
    extensions = x509.load_pem_x509_certificate(file.read_bytes()).extensions
    named = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return credentials.ca() is not None and not set(names) <= set(named.get_values_for_type(x509.DNSName))


def _is_of_newest(found: x509.Certificate, credentials: TlsCredentials) -> bool:
    ca = credentials.ca()
    if ca is not None:  # its key may come later than this node's own certificate
        return is_issued_by(found, ca.certificate_pem)
    return _issuer_key(found) == _issuer_key(credentials.certificate)


def _names(certificate: x509.Certificate, addresses: list[IPv4Address | IPv6Address]) -> bool:
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return set(addresses) <= set(names.get_values_for_type(x509.IPAddress))


def _issuer_key(certificate: x509.Certificate) -> bytes | None:
    extension = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    return extension.value.key_identifier


def _addresses(metadata: MetadataConfig) -> list[IPv4Address | IPv6Address]:
    """Where the member is dialed, and where it comes from when it dials the others."""
    found: dict[str, None] = {}
    try:
        for each in socket.getaddrinfo(host_of(metadata.member), None, type=socket.SOCK_STREAM):
            found[str(each[4][0])] = None
    except OSError:
        pass  # the name is not known yet; etcd asks for it too
    for endpoint in metadata.endpoints:
        host, _, port = peer_address(endpoint).rpartition(":")
        try:
            for family, kind, _, _, address in socket.getaddrinfo(
                host.strip("[]"), int(port), type=socket.SOCK_DGRAM
            ):
                with socket.socket(family, kind) as probe:
                    probe.connect(address)  # sends nothing: the kernel chooses our address
                    found[str(probe.getsockname()[0])] = None
        except OSError:
            continue
    return [ip_address(each.partition("%")[0]) for each in found]


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
