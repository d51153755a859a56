"""The cluster's own CA: it signs the certificates of nodes and clients.

Keys are on the curve P-256. All nodes share one DNS name, which clients check, so a node's address never
matters. A certificate's URI says who its owner is (core/auth/identities.py).
"""

import datetime
import hashlib
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Self

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from wormfs.core.auth.identities import Identity, Kind, parse_identity
from wormfs.core.errors import InvalidError

_COMMON_NAME_MAX = 64  # RFC 5280; the URI in a certificate counts, and this name is only for people
_OWN_DOMAIN = ".wormfs"
NODE_DNS_NAME = "node.wormfs"
"""The DNS name in the certificate of every node, and of no client."""
VALID_DAYS = 90
CA_VALID_DAYS = 3650
_RENEWED = datetime.timedelta(days=CA_VALID_DAYS // 2)
"""A CA's certificate is extended by this time whenever less is left."""
FOR_BROWSERS = datetime.timedelta(days=365)
_KEY_BYTES = 32
CLOCKS_DIFFER = datetime.timedelta(hours=1)
"""A new certificate is valid from so long ago."""

PrivateKey = ec.EllipticCurvePrivateKey
_MALFORMED = (ValueError, x509.InvalidVersion)
"""What `cryptography` raises for a text that may come from an unauthenticated client."""


def new_key() -> PrivateKey:
    """A private key, for a CA or a machine."""
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: PrivateKey) -> bytes:
    """A private key as PEM text that no password protects: only its owner may read the file."""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def signing_request(key: PrivateKey) -> bytes:
    """Ask a CA to certify the public part of a key; PEM. The CA chooses all names."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


def fingerprint(certificate_pem: bytes) -> str:
    """SHA-256 of a certificate, 64 hexadecimal digits."""
    return load_certificate(certificate_pem).fingerprint(hashes.SHA256()).hex()


def load_certificate(certificate_pem: bytes) -> x509.Certificate:
    """The first certificate in a text. Raises InvalidError."""
    try:
        return x509.load_pem_x509_certificate(certificate_pem)
    except _MALFORMED as error:
        raise InvalidError("this is no certificate") from error


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def hosted_dns_name(identity: str) -> str:
    """The name that only the certificate of this hosted node has. `identity`: as Identity.short."""
    return f"h{hashlib.sha256(identity.encode()).hexdigest()[:32]}{_OWN_DOMAIN}"


class CertificateAuthority:
    """One CA with its private key.

    A CA that replaces another one has a second certificate, issued by that one. It is added to what
    the new CA issues, so machines that trust only the old CA accept new certificates, too.
    """

    def __init__(self, certificates_pem: bytes, private_key_pem: bytes) -> None:
        """`certificates_pem`: its first certificate, then those of CAs before it, and its renewals.

        Raises InvalidError when the two do not belong together.
        """
        try:
            self._first, *others = x509.load_pem_x509_certificates(certificates_pem)
        except ValueError as error:
            raise InvalidError("this is no certificate") from error
        self._certificate = certificates_of_ca(self._first, others)[0]
        self._chain = [each for each in others if not _is_self_signed(each)]
        key = load_pem_private_key(private_key_pem, password=None)
        if not isinstance(key, PrivateKey) or key.public_key() != self._certificate.public_key():
            raise InvalidError("the private key is not that of the CA's certificate")
        self._key = key

    @classmethod
    def form(cls, cluster_id: str, now: datetime.datetime, before: Self | None = None) -> Self:
        """A new CA for a cluster. `before`: the one that it replaces."""
        key = new_key()
        name = _name(f"WormFS cluster {cluster_id} {now:%y%m%d%H%M%S}")  # 64 characters at most
        since, until = now - CLOCKS_DIFFER, now + datetime.timedelta(days=CA_VALID_DAYS)
        certificates = [_certify_ca(key, name, since, until, issuer_key=key, issuer=name)]
        if before is not None:
            old = before._certificate
            since, until = old.not_valid_before_utc, min(until, old.not_valid_after_utc)
            certificates.append(
                _certify_ca(key, name, since, until, issuer_key=before._key, issuer=old.subject)
            )
            certificates += before._chain
        return cls(b"".join(each.public_bytes(Encoding.PEM) for each in certificates), key_pem(key))

    def renewed(self, now: datetime.datetime, *, backwards: bool = False) -> Self:
        """This CA with a certificate that lasts five years more at least; itself if it has one.

        Key and name stay, and the dates only widen. So all that the CA has issued stays valid, and a wrong
        `now` does no harm. All servers arrive at the same end, without having to agree on it.

        If `now` is before the beginning, either this clock is wrong or the one that formed the CA was. The
        CA then begins earlier if the CAs that it replaced had begun by now, or with `backwards`.
        """
        old = self._certificate
        since, until = old.not_valid_before_utc, old.not_valid_after_utc
        if now < since and (backwards or any(each.not_valid_before_utc <= now for each in self._chain)):
            since = now - CLOCKS_DIFFER
        while until - now < _RENEWED:
            until += _RENEWED
        if (since, until) == _dates(old):
            return self
        new = _certify_ca(self._key, old.subject, since, until, issuer_key=self._key, issuer=old.subject)
        return type(self)(self.pem + new.public_bytes(Encoding.PEM), self.private_key_pem)

    @property
    def pem(self) -> bytes:
        """All but its renewals, with the private key: only for the nodes that may be master."""
        return self.private_key_pem + self.first_certificate_pem + self._chain_pem

    @property
    def _chain_pem(self) -> bytes:
        return b"".join(each.public_bytes(Encoding.PEM) for each in self._chain)

    @property
    def certificate_pem(self) -> bytes:
        """Its newest certificate, which everybody may see."""
        return self._certificate.public_bytes(Encoding.PEM)

    @property
    def first_certificate_pem(self) -> bytes:
        """The certificate with which it was formed."""
        return self._first.public_bytes(Encoding.PEM)

    @property
    def private_key_pem(self) -> bytes:
        """Its private key: only for the nodes that may be master."""
        return key_pem(self._key)

    @property
    def fingerprint(self) -> str:
        """What join tokens name it by: the fingerprint() of its first certificate."""
        return self._first.fingerprint(hashes.SHA256()).hex()

    def is_valid_at(self, now: datetime.datetime) -> bool:
        """Whether the CA can issue certificates at this time."""
        return is_valid_at(self._certificate, now)

    def secret_for(self, purpose: str) -> bytes:
        """32 bytes that nobody can compute without the private key. Equal purposes give equal bytes."""
        number = self._key.private_numbers().private_value
        key = hashlib.blake2b(number.to_bytes(_KEY_BYTES, "big"), person=b"wormfs secrets").digest()
        return hashlib.blake2b(purpose.encode(), key=key, digest_size=32).digest()

    def issue(
        self,
        request_pem: bytes,
        identity: Identity,
        now: datetime.datetime,
        *,
        valid: datetime.timedelta = datetime.timedelta(days=VALID_DAYS),
        addresses: Sequence[IPv4Address | IPv6Address] = (),
        names: Sequence[str] = (),
        dated: datetime.datetime | None = None,
    ) -> bytes:
        """A certificate, PEM, for the key of a signing request, which proves that its sender has the key.

        `addresses`, `names`: more names that a node serves under, for programs that check them, such as etcd.
        `dated`: an earlier time at which it counts as made; it still lasts for `valid` from now.
        Raises InvalidError.
        """
        try:
            request = x509.load_pem_x509_csr(request_pem)
            proven = request.is_signature_valid
        except (*_MALFORMED, InvalidSignature) as error:
            raise InvalidError("this is no signing request") from error
        key = request.public_key()
        if not proven or not isinstance(key, ec.EllipticCurvePublicKey):
            raise InvalidError("the signing request is not signed with its own key on the curve P-256")
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        subject: list[x509.GeneralName] = [x509.UniformResourceIdentifier(str(identity))]
        if identity.kind is Kind.NODE:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            subject += [x509.DNSName(name) for name in (NODE_DNS_NAME, *names)]
            subject += [x509.IPAddress(address) for address in addresses]
        elif identity.kind is Kind.HOST:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            subject.append(x509.DNSName(hosted_dns_name(identity.short)))
        made = dated or now
        return self._certify(
            key, identity.short[:_COMMON_NAME_MAX], subject, usages, made, now - made + valid
        )

    def issue_for_browsers(self, key: PrivateKey, hosts: Iterable[str], now: datetime.datetime) -> bytes:
        """A certificate, PEM, for an HTTPS server with these names and IP addresses.

        The certificate names no identity, so its key gives no access to the cluster.
        """
        subject = [_host_name(host) for host in hosts if not host.lower().endswith(_OWN_DOMAIN)]
        usages = [ExtendedKeyUsageOID.SERVER_AUTH]
        return self._certify(key.public_key(), "WormFS web page", subject, usages, now, FOR_BROWSERS)

    def _certify(
        self,
        key: ec.EllipticCurvePublicKey,
        name: str,
        subject: Sequence[x509.GeneralName],
        usages: Sequence[x509.ObjectIdentifier],
        now: datetime.datetime,
        valid: datetime.timedelta,
    ) -> bytes:
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        certificate = (
            x509.CertificateBuilder()
            .subject_name(_name(name))
            .issuer_name(self._certificate.subject)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - CLOCKS_DIFFER)
            .not_valid_after(min(now + valid, self._certificate.not_valid_after_utc))
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.SubjectAlternativeName(subject), critical=False)
            .add_extension(issuer, critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(Encoding.PEM) + self._chain_pem


def _certify_ca(
    key: PrivateKey,
    name: x509.Name,
    since: datetime.datetime,
    until: datetime.datetime,
    *,
    issuer_key: PrivateKey,
    issuer: x509.Name,
) -> x509.Certificate:
    """Certify a CA's key, by itself or by the CA before it."""
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(since)
        .not_valid_after(until)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), critical=False
        )
        .sign(issuer_key, hashes.SHA256())
    )


