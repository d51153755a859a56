"""How a machine proves who it is to get its next certificate, also when the one before has expired."""

from collections.abc import Sequence

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from wormfs.core.auth.identities import Identity
from wormfs.core.errors import ConfigError, InvalidError, RefusedError
from wormfs.security.ca import PrivateKey, identity_in, is_issued_by

_ALGORITHM = ec.ECDSA(hashes.SHA256())


def sign_renewal(identity_pem: bytes, request_pem: bytes) -> bytes:
    """Sign a request for a new key with the old one. `identity_pem`: the machine's private key."""
    key = load_pem_private_key(identity_pem, password=None)
    if not isinstance(key, PrivateKey):
        raise ConfigError("this machine's private key is not on the curve P-256")
    return key.sign(request_pem, _ALGORITHM)


def verify_renewal(
    trusted: Sequence[bytes], certificate_pem: bytes, request_pem: bytes, signature: bytes
) -> tuple[Identity, x509.Certificate]:
    """Who sent the request, by a certificate that may have expired. Raises RefusedError, InvalidError.

    `trusted`: certificates of the CAs, PEM.
    """
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem)
    except ValueError as error:
        raise InvalidError("this is no certificate") from error
    if not any(is_issued_by(certificate, each) for each in trusted):
        raise RefusedError("no CA of this cluster has issued the certificate: join with a token")
    key = certificate.public_key()
    try:
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise InvalidSignature  # noqa: TRY301
        key.verify(signature, request_pem, _ALGORITHM)
    except InvalidSignature:
        raise RefusedError("the request is not signed with the key of its certificate") from None
    return identity_in(certificate), certificate
