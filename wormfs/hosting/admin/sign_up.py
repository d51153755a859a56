"""Sign-up: a visitor without a login makes an account, with an encrypted share that it pays for.

Only admin processes ask.

One log entry makes all of it, so no failure leaves a part behind.
"""

import hmac
import logging
import os
import re
import stat
from collections import deque
from contextlib import suppress

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.account_changes import decide_add_account
from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.attempts import network_of
from wormfs.core.auth.identities import Kind, user_uri
from wormfs.core.auth.rights import Rights, Role, ShareGrant
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.errors import (
    ConfigError,
    ExistsError,
    InvalidError,
    NotFoundError,
    RefusedError,
    TooManyAttemptsError,
    UnavailableError,
    WormError,
)
from wormfs.core.events import Event, NewFormatUsed, PayerSet, QuotaSet
from wormfs.core.features import Feature
from wormfs.core.lru import LruDict
from wormfs.core.namespace.changes import decide_make_node
from wormfs.core.objects.buckets import created_by
from wormfs.core.shares.membership import decide_make_share
from wormfs.core.state import At, Decision
from wormfs.core.wording import human_time
from wormfs.master.speculative_replies import confirming
from wormfs.metadata.operations import names
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.accounts import wait_known
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import accounts_pb2 as pb
from wormfs.rpc.v1.filesystem_pb2 import MakeNodeRequest
from wormfs.security.passwords import hash_password
from wormfs.settings.hosting import HostingConfig, RegistrationConfig
from wormfs.settings.loader import read_secret

_NAME = re.compile(r"[a-z][a-z0-9._-]{1,31}")
_RESERVED = frozenset({"admin", "administrator", "root", "cluster", "provider", "wormfs"})
_NETWORKS_MAX = 10_000
TRIES_MAX = 20
"""Of one network within TRIES_S, good and bad."""
TRIES_S = 300.0
INVITATION_MIN = 16
"""Characters: unauthenticated clients may guess from many addresses."""
_DAY_S = 86400.0
_WAITING_MAX = 16
log = logging.getLogger(__name__)


def check_new_name(name: str) -> None:
    """Raise InvalidError unless an unauthenticated client may choose such a name.

    No `Anna` may pass for `anna`.
    """
    if not _NAME.fullmatch(name):
        raise InvalidError(
            "this cannot name a user: use 2 to 32 small letters, digits, dots, hyphens and underscores, "
            "a letter first"
        )


def check_free(state: SqliteState, name: str, config: RegistrationConfig) -> None:
    """Raise RefusedError if the cluster has enough users; ExistsError if anything has or had this name."""
    if len(state.accounts.all()) >= config.users_max:
        raise RefusedError("this cluster takes no more users: ask its administrator")
    if name in _RESERVED or name in {each.lower() for each in _used_names(state)} or created_by(state, name):
        raise _taken(name)


def _used_names(state: SqliteState) -> set[str]:
    """Names of users and shares. Also of users who do not exist, but own hosted nodes or tokens for them."""
    identities = [*state.access.table.rights, *(each.identity for each in state.enrollment.certificates())]
    identities += [f"{token.kind}/{token.name}" for token in state.enrollment.tokens()]
    identities += [*(node.name for node in state.cluster.nodes()), *state.ledger.balances]
    parts = [each.split("/") for each in identities]
    names = {each[1] for each in parts if each[0] in (Kind.USER, Kind.HOST) and len(each) > 1}
    return names | {share.name for share in state.shares.all.values()}


def _taken(name: str) -> ExistsError:
    return ExistsError(f"the name {name} is taken: choose another one")


def decide_sign_up(
    state: SqliteState, at: At, account: Account, parent: int, config: RegistrationConfig
) -> Decision:
    """Make the account, its directory in `parent`, and the share that it pays for.

    The caller adds the share's key. Raises as check_free, decide_make_node and decide_make_share.
    """
    name = account.name
    check_free(state, name, config)
    if state.names.get(parent, name.encode()) is not None:  # such as the files of a removed user
        raise _taken(name)
    made = decide_make_node(
        state, at, parent=parent, name=name.encode(), mode=stat.S_IFDIR | 0o700, uid=0, gid=0
    )
    assert made.inode is not None
    share = state.shares.next_number
    events: list[Event] = [NewFormatUsed(), *made.events, *decide_make_share(state, name, made.inode).events]
    rights = Rights(account.identity, Role.NONE, all_files=False, shares=(ShareGrant(share),))
    events += decide_add_account(state, account, rights).events
    events.append(PayerSet(share, account.identity))
    if config.quota_bytes or config.quota_files:
        events.append(QuotaSet(made.inode.inode, config.quota_bytes, config.quota_files))
    return made._replace(events=tuple(events))


class RateLimit:
    """Lets each network do something `count` times within `period_s`. The caller gives the time."""

    def __init__(self, count: int, period_s: float) -> None:
        self._count = count
        self._period_s = period_s
        self._times_s = LruDict[str, deque[float]](_NETWORKS_MAX)  # by network

    def check(self, host: str, now_s: float) -> None:
        """Raise TooManyAttemptsError if the network of this IP address has reached the limit."""
        times_s = self._times_s.get(network_of(host), deque())
        if len(times_s) == self._count and (left_s := times_s[0] + self._period_s - now_s) > 0:
            raise TooManyAttemptsError(
                f"too many registrations from your address: try again in {human_time(left_s)}"
            )

    def add(self, host: str, now_s: float) -> None:
        """Count one more."""
        network = network_of(host)
        times_s = self._times_s.get(network, deque(maxlen=self._count))
        times_s.append(now_s)
        self._times_s.put(network, times_s)