def _dates(certificate: x509.Certificate) -> tuple[datetime.datetime, datetime.datetime]:
    return certificate.not_valid_before_utc, certificate.not_valid_after_utc


def _is_self_signed(certificate: x509.Certificate) -> bool:
    return is_issued_by(certificate, certificate.public_bytes(Encoding.PEM))


def certificates_of_ca(known: x509.Certificate, others: Iterable[x509.Certificate]) -> list[x509.Certificate]:
    """A CA's certificate, and those of the others that the CA has made for itself; the newest first.

    Of several with the same dates, which different servers have made, only the first one is returned.
    """
    found = {_dates(known): known}
    for each in others:
        is_own = each != known and is_issued_by(each, known.public_bytes(Encoding.PEM))
        if is_own and each.subject == known.subject and key_hash(each) == key_hash(known):
            found.setdefault(_dates(each), each)
    return [found[dates] for dates in sorted(found, key=lambda dates: dates[0] - dates[1])]


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def is_valid_at(certificate: x509.Certificate, now: datetime.datetime) -> bool:
    """Whether a machine whose clock shows `now` accepts the certificate's dates."""
    return certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc


def issued_s(not_before_s: float) -> float:
    """When a certificate of a CA was made, from the time at which it begins to be valid."""
    return not_before_s + CLOCKS_DIFFER.total_seconds()


