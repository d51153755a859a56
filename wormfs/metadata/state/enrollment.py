"""The tables of join tokens and certificates."""

import sqlite3

from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import Certificate, Token

_TOKEN = ", ".join(Token._fields)
_CERTIFICATE = ", ".join(Certificate._fields)


class SqliteEnrollment:
    """Implements wormfs.core.state.Enrollment."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute

    def token(self, number: str) -> Token | None:
        """One token."""
        row = self._execute(f"SELECT {_TOKEN} FROM join_tokens WHERE number = ?", (number,)).fetchone()
        return _token(row) if row is not None else None

    def tokens(self) -> list[Token]:
        """All tokens, the newest first."""
        rows = self._execute(f"SELECT {_TOKEN} FROM join_tokens ORDER BY made_ns DESC, number")
        return [_token(row) for row in rows]

    def put_token(self, token: Token) -> None:
        """Make or replace."""
        marks = ",".join("?" * len(Token._fields))
        self._execute(f"INSERT OR REPLACE INTO join_tokens ({_TOKEN}) VALUES ({marks})", token)

    def delete_token(self, number: str) -> None:
        """Forget one."""
        self._execute("DELETE FROM join_tokens WHERE number = ?", (number,))

    def certificate(self, identity: str) -> Certificate | None:
        """The newest certificate of an identity."""
        query = f"SELECT {_CERTIFICATE} FROM certificates WHERE identity = ?"
        row = self._execute(query, (identity,)).fetchone()
        return Certificate._make(row) if row is not None else None

    def certificates(self) -> list[Certificate]:
        """The newest certificate of each identity, by identity."""
        rows = self._execute(f"SELECT {_CERTIFICATE} FROM certificates ORDER BY identity")
        return [Certificate._make(row) for row in rows]

    def put_certificate(self, certificate: Certificate) -> None:
        """Make or replace."""
        marks = ",".join("?" * len(Certificate._fields))
        self._execute(f"INSERT OR REPLACE INTO certificates ({_CERTIFICATE}) VALUES ({marks})", certificate)


def _token(row: tuple[object, ...]) -> Token:
    token = Token._make(row)
    return token._replace(kind=Kind(token.kind), revoked=bool(token.revoked), read_only=bool(token.read_only))
