"""The tables of accounts and logins. API keys are in access.py, because nodes need them."""

import sqlite3
from collections.abc import Sequence

from wormfs.core.auth.accounts import Account, Login


class SqliteAccounts:
    """Implements wormfs.core.state.Accounts."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute

    def get(self, name: str) -> Account | None:
        """One account."""
        row = self._execute("SELECT * FROM accounts WHERE name = ?", (name,)).fetchone()
        return Account._make(row) if row is not None else None

    def all(self) -> list[Account]:
        """All accounts, by name."""
        return [Account._make(row) for row in self._execute("SELECT * FROM accounts ORDER BY name")]

    def put(self, account: Account) -> None:
        """Make or replace."""
        self._execute("INSERT OR REPLACE INTO accounts VALUES (?, ?, ?)", account)

    def delete(self, name: str) -> None:
        """Forget an account and its logins."""
        self._execute("DELETE FROM accounts WHERE name = ?", (name,))
        self._execute("DELETE FROM logins WHERE account = ?", (name,))

    def login(self, secret_hash: str) -> Login | None:
        """The login with this secret."""
        row = self._execute("SELECT * FROM logins WHERE secret_hash = ?", (secret_hash,)).fetchone()
        return Login._make(row) if row is not None else None

    def logins(self, account: str = "") -> list[Login]:
        """Those of an account, or of all; the newest first."""
        rows = self._execute(
            "SELECT * FROM logins WHERE ? IN (account, '') ORDER BY made_ns DESC, number", (account,)
        )
        return [Login._make(row) for row in rows]

    def put_login(self, login: Login) -> None:
        """Make or replace."""
        self._execute("INSERT OR REPLACE INTO logins VALUES (?, ?, ?, ?, ?, ?)", login)

    def delete_logins(self, numbers: Sequence[str]) -> None:
        """Forget these."""
        for number in numbers:
            self._execute("DELETE FROM logins WHERE number = ?", (number,))
