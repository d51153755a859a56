"""The certificate that browsers see: the administrator's own, or one of the cluster's CA."""

import datetime
import hashlib
import logging
import socket
import ssl
from pathlib import Path

import trio
from cryptography import x509

from wormfs.client.renewal import is_due
from wormfs.core.errors import ConfigError, WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.security.ca import CertificateAuthority, is_issued_by, key_pem, new_key
from wormfs.security.credentials import find_identity, use
from wormfs.settings.node import NodeConfig, host_of
from wormfs.system.durable import write_file

_LOOK_S = 10.0
log = logging.getLogger(__name__)


class WebCertificate:
    """Follows the files in the node's security folder. Raises ConfigError if it cannot begin."""

    context: ssl.SSLContext
    """For new connections."""
    ca: CertificateAuthority
    """The cluster's. In an open cluster, which has none: one of this server alone."""

    def __init__(self, config: NodeConfig) -> None:
        assert config.security_folder is not None  # the configuration checks that
        self._config = config
        self._folder = config.security_folder
        self.refresh(datetime.datetime.now(datetime.UTC))

    async def keep_fresh(self) -> None:
        """Take renewed files, until cancelled. With bad files the old certificate stays in use."""
        failing = RepeatFilter()
        while True:
            await trio.sleep(_LOOK_S)
            try:
                self.refresh(datetime.datetime.now(datetime.UTC))
                failing.ends()
            except WormError as error:
                if failing.is_news(error.message):
                    log.warning("%s", error.message)

    def refresh(self, now: datetime.datetime) -> None:
        """Read the node's identity and the certificate; issue one if that is due. Raises ConfigError."""
        admin = self._config.admin
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.num_tickets = 0  # the next context could not resume a session
        context.set_alpn_protocols(["http/1.1"])
        try:
            credentials = find_identity([self._folder])
            use(credentials)  # the node renews its identity, and this process shows the same one
            self.ca = (credentials.ca() if credentials else None) or self._own_ca(now)
            context.load_cert_chain(admin.cert_file or self._issued(now), admin.key_file, password="")
        except (OSError, ValueError) as error:
            files = (
                f"{admin.cert_file} and {admin.key_file}" if admin.cert_file else f"{self._folder}/web*.pem"
            )
            raise ConfigError(f"the certificate for HTTPS cannot be used ({error}): check {files}") from None
        self.context = context

    def _own_ca(self, now: datetime.datetime) -> CertificateAuthority:
        file = self._folder / "web-authority.pem"
        if not file.exists():
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_file(file, CertificateAuthority.form("web page", now).pem, mode=0o600)
        return CertificateAuthority(file.read_bytes(), file.read_bytes())

    def _issued(self, now: datetime.datetime) -> Path:
        """The file with key and certificate. It outlives restarts, because browsers remember exceptions."""
        file, hosts = self._folder / "web.pem", self._hosts()
        heading = f"hosts {hashlib.sha256(' '.join(hosts).encode()).hexdigest()}\n".encode()
        if file.exists() and (kept := file.read_bytes()).startswith(heading):
            found = x509.load_pem_x509_certificate(kept)
            if is_issued_by(found, self.ca.certificate_pem) and not is_due(found, now):
                return file
        key = new_key()
        issued = self.ca.issue_for_browsers(key, hosts, now)
        write_file(file, heading + key_pem(key) + issued, mode=0o600)
        return file

    def _hosts(self) -> list[str]:
        config = self._config
        addresses = (config.admin.listen, config.advertise or config.listen)
        hosts = {"localhost", "127.0.0.1", "::1", socket.gethostname(), *map(host_of, addresses)}
        return sorted(hosts.union(config.admin.names) - {"0.0.0.0", "::"})
