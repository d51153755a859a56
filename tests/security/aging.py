"""Lets years pass for certificates. No clock is set: the certificates are signed again with earlier dates."""

import datetime
import re
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

YEAR = datetime.timedelta(days=365)
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n", re.DOTALL)


def age(root: Path, by: datetime.timedelta) -> None:
    """Make all certificates below a folder older. They are of one CA, and no node runs."""
    key = load_pem_private_key(next(root.rglob("authority.pem")).read_bytes(), None)
    aged: dict[bytes, bytes] = {}  # signatures are random, and equal certificates must stay equal

    def older(found: re.Match[bytes]) -> bytes:
        old = x509.load_pem_x509_certificate(found[0])
        builder = x509.CertificateBuilder(
            old.issuer,
            old.subject,
            old.public_key(),
            old.serial_number,
            (old.not_valid_before_utc - by).replace(tzinfo=None),
            (old.not_valid_after_utc - by).replace(tzinfo=None),
            list(old.extensions),
        )
        return aged.setdefault(found[0], builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM))

    for file in root.rglob("*.pem"):
        file.write_bytes(_CERTIFICATE.sub(older, file.read_bytes()))
