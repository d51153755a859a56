"""Asks the provider regularly about each of its users: API keys, S3 keys and links outlive any login.

Whether an unclear answer is about one user is decided by comparing it with the answers about other users.
"""

import math
from collections.abc import Iterator, Set
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from wormfs.core.auth.accounts import Account
from wormfs.core.auth.oidc import Claims, Membership
from wormfs.core.errors import ProviderError, RefusedError, UnclearAnswerError, WormError
from wormfs.core.shares.renaming import numbers_by_name
from wormfs.node.admin.operations import Cluster
from wormfs.node.oidc.users import OidcUsers
from wormfs.settings.oidc import OidcConfig

if TYPE_CHECKING:
    from wormfs.security.oidc.client import OidcClient

NO_SETTINGS = "the master has no oidc settings: give all servers the same ones"
ROUND_S = 15.0
_RETRY_S = 60.0
_AT_ONCE = 4


class UserDoubts:
    """A user is gone if the answers stay unclear while another user of the same directory is confirmed.

    That confirmation must come a whole period after the first unclear answer: when an outage begins, some
    requests still succeed. Times are seconds of one monotonic clock.
    """

    def __init__(self, period_s: float) -> None:
        self._period_s = period_s
        self._since: dict[str, tuple[int, float]] = {}  # by account: its last confirmation; the first doubt
        self._success_s: dict[bytes, float] = {}  # by directory

    def note_success(self, directory: bytes, asked_s: float) -> None:
        """The provider has confirmed somebody in this directory."""
        self._success_s[directory] = asked_s

    def is_gone(self, account: str, known: Membership, directory: bytes, now_s: float) -> bool:
        """Note an unclear answer about a user, and judge it."""
        confirmed_ns, since_s = self._since.get(account, (0, now_s))
        if confirmed_ns != known.confirmed_ns:
            since_s = now_s
        self._since[account] = known.confirmed_ns, since_s
        return self._success_s.get(directory, -math.inf) >= since_s + self._period_s

    def keep_only(self, accounts: Set[str]) -> None:
        """Forget the doubts about all others."""
        self._since = {name: each for name, each in self._since.items() if name in accounts}


class Rechecks:
    """The rounds of the worker `oidc`. It keeps `cluster.oidc` up to date."""

    def __init__(
        self, cluster: Cluster, config: OidcConfig, users: OidcUsers, client: OidcClient | None
    ) -> None:
        """Without a client, accounts are only suspended when their time is over."""
        self._cluster = cluster
        self._config = config
        self._users = users
        self._client = client
        self._failures: dict[str, tuple[float, str]] = {}  # by account: when to try again, and the problem
        self._doubts = UserDoubts(config.recheck_s)
        self._is_stopped = False

    def stop(self) -> None:
        """Begin with no further account: the settings have changed."""
        self._is_stopped = True

    async def round(self) -> None:
        """Look at each account once. Raises ProviderError with the problem that `status` shows."""
        client, status = self._client, self._cluster.oidc
        if client is not None:
            with suppress(ProviderError):  # accounts expire all the same
                await client.provider.fetch()
        accounts = self._users.all()
        async with trio.open_nursery() as nursery:
            waiting = iter(accounts)
            for _ in range(_AT_ONCE):
                nursery.start_soon(self._work_on, waiting)
        for removed in self._failures.keys() - {each.name for each in accounts}:
            del self._failures[removed]
        self._doubts.keep_only(self._failures.keys())
        status.suspended_users = sum(map(self._users.is_suspended, accounts))
        status.active_users = len(accounts) - status.suspended_users
        shares = self._cluster.machine.read(numbers_by_name).keys()
        named = {name for rule in self._config.groups for name in rule.named_shares}
        status.missing_shares[:] = sorted(named - shares)
        if client is None:
            status.problem = NO_SETTINGS if status.active_users else ""
        else:
            failure = next((problem for _, problem in self._failures.values()), "")
            status.problem = client.provider.problem or client.problem or failure
        if status.problem:
            raise ProviderError(status.problem)

    async def _work_on(self, accounts: Iterator[Account]) -> None:
        for account in accounts:
            await trio.lowlevel.checkpoint()
            if self._is_stopped:
                return
            with self._noting_failure(account):
                await self._recheck_if_due(account)
            with self._noting_failure(account):
                self._users.settle(account)

    @contextmanager
    def _noting_failure(self, account: Account) -> Iterator[None]:
        try:
            yield
        except WormError as error:
            again_s = trio.current_time() + min(_RETRY_S, self._config.recheck_s)
            self._failures[account.name] = again_s, f"{account.name} cannot be checked: {error.message}"

    async def _recheck_if_due(self, account: Account) -> None:
        client, known = self._client, self._users.membership(account)
        if trio.current_time() < self._failures.get(account.name, (-math.inf, ""))[0]:
            return
        self._failures.pop(account.name, None)
        if client is None or client.provider.problem or known is None or not known.refresh_token:
            return
        age_s = abs(self._cluster.machine.now_ns() - known.confirmed_ns) / 1e9  # the clock may have jumped
        if age_s >= self._config.recheck_s and self._users.is_ours(account, known):
            await self._recheck(client, account, known)

    async def _recheck(self, client: OidcClient, account: Account, known: Membership) -> None:
        users = self._users

        def store(membership: Membership, why: str = "") -> None:
            if users.membership(account) == known:  # else the user logged in, or was removed, meanwhile
                users.confirm(account, membership, why)

        token, nobody = users.decrypt_token(account, known), Claims(known.subject, "", ())
        directory, asked_s = client.provider.dialect.directory_of(known.subject), trio.current_time()
        try:
            grant = await client.refresh(token)
        except RefusedError as error:
            store(users.answer(nobody), error.message)
            return
        except UnclearAnswerError as error:
            if known.groups and not self._doubts.is_gone(account.name, known, directory, trio.current_time()):
                raise
            # The token is kept, so a wrong guess ends with the provider's next good answer.
            why = f"the provider confirms other users, but for this one {error.message}"
            store(users.answer(nobody, known.refresh_token), why)
            return
        self._doubts.note_success(directory, asked_s)
        encrypted = users.encrypt_token(account, grant.refresh_token or token)
        try:
            user = await client.refreshed_user(known.subject, grant)
        except WormError:
            store(known._replace(refresh_token=encrypted))  # the old one may be used up
            raise
        store(users.answer(user, encrypted), user.problem())
