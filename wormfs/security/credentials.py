"""What a process shows to other machines, and whom it trusts: files in a folder, and TLS contexts of them.

| file | content |
|---|---|
| `trusted.pem` | certificates of the CAs that this machine trusts, with their renewals (trusted.py) |
| `identity.pem` | this machine's private key and its certificate |
| `authority.pem` | only on nodes that may be master: private key and certificate of the cluster's CA |
| `open` | exists while the cluster is open: it may have nodes without an identity, which speak no TLS |
| `joining.pem` | only while the machine joins: its private key |
| `found-nearby` | only if the machine joined without addresses: where it found the cluster last |
| `clock-jump` | exists while a node holds deletions back (clock_jump.py) |
| `unknown-to-cluster` | exists while the CA replaces a lost one, and the metadata do not name it yet |

Only their owner may read the files with private keys. The folder is on no disk of a node, and in no backup.
"""

import os
import ssl
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from wormfs.core.auth.identities import Identity
from wormfs.core.errors import ConfigError, NotFoundError
from wormfs.security.ca import CertificateAuthority, PrivateKey, identity_in, key_pem, new_key, pinned
from wormfs.security.trusted import by_ca, first_certificates, with_renewals
from wormfs.system import spares
from wormfs.system.durable import write_file

_TRUSTED = "trusted.pem"
_IDENTITY = "identity.pem"
_CA_FILE = "authority.pem"
_OPEN = "open"
_JOINING = "joining.pem"
_CLOCK_JUMP = "clock-jump"
_UNKNOWN = "unknown-to-cluster"


class ClockJump(NamedTuple):
    """A node found its certificate expired. Both times are in seconds since 1970 UTC."""

    from_s: int
    """The end of that certificate."""
    to_s: int
    """What the clock showed."""


