"""Join tokens and certificates of a cluster that has no master yet, in a file of the security folder."""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from wormfs.core.auth.tokens import Certificate, Token
from wormfs.core.errors import NotFoundError
from wormfs.rpc.enrollment_messages import (
    certificate_message,
    certificate_record,
    token_message,
    token_record,
)
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.ca import VALID_DAYS, issued_s, key_hash
from wormfs.security.credentials import TlsCredentials, own
from wormfs.system.durable import write_file

_FILE = "enrolled"
"""An AddEnrolledRequest."""


class FileRecords:
    """Implements wormfs.node.trust.enroller.EnrollmentRecords."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / _FILE
        self._tokens: dict[str, Token] = {}
        self._certificates: dict[str, Certificate] = {}
        if self._file.exists():
            kept = self.message()
            self._tokens = {each.number: token_record(each) for each in kept.tokens}
            self._certificates = {each.identity: certificate_record(each) for each in kept.certificates}

    def message(self) -> pb.AddEnrolledRequest:
        """All that is in the file."""
        return pb.AddEnrolledRequest.FromString(self._file.read_bytes())

    def token(self, number: str) -> Token | None:
        """One token."""
        return self._tokens.get(number)

    def tokens(self) -> list[Token]:
        """All tokens, the newest first."""
        return sorted(self._tokens.values(), key=lambda token: -token.made_ns)

    def certificate(self, identity: str) -> Certificate | None:
        """The newest certificate of an identity."""
        return self._certificates.get(identity)

    def has_rights(self, identity: str) -> bool:
        """No identity has a row of rights before there is a cluster."""
        del identity
        return False

    def revoked_s(self, identity: str) -> int:
        """Nobody is revoked before there is a cluster."""
        del identity
        return 0

    def trusted(self) -> str:
        """The CA is new."""
        return ""

    def share_number(self, name: str) -> int:
        """There are no shares yet."""
        raise NotFoundError(f"there is no share {name}: the cluster has no master yet")

    def put(self, tokens: Sequence[Token], certificates: Sequence[Certificate]) -> None:
        """Make or replace them; durable at the return."""
        self._tokens |= {each.number: each for each in tokens}
        self._certificates |= {each.identity: each for each in certificates}
        message = pb.AddEnrolledRequest(
            tokens=map(token_message, self._tokens.values()),
            certificates=map(certificate_message, self._certificates.values()),
        )
        write_file(self._file, message.SerializeToString(), mode=0o600)

    async def keep(self, tokens: Sequence[Token], certificates: Sequence[Certificate] = ()) -> None:
        """As put()."""
        self.put(tokens, certificates)


def note_certificate(credentials: TlsCredentials) -> None:
    """Have the master know a certificate that this node issued to itself."""
    certificate = credentials.certificate
    until_s = certificate.not_valid_after_utc.timestamp()
    dated_s = issued_s(certificate.not_valid_before_utc.timestamp())
    made_s = max(dated_s, until_s - VALID_DAYS * 86400)  # it may be dated back
    times = int(made_s) * 10**9, int(until_s) * 10**9
    record = Certificate(credentials.identity.short, key_hash(certificate), *times)
    FileRecords(credentials.folder).put([], [record])


async def hand_over(send: Callable[[pb.AddEnrolledRequest], Awaitable[object]]) -> None:
    """Give the master what this server decided before there was one. `send` raises WormError if it fails."""
    credentials = own()
    if credentials is None or not (credentials.folder / _FILE).exists():
        return
    await send(FileRecords(credentials.folder).message())
    (credentials.folder / _FILE).unlink(missing_ok=True)