def made_at(certificate_pem: bytes) -> float:
    """When a certificate was made: seconds since 1970 UTC."""
    return issued_s(load_certificate(certificate_pem).not_valid_before_utc.timestamp())


def expires_at(certificate_pem: bytes) -> float:
    """When a certificate expires: seconds since 1970 UTC."""
    return load_certificate(certificate_pem).not_valid_after_utc.timestamp()


def is_issued_by(certificate: x509.Certificate, ca_pem: bytes) -> bool:
    """Whether this CA has issued the certificate."""
    try:
        certificate.verify_directly_issued_by(load_certificate(ca_pem))
    except InvalidSignature, UnsupportedAlgorithm, ValueError, TypeError:
        return False
    return True


def pinned(certificates: Iterable[bytes], sha256: str) -> bytes | None:
    """The certificate with this fingerprint, PEM; None if it is not there.

    Each text may come from an unauthenticated client, and have more certificates in it: only one is returned.
    """
    for each in certificates:
        certificate = load_certificate(each)
        if certificate.fingerprint(hashes.SHA256()).hex() == sha256:
            return certificate.public_bytes(Encoding.PEM)
    return None


def identity_in(certificate: x509.Certificate) -> Identity:
    """Whom a certificate of our CAs names. Raises InvalidError."""
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return parse_identity(names.get_values_for_type(x509.UniformResourceIdentifier)[0])


def public_key_hash(request_pem: bytes) -> str:
    """Names the key of a signing request: only the same key may use a join token again."""
    try:
        return key_hash(x509.load_pem_x509_csr(request_pem))
    except _MALFORMED as error:
        raise InvalidError("this is no signing request") from error


def key_hash(owner: x509.CertificateSigningRequest | x509.Certificate) -> str:
    """SHA-256 of a public key, 64 hexadecimal digits."""
    key = owner.public_key()
    return hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()
