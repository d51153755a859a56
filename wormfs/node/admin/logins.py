"""The master checks passwords, and knows who is logged in. Only nodes ask: node/people.py."""

import secrets

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.account_changes import decide_log_in
from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.accounts import Account, Login
from wormfs.core.auth.attempts import Attempts
from wormfs.core.auth.identities import user_uri
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.errors import NotFoundError, RefusedError, UnavailableError
from wormfs.master.speculative_replies import confirming
from wormfs.metadata.machine.machine import Machine
from wormfs.node.admin.operations import Cluster
from wormfs.rpc import methods as m
from wormfs.rpc.account_messages import login_message
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import accounts_pb2 as pb
from wormfs.security.passwords import is_password

LOGIN_S = 12 * 3600
"""After this time a person must log in again."""
_SECRET_BYTES = 32
_NUMBER_BYTES = 5
_CHECKS_MAX = 2
"""Passwords checked at one time: each takes 19 MiB and a processor."""
_WAITING_MAX = 16
_WRONG = "the name or the password is wrong"


def begin_login(machine: Machine, account: Account, address: str) -> pb.LogInReply:
    """Log in somebody whose proof was checked. Raises NotFoundError if the account has changed since."""
    secret, now_ns = secrets.token_urlsafe(_SECRET_BYTES), machine.now_ns()
    number = secrets.token_hex(_NUMBER_BYTES)
    login = Login(number, account.name, hash_secret(secret), now_ns, now_ns + LOGIN_S * 10**9, address)
    machine.change(lambda state: decide_log_in(state, login, account.password_hash))
    return pb.LogInReply(secret=secret, login=login_message(login))


class LoginService:
    """Handlers of one mastership. Failed attempts are counted in memory: a new master begins anew."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._attempts = Attempts()
        self._checks = trio.CapacityLimiter(_CHECKS_MAX)

    def register(self, registry: Registry) -> None:
        """Add the handlers."""
        machine = self._cluster.machine
        registry.add(m.ACCOUNTS_LOG_IN, confirming(machine, self._log_in))
        registry.add(m.ACCOUNTS_FIND_LOGIN, confirming(machine, self._find_login))

    async def _log_in(
        self, _: RequestContext, request: pb.LogInRequest, __: DataBuffer | None
    ) -> pb.LogInReply:
        """Begin a login. Raises RefusedError, UnavailableError."""
        machine, trail = self._cluster.machine, self._cluster.trail
        account = machine.read(lambda state: state.accounts.get(request.name))
        try:
            reply = await self._checked(request, account)
        except RefusedError as error:
            # Some people type their password as the name: only names that exist are noted.
            what = f"log in as {account.name}" if account is not None else "log in as somebody unknown"
            trail.refused(Principal(request.address, link=Link.TLS), what, error.message)
            raise
        await machine.log.wait_durable(machine.sequence)
        person = Principal(request.address, user_uri(request.name), link=Link.TLS)
        trail.add(RecordKind.LOGIN, person, "logged in with a password")
        return reply

    async def _checked(self, request: pb.LogInRequest, account: Account | None) -> pb.LogInReply:
        """Check the password. The refusal does not say whether the name or the password is wrong."""
        machine, host = self._cluster.machine, request.address.rpartition(":")[0].strip("[]")
        self._attempts.begin(request.name, host, trio.current_time())
        password_hash = account.password_hash if account is not None and not account.is_oidc else ""
        if not await self._check(request.password, password_hash) or account is None:
            raise RefusedError(_WRONG)
        self._attempts.succeeded(account.name, host)
        try:
            return begin_login(machine, account, request.address)
        except NotFoundError:  # the account was removed or changed meanwhile
            raise RefusedError(_WRONG) from None

    async def _check(self, password: str, password_hash: str) -> bool:
        if self._checks.statistics().tasks_waiting >= _WAITING_MAX:
            raise UnavailableError("too many people log in now: try again")
        return await trio.to_thread.run_sync(is_password, password, password_hash, limiter=self._checks)

    async def _find_login(
        self, _: RequestContext, request: pb.FindLoginRequest, __: DataBuffer | None
    ) -> pb.Login:
        """Whose login this is. Raises RefusedError."""
        machine = self._cluster.machine
        login = machine.read(lambda state: state.accounts.login(request.secret_hash))
        if login is None or machine.now_ns() >= login.until_ns:
            raise RefusedError("this login has ended: log in again")
        return login_message(login)
