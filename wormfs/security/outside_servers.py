"""TLS to servers whose certificates somebody else has made: etcd, mail servers, webhooks, login providers."""

import ssl
from pathlib import Path


def context_trusting(ca_file: Path | str | None) -> ssl.SSLContext:
    """Checks servers against these CAs, or those of the system. Raises OSError."""
    context = ssl.create_default_context(cafile=ca_file)
    # A CA from a plain `openssl req -x509` states no key usage. Browsers, curl and etcd accept it, too.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
