"""The master lets unauthenticated clients register; hosting/sign_up.py has the rules.

Only admin processes ask.
"""

import hmac
import logging
import os
import stat
from contextlib import suppress

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import user_uri
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.errors import (
    ConfigError,
    ExistsError,
    NotFoundError,
    RefusedError,
    TooManyAttemptsError,
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.state import Decision
from wormfs.hosting.sign_up import RateLimit, check_free, check_new_name, decide_sign_up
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
from wormfs.settings.hosting import HostingConfig
from wormfs.settings.loader import read_secret

TRIES_MAX = 20
"""Of one network within TRIES_S, good and bad."""
TRIES_S = 300.0
INVITATION_MIN = 16
"""Characters: unauthenticated clients may guess from many addresses."""
_DAY_S = 86400.0
_WAITING_MAX = 16
log = logging.getLogger(__name__)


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
        except (ExistsError, RefusedError, TooManyAttemptsError):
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