class TlsCredentials:
    """One machine's identity. Its TLS contexts change with reload()."""

    identity: Identity
    """Whom the certificate names."""
    certificate: x509.Certificate
    trusted_pem: bytes
    """Certificates of the CAs that this machine trusts, with their renewals."""
    identity_pem: bytes
    """This machine's private key and certificate."""
    plain_allowed: bool
    """Whether a node that speaks no TLS may be called without: only while the cluster is open."""
    ca_sha256: str
    """The fingerprint of the CA whose key is here. Empty: there is none."""
    clock_jump: ClockJump | None
    """What note_jump() has recorded."""

    def __init__(self, folder: Path) -> None:
        """Raises NotFoundError when the folder has no identity yet, ConfigError when it cannot be used."""
        self.folder = folder
        self.reload()

    def reload(self) -> None:
        """Read the files again. New connections use them; those that are open stay as they are."""
        file = self.folder / _IDENTITY
        if not has_identity(self.folder):
            raise NotFoundError(f"this machine has no identity in {self.folder}: join a cluster with a token")
        spares.restore(file)
        spares.restore(self.trusted_file)
        server, client = _context(ssl.PROTOCOL_TLS_SERVER), _context(ssl.PROTOCOL_TLS_CLIENT)
        # A machine that joins has no certificate yet. Its requests are refused, except those to join.
        server.verify_mode = ssl.CERT_OPTIONAL
        server.num_tickets = 0  # nobody resumes a session: each connection shows its certificate
        try:
            self.identity_pem = _load_identity(file, (server, client))
            for context in (server, client):
                context.load_verify_locations(self.folder / _TRUSTED)
            self.trusted_pem = (self.folder / _TRUSTED).read_bytes()
            self.certificate = x509.load_pem_x509_certificate(self.identity_pem)
        except (OSError, ValueError) as error:
            raise ConfigError(f"the identity in {self.folder} cannot be used: {error}") from error
        self.identity = identity_in(self.certificate)
        self.plain_allowed = (self.folder / _OPEN).exists()
        jump = None
        with suppress(OSError, ValueError):
            from_s, to_s = map(int, (self.folder / _CLOCK_JUMP).read_bytes().split())
            jump = ClockJump(from_s, to_s)
        self.clock_jump = jump
        ca = self.ca()
        self.ca_sha256 = ca.fingerprint if ca is not None else ""
        self._server, self._client = server, client

    def trust(self, trusted_pem: bytes) -> None:
        """Trust these CAs from now on, and no others. Their renewals stay."""
        _write_trusted(self.folder, trusted_pem)
        self.reload()

    def take_renewals(self, offered: Iterable[bytes]) -> bool:
        """Keep the renewals of trusted CAs among these certificates. Returns whether one was new.

        Raises InvalidError, OSError.
        """
        known, renewed = with_renewals(self.trusted_pem, ()), with_renewals(self.trusted_pem, offered)
        if renewed != known:
            self.trust(renewed)
        return renewed != known

    def note_jump(self, jump: ClockJump | None) -> None:
        """Record a jump of the clock, or that its week is over. Raises OSError."""
        if jump == self.clock_jump:
            return
        if jump is None:
            (self.folder / _CLOCK_JUMP).unlink(missing_ok=True)
        else:
            write_file(self.folder / _CLOCK_JUMP, b"%d %d\n" % jump)
        self.clock_jump = jump

    def keep_ca(self, ca: CertificateAuthority) -> None:
        """Keep the key of the cluster's CA here. Raises OSError."""
        save_ca(self.folder, ca)
        self.ca_sha256 = ca.fingerprint

    def allow_plain(self, allowed: bool) -> None:
        """Note, also for the next start, whether the cluster is open. Raises OSError."""
        was_allowed, self.plain_allowed = self.plain_allowed, allowed
        if allowed and not was_allowed:
            write_file(self.folder / _OPEN, b"")
        elif not allowed:
            (self.folder / _OPEN).unlink(missing_ok=True)

    @property
    def trusted_file(self) -> Path:
        """The CAs that this machine trusts, for programs that read files."""
        return self.folder / _TRUSTED

    @property
    def identity_file(self) -> Path:
        """The private key and the certificate, for programs that read files."""
        return self.folder / _IDENTITY

    def server_context(self) -> ssl.SSLContext:
        """For accepted connections: TLS 1.3; a certificate of the other side is checked if there is one."""
        return self._server

    def client_context(self) -> ssl.SSLContext:
        """For dialed connections. `server_hostname` must be NODE_DNS_NAME, which only nodes have."""
        return self._client

    def trusted(self) -> list[bytes]:
        """The first certificate of each CA that this machine trusts, PEM; the CA that issues comes first."""
        return first_certificates(self.trusted_pem)

    def ends_s(self) -> dict[str, int]:
        """When the `identity` and the newest `authority` expire; seconds since 1970 UTC."""
        newest = max(each.not_valid_after_utc for each, *_ in by_ca(self.trusted_pem))
        ends = {"identity": self.certificate.not_valid_after_utc, "authority": newest}
        return {kind: int(end.timestamp()) for kind, end in ends.items()}

    def ca(self) -> CertificateAuthority | None:
        """The cluster's CA, on nodes that may be master; else None."""
        return _ca_in(self.folder, self.trusted_pem)


def _load_identity(file: Path, contexts: Iterable[ssl.SSLContext]) -> bytes:
    """Let the contexts show the identity in a file; returns its content. Raises OSError.

    ssl reads key and certificate one after the other. Another process may replace the file between the two.
    """
    while True:
        content = file.read_bytes()
        try:
            for context in contexts:
                context.load_cert_chain(file)
        except OSError:
            if file.read_bytes() == content:
                raise
        else:
            if file.read_bytes() == content:
                return content


def split_pem(certificates_pem: bytes) -> list[bytes]:
    """Each certificate of a text that may have several, or none."""
    if not certificates_pem:
        return []
    return [each.public_bytes(Encoding.PEM) for each in x509.load_pem_x509_certificates(certificates_pem)]


def _write_trusted(folder: Path, trusted_pem: bytes) -> None:
    """Who names the CAs may not know their newest certificates: the metadata has only the first ones."""
    known: list[bytes] = []
    with suppress(FileNotFoundError, ValueError):
        known = split_pem((folder / _TRUSTED).read_bytes())
    # A mount of root may renew the identity of a node that runs as another user.
    write_file(folder / _TRUSTED, with_renewals(trusted_pem, known), keep_owner=True)