class SignUpService:
    """The handler of one mastership. The limits for addresses are in memory: a new master begins anew."""

    def __init__(self, cluster: Cluster, hosting: HostingConfig) -> None:
        self._cluster = cluster
        self._allowed = hosting.may_register
        self._config = hosting.registration
        self._tries = RateLimit(TRIES_MAX, TRIES_S)
        self._made = RateLimit(self._config.per_address, _DAY_S)
        self._hashing = trio.CapacityLimiter(1)  # a hash takes 19 MiB and a processor

    def register(self, registry: Registry) -> None:
        """Add the handler."""
        registry.add(m.ACCOUNTS_SIGN_UP, confirming(self._cluster.machine, self._sign_up))

    async def _sign_up(
        self, _: RequestContext, request: pb.SignUpRequest, __: DataBuffer | None
    ) -> pb.SignUpReply:
        """Raises RefusedError, TooManyAttemptsError, InvalidError, ExistsError, UnavailableError."""
        cluster, unauthenticated = self._cluster, Principal(request.address, link=Link.TLS)
        try:
            await self._admit(request, unauthenticated.host)
        except RefusedError as error:
            cluster.trail.refused(unauthenticated, "register", error.message)
            raise
        if self._hashing.statistics().tasks_waiting >= _WAITING_MAX:
            raise UnavailableError("too many people register now: try again")
        password_hash = await trio.to_thread.run_sync(hash_password, request.password, limiter=self._hashing)
        try:
            await self._make(
                Account(request.name, password_hash, cluster.machine.now_ns()), unauthenticated.host
            )
        except ExistsError, RefusedError, TooManyAttemptsError:
            raise
        except WormError as error:
            raise _hidden(error) from None
        person = Principal(request.address, user_uri(request.name), link=Link.TLS)
        cluster.trail.add(RecordKind.ADMIN, person, f"registered, with the share {request.name}")
        await wait_known(cluster)
        return pb.SignUpReply(name=request.name, share=request.name, quota_bytes=self._config.quota_bytes)

    async def _admit(self, request: pb.SignUpRequest, host: str) -> None:
        """All cheap checks. Without the invitation nobody learns which names exist."""
        if self._allowed == "nobody":
            raise RefusedError("nobody can register here: ask an administrator for an account")
        self._tries.check(host, trio.current_time())
        self._tries.add(host, trio.current_time())
        if self._allowed == "invited":
            wanted = await trio.to_thread.run_sync(self._invitation)
            if not hmac.compare_digest(hash_secret(request.invitation.strip()), hash_secret(wanted)):
                raise RefusedError("the invitation is wrong: ask the person who invited you")
        self._made.check(host, trio.current_time())
        check_new_name(request.name)
        self._cluster.machine.read(lambda state: check_free(state, request.name, self._config))

    def _invitation(self) -> str:
        """Read for each request, so an administrator can replace it at once. Raises UnavailableError."""
        file, key = self._config.invitation_file, "hosting.registration.invitation_file"
        assert file is not None
        try:
            code = read_secret(file, key).strip()
        except ConfigError as error:
            raise _hidden(error) from None
        if len(code) < INVITATION_MIN:
            raise _hidden(ConfigError(f"{key} {file} needs a code of {INVITATION_MIN} characters or more"))
        return code

    async def _make(self, account: Account, host: str) -> None:
        machine, master = self._cluster.machine, self._cluster.master
        await master.admit_ledger()
        await master.admit_to_names()
        master.formats.require(Feature.HOSTING)
        await self._make_folder()
        await master.figures.dirty_files()  # no quota before the totals are counted

        def decide(state: SqliteState) -> Decision:
            self._made.check(host, trio.current_time())  # again: other requests may have come first
            parent = resolve(machine, os.fsencode(self._config.folder))
            return decide_sign_up(state, machine.next_place(), account, parent, self._config)

        made = await master.share_keys.make_share(decide)
        self._made.add(host, trio.current_time())
        self._cluster.share_marker.begin()
        await master.recall(made.touched)

    async def _make_folder(self) -> None:
        """Make the directory above all users' shares, if it is missing."""
        machine, folder = self._cluster.machine, os.fsencode(self._config.folder)
        try:
            resolve(machine, folder)
        except NotFoundError:
            above, name = os.path.split(folder)
            request = MakeNodeRequest(parent=resolve(machine, above), name=name, mode=stat.S_IFDIR | 0o755)
            with suppress(ExistsError):
                await self._cluster.master.perform(names.MAKE_NODE, request)


def _hidden(error: WormError) -> UnavailableError:
    """The log gets the cause. An unauthenticated client must not learn paths or names of the cluster."""
    log.warning("nobody can register now: %s", error.message)
    return UnavailableError("nobody can register now: try again later; the master's log says why")
