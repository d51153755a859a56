"""TLS with etcd's members: by files that an admin names, or by the identity that this machine has anyway."""

import ssl
from dataclasses import dataclass
from pathlib import Path

from wormfs.core.errors import ConfigError
from wormfs.security.ca import NODE_DNS_NAME
from wormfs.security.credentials import own
from wormfs.security.outside_servers import context_trusting
from wormfs.settings.node import MetadataConfig
from wormfs.system.durable import write_file

Pem = tuple[bytes, ...]
"""What is in TLS files: the CAs, then the key and its certificate if they are given."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files; the key has no password. Raises ConfigError for files that do not belong together.

    `ca_file`: CAs that we trust. `cert_file` and `key_file` are shown to the other side, which may
    demand them. `server_name`: a name in the certificates of all members; "": each has its own address.
    """

    ca_file: Path
    cert_file: Path | None = None
    key_file: Path | None = None
    server_name: str = ""
    plain_mark: Path | None = None
    """While this file exists, members may still talk without TLS: the cluster is older than its CA."""

    def __post_init__(self) -> None:
        if (self.cert_file is None) != (self.key_file is None):
            raise ConfigError("etcd: a client certificate needs its key, and a key its certificate")

    @property
    def plain_too(self) -> bool:
        """Whether some members may still talk without TLS."""
        return self.plain_mark is not None and self.plain_mark.exists()

    @property
    def _given(self) -> list[Path]:
        return [path for path in (self.ca_file, self.key_file, self.cert_file) if path is not None]

    def read(self) -> Pem:
        """The files' content, as gRPC takes it. Raises ConfigError."""
        contents: list[bytes] = []
        for path in self._given:
            try:
                contents.append(path.read_bytes())
            except OSError as error:
                raise ConfigError(f"etcd: cannot read {path}: {error.strerror}") from error
        return tuple(contents)

    def context(self) -> ssl.SSLContext:
        """For a connection to a member. Raises ConfigError for files that cannot be used."""
        try:
            context = context_trusting(self.ca_file)
            if self.cert_file is not None:
                context.load_cert_chain(self.cert_file, self.key_file, password="")  # never ask for one
        except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
            names, why = ", ".join(map(str, self._given)), getattr(error, "strerror", "") or error
            raise ConfigError(f"etcd: {names} cannot be used together: {why}") from None
        return context


def files_of(metadata: MetadataConfig) -> TlsFiles | None:
    """How this process connects to etcd; None: without TLS."""
    if metadata.ca_file is not None:
        return TlsFiles(metadata.ca_file, metadata.cert_file, metadata.key_file)
    credentials = own()
    if credentials is None or metadata.plain:
        return None
    identity = credentials.identity_file
    return TlsFiles(
        credentials.trusted_file, identity, identity, NODE_DNS_NAME, plain_mark(credentials.folder)
    )


def plain_mark(security_folder: Path) -> Path:
    """This file says that etcd's members may still talk without TLS.

    It goes when all have migrated to TLS.
    """
    return security_folder / "plain-etcd"


def note_plain_etcd(security_folder: Path) -> None:
    """Call it before a node of an older cluster gets its identity."""
    security_folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(plain_mark(security_folder), b"")