def _ca_in(folder: Path, trusted_pem: bytes = b"") -> CertificateAuthority | None:
    try:
        both = spares.read(folder / _CA_FILE)
    except FileNotFoundError:
        return None
    return CertificateAuthority(both + trusted_pem, both)


_own: TlsCredentials | None = None
_hidden: Path | None = None


def own() -> TlsCredentials | None:
    """The identity of this process, which all its connections show. None: it has none, and talks plain."""
    return _own


def find_identity(folders: Iterable[Path]) -> TlsCredentials | None:
    """The identity in the first of these folders that has one which this process may read."""
    for folder in folders:
        if os.access(folder / _IDENTITY, os.R_OK):
            return TlsCredentials(folder)
    return None


def hidden_identity(folders: Iterable[Path]) -> Path | None:
    """The first of these folders that has an identity which this process may not read."""
    for folder in folders:
        try:
            (folder / _IDENTITY).stat()
        except PermissionError:
            return folder
        except OSError:
            continue
        if not os.access(folder / _IDENTITY, os.R_OK):
            return folder
    return None


def use(credentials: TlsCredentials | None, *, hidden: Path | None = None) -> None:
    """Set the identity of this process. Open connections stay as they are.

    `hidden`: without credentials, where the machine's identity is that this process may not read. The machine
    belongs to a cluster that talks TLS, so whoever answers the process without TLS may be no node.
    """
    global _own, _hidden
    _own, _hidden = credentials, hidden


def why_not_plain() -> str:
    """Why a process without an identity must not talk plain over TCP; empty: it may."""
    if _hidden is None:
        return ""
    return f"only root may use this machine's identity, which is in {_hidden}"


def note_open(folder: Path) -> None:
    """Call it before a machine of an open cluster gets its identity: see TlsCredentials.allow_plain."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(folder / _OPEN, b"")


def note_ca(folder: Path, *, unknown: bool) -> None:
    """Set what is_ca_unknown() returns. Call it before the identity is saved."""
    if unknown:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_file(folder / _UNKNOWN, b"")
    else:
        (folder / _UNKNOWN).unlink(missing_ok=True)


def is_ca_unknown(folder: Path) -> bool:
    """Whether this node's CA replaces a lost one, and the metadata may still name the lost one."""
    return (folder / _UNKNOWN).exists()


def has_identity(folder: Path) -> bool:
    """Whether a machine's identity is in this folder."""
    return (folder / _IDENTITY).exists()


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve("prime256v1")  # twice as fast as Python's default, P-384
    return context


def unauthenticated_context(ca_pem: bytes | None) -> ssl.SSLContext:
    """For a machine without a certificate, to dial nodes of this CA. None: to dial anybody."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    if ca_pem is None:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        context.load_verify_locations(cadata=ca_pem.decode("ascii"))
    return context


def joining_key(folder: Path) -> PrivateKey:
    """The key of a machine that joins. It stays the same when it joins again: a reply may be lost."""
    for name in (_IDENTITY, _JOINING):
        with suppress(FileNotFoundError, ValueError):
            found = load_pem_private_key((folder / name).read_bytes(), password=None)
            if isinstance(found, PrivateKey):
                return found
    key = new_key()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(folder / _JOINING, key_pem(key), mode=0o600)
    return key


def save_identity(
    folder: Path, *, trusted_pem: bytes, certificate_pem: bytes, private_key_pem: bytes
) -> None:
    """Make or replace a machine's identity. The key of a CA that is not trusted now is removed."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    _write_trusted(folder, trusted_pem)
    write_file(folder / _IDENTITY, private_key_pem + certificate_pem, mode=0o600, keep_owner=True)
    (folder / _JOINING).unlink(missing_ok=True)
    ca = _ca_in(folder)
    if ca is not None and pinned(split_pem(trusted_pem), ca.fingerprint) is None:
        spares.remove(folder / _CA_FILE)


def save_ca(folder: Path, ca: CertificateAuthority) -> None:
    """Keep the cluster's CA, private key included."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(folder / _CA_FILE, ca.pem, mode=0o600)
