"""Watches the certificates that an admin has supplied. The node cannot renew them, so it warns in time."""

import datetime
import logging
from collections.abc import Iterator
from pathlib import Path

import trio
from cryptography import x509

from wormfs.rpc.v1.cluster_pb2 import Shortage
from wormfs.settings.node import NodeConfig
from wormfs.system.worker import NodeWorker

_LOOK_S = 60.0
_WARNED_SHARE = 1 / 5
"""Of a certificate's life. ACME clients renew when a third is left, so they cause no warning."""
log = logging.getLogger(__name__)


class ExpiryWatch:
    """One for each node."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self.expiring: list[Shortage] = []
        """What the last look has found, for the node's heartbeats."""

    async def run(self) -> None:
        """Read the files every minute, until cancelled."""

        async def look() -> None:
            found = expiring(self._config, datetime.datetime.now(datetime.UTC))
            self.expiring = await trio.to_thread.run_sync(list, found, abandon_on_cancel=True)

        worker = NodeWorker("certificate-ends", "warns of certificates that the admin must replace", log)
        await worker.run(look, _LOOK_S, at_once=True)


def expiring(config: NodeConfig, now: datetime.datetime) -> Iterator[Shortage]:
    """The configured certificates that are near their end, or beyond it. Blocks."""
    files = {
        "admin.cert_file": config.admin.cert_file,
        "s3.cert_file": config.s3.cert_file,
        "metrics.cert_file": config.metrics.cert_file,
        "metadata.cert_file": config.metadata.cert_file,
        "metadata.ca_file": config.metadata.ca_file,
    }
    for setting, file in files.items():
        if file is None or (found := _deciding(file, is_bundle=setting.endswith("ca_file"))) is None:
            continue
        begin, end = found.not_valid_before_utc, found.not_valid_after_utc
        if end - now < (end - begin) * _WARNED_SHARE:
            verb = "expires" if now < end else "expired"
            yield Shortage(
                subject=setting,
                text=f"the certificate of {setting} {verb} on {end:%Y-%m-%d}",
                remedy=f"WormFS cannot renew it: replace {file}",
                is_certificate=True,
            )


def _deciding(file: Path, *, is_bundle: bool) -> x509.Certificate | None:
    """The certificate with which a file ends. A bundle of CAs may keep old ones beside the one in use."""
    try:
        found = x509.load_pem_x509_certificates(file.read_bytes())
    except OSError, ValueError:
        return None  # the part that uses the file reports that
    return max(found, key=lambda each: each.not_valid_after_utc) if is_bundle else found[0]
