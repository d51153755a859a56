"""The certificates that browsers and S3 clients see: the administrator's own, or one of the cluster's CA."""

import datetime
import fcntl
import hashlib
import logging
import os
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from cryptography import x509

from wormfs.client.renewal import is_due
from wormfs.core.errors import ConfigError, WormError
from wormfs.security.ca import FOR_BROWSERS, CertificateAuthority, is_issued_by, key_pem, new_key
from wormfs.security.credentials import TlsCredentials, find_identity, use
from wormfs.settings.node import AdminConfig, NodeConfig, host_of
from wormfs.settings.s3 import S3Config
from wormfs.system.durable import write_file
from wormfs.system.worker import NodeWorker

_LOOK_S = 10.0
log = logging.getLogger(__name__)


def use_node_identity(config: NodeConfig) -> TlsCredentials | None:
    """Show the node's identity from now on. The node renews it: call this regularly. Raises ConfigError."""
    credentials = find_identity([config.security_folder]) if config.security_folder else None
    use(credentials)
    return credentials


async def keep_refreshing(refresh: Callable[[], object]) -> None:
    """Call a function that reads certificates every few seconds, and log its errors; until cancelled."""
    worker = NodeWorker(
        "certificate",
        "reads renewed certificates",
        log,
        level=logging.WARNING,
        errors=(WormError, OSError),
        failing="the certificate is not read again",
    )
    await worker.run(refresh, _LOOK_S)


class WebCertificate:
    """Follows the files in the node's security folder. Raises ConfigError if it cannot begin."""

    context: ssl.SSLContext
    """For new connections."""
    ca: CertificateAuthority
    """The cluster's. In an open cluster, which has none: one of this server alone."""
    _STEM = "web"
    _OLDEST_VERSION = ssl.TLSVersion.TLSv1_3

    def __init__(self, config: NodeConfig) -> None:
        assert config.security_folder is not None  # the configuration checks that
        self._config = config
        self._folder = config.security_folder
        self.refresh(datetime.datetime.now(datetime.UTC))

    async def keep_fresh(self) -> None:
        """Take renewed files, until cancelled. With bad files the old certificate stays in use."""
        await keep_refreshing(lambda: self.refresh(datetime.datetime.now(datetime.UTC)))

    def refresh(self, now: datetime.datetime) -> None:
        """Read the node's identity and the certificate; issue one if that is due. Raises ConfigError."""
        settings = self._settings()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = self._OLDEST_VERSION
        context.num_tickets = 0  # the next context could not resume a session
        context.set_alpn_protocols(["http/1.1"])
        try:
            credentials = use_node_identity(self._config)
            with self._locked():
                self.ca = (credentials.ca() if credentials else None) or self._own_ca(now)
                context.load_cert_chain(
                    settings.cert_file or self._issued(now), settings.key_file, password=""
                )
        except (OSError, ValueError) as error:
            own = f"{settings.cert_file} and {settings.key_file}"
            files = own if settings.cert_file else f"{self._folder}/{self._STEM}*.pem"
            raise ConfigError(f"the certificate for HTTPS cannot be used ({error}): check {files}") from None
        self.context = context

    def _settings(self) -> AdminConfig | S3Config:
        return self._config.admin

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """The children of a node start together, and must agree on one CA and one certificate."""
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(self._folder / "https.lock", os.O_RDONLY | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)

    def _own_ca(self, now: datetime.datetime) -> CertificateAuthority:
        file = self._folder / "web-authority.pem"
        if not file.exists():
            write_file(file, CertificateAuthority.form("web page", now).pem, mode=0o600)
        kept = CertificateAuthority(file.read_bytes(), file.read_bytes())
        if (ca := kept.renewed(now)) is not kept:
            write_file(file, ca.pem + ca.certificate_pem, mode=0o600)
        return ca

    def _issued(self, now: datetime.datetime) -> Path:
        """The file with key and certificate. It outlives restarts, because browsers remember exceptions."""
        file, hosts = self._folder / f"{self._STEM}.pem", self._hosts()
        heading = f"hosts {hashlib.sha256(' '.join(hosts).encode()).hexdigest()}\n".encode()
        if file.exists() and (kept := file.read_bytes()).startswith(heading):
            found = x509.load_pem_x509_certificate(kept)
            if is_issued_by(found, self.ca.certificate_pem) and not is_due(found, now, FOR_BROWSERS):
                return file
            if not self.ca.is_valid_at(now):  # the clock is wrong, or the node is about to renew the CA
                return file
        key = new_key()
        issued = self.ca.issue_for_browsers(key, hosts, now)
        write_file(file, heading + key_pem(key) + issued, mode=0o600)
        return file

    def _hosts(self) -> list[str]:
        config, settings = self._config, self._settings()
        addresses = (settings.listen, config.advertise or config.listen)
        hosts = {"localhost", "127.0.0.1", "::1", socket.gethostname(), *map(host_of, addresses)}
        return sorted(hosts.union(settings.names) - {"0.0.0.0", "::"})


class S3Certificate(WebCertificate):
    """The same for the S3 gateway."""

    _STEM = "s3"
    _OLDEST_VERSION = ssl.TLSVersion.TLSv1_2  # many backup programs know nothing newer

    def _settings(self) -> S3Config:
        return self._config.s3

    def _hosts(self) -> list[str]:
        domains = self._config.s3.domains
        return sorted({*super()._hosts(), *domains, *(f"*.{domain}" for domain in domains)})
