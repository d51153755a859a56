"""A client of an etcd cluster, for trio tasks: etcd's v3 API, at whichever member answers."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import TypeVar

import trio

from wormfs.core.errors import (
    InvalidError,
    NotFoundError,
    NotPermittedError,
    StaleError,
    UnavailableError,
    WormError,
)
from wormfs.etcd import queries
from wormfs.etcd import types as etcd_types
from wormfs.etcd.channel import CallFailedError, EtcdMethod
from wormfs.etcd.endpoints import EtcdEndpoints
from wormfs.etcd.tls import TlsFiles
from wormfs.etcd.tls_check import tls_problem
from wormfs.etcd.types import (
    Compare,
    EtcdHash,
    EtcdKv,
    EtcdLease,
    EtcdMember,
    EtcdOptions,
    EtcdRange,
    EtcdStatus,
    EtcdTxn,
    Operation,
)
from wormfs.etcd.watch import EtcdWatch
from wormfs.rpc.v1 import etcd_pb2

T = TypeVar("T")
_RANGE = EtcdMethod("/etcdserverpb.KV/Range", etcd_pb2.EtcdRangeReply)
_RANGE_LOCAL = replace(_RANGE, needs_leader=False)
_ONE_KEY = replace(_RANGE, is_polled=True)
_PROBE = replace(_RANGE_LOCAL, fills_packet=True)
_TXN = EtcdMethod("/etcdserverpb.KV/Txn", etcd_pb2.EtcdTxnReply, repeatable=False)
_COMPACT = EtcdMethod("/etcdserverpb.KV/Compact", etcd_pb2.EtcdCompactReply)
_DELETE = EtcdMethod("/etcdserverpb.KV/DeleteRange", etcd_pb2.EtcdDeleteReply, repeatable=False)
_DEFRAGMENT = EtcdMethod("/etcdserverpb.Maintenance/Defragment", etcd_pb2.EtcdDefragmentReply)
_ALARM = EtcdMethod("/etcdserverpb.Maintenance/Alarm", etcd_pb2.EtcdAlarmReply)
_HASH = EtcdMethod("/etcdserverpb.Maintenance/HashKV", etcd_pb2.EtcdHashReply)
_MOVE_LEADER = EtcdMethod("/etcdserverpb.Maintenance/MoveLeader", etcd_pb2.EtcdMoveLeaderReply)
_DISARM, _NO_SPACE = 2, 1  # see EtcdAlarmRequest
# If a retry makes a second lease, nobody uses the first one, and it ends by itself.
_LEASE_GRANT = EtcdMethod("/etcdserverpb.Lease/LeaseGrant", etcd_pb2.EtcdLeaseGrantReply)
_LEASE_REVOKE = EtcdMethod("/etcdserverpb.Lease/LeaseRevoke", etcd_pb2.EtcdLeaseRevokeReply)
_LEASE_RENEW = EtcdMethod(
    "/etcdserverpb.Lease/LeaseKeepAlive", etcd_pb2.EtcdLeaseKeepAliveReply, is_polled=True
)
_MEMBER_LIST = EtcdMethod(
    "/etcdserverpb.Cluster/MemberList", etcd_pb2.EtcdMemberListReply, needs_leader=False
)
_MEMBER_ADD = EtcdMethod("/etcdserverpb.Cluster/MemberAdd", etcd_pb2.EtcdMemberAddReply, repeatable=False)
_MEMBER_REMOVE = EtcdMethod("/etcdserverpb.Cluster/MemberRemove", etcd_pb2.EtcdMemberRemoveReply)
_MEMBER_UPDATE = EtcdMethod("/etcdserverpb.Cluster/MemberUpdate", etcd_pb2.EtcdMemberRemoveReply)
# Its messages have the very fields of MemberRemove's.
_MEMBER_PROMOTE = EtcdMethod("/etcdserverpb.Cluster/MemberPromote", etcd_pb2.EtcdMemberRemoveReply)


def check_options(options: EtcdOptions) -> None:
    """Raises ConfigError for TLS files that cannot be used; sends no request."""
    if options.tls is not None:
        options.tls.context()


def _txn_of(reply: etcd_pb2.EtcdTxnReply) -> EtcdTxn:
    revision = reply.header.revision
    responses = tuple([etcd_types.response_of(each, revision) for each in reply.replies[:]])
    return EtcdTxn(reply.succeeded, revision, responses)


class EtcdClient:
    """Calls and watches; use it as an async context manager, from one trio run.

    Every call ends within `timeout_s` (by default the options'), whatever the members do. It goes to one
    endpoint, and to the next one if that refuses it. If an endpoint does not answer, only a call that does no
    harm when done twice goes to the next one: all but `txn`, `delete_range` and `add_member`. A failed
    endpoint is asked last from then on.

    Every call may raise: UnavailableError, DeadlineError (a kind of it) when no answer came;
    NotPermittedError when etcd refuses the user; EtcdFullError under etcd's NOSPACE alarm; TooLargeError;
    InvalidError. Raises ConfigError for TLS files that cannot be used.
    """

    def __init__(self, options: EtcdOptions) -> None:
        self._options = options
        self._endpoints = EtcdEndpoints(options)

    async def __aenter__(self) -> EtcdClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """End running calls and watches, which then raise UnavailableError, and the connections."""
        self._endpoints.close()

    @property
    def options(self) -> EtcdOptions:
        """As they are now."""
        return self._options

    def twin(self) -> EtcdClient:
        """A client with the same options, for another thread. Raises ConfigError."""
        made = EtcdClient(self._options)
        made.avoid(self._endpoints.avoided)
        return made

    def use_tls(self, tls: TlsFiles | None) -> None:
        """Connect with these files from now on. Connections that work stay as they are."""
        self._options = replace(self._options, tls=tls)
        for endpoint in self._endpoints.all:
            endpoint.tls = tls

    def use_endpoints(self, endpoints: tuple[str, ...]) -> None:
        """Ask these members from now on."""
        if endpoints != self._options.endpoints:
            self._options = replace(self._options, endpoints=endpoints)
            self._endpoints.use(self._options)

    def avoid(self, endpoints: Iterable[str]) -> None:
        """Ask these endpoints last from now on."""
        self._endpoints.avoided = frozenset(endpoints)

    def on_slow_call(self, listener: Callable[[float], None]) -> None:
        """Have `listener` called with the seconds of each try that took long."""
        self._endpoints.on_slow_call = listener

    async def explained(self, error: UnavailableError) -> str:
        """The error's message, or what is wrong with TLS when that is why nobody answers. Takes seconds."""
        return await tls_problem(self._options) or error.message

    # Keys

    async def range(
        self,
        key: bytes,
        range_end: bytes = b"",
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        serializable: bool = False,
        timeout_s: float | None = None,
    ) -> EtcdRange:
        """Read a key, or those in [key, range_end), at most `limit` of them (0: all).

        `revision`: as they were then (0: now), StaleError when that was compacted. `serializable`: from
        the member's own state, which may be old, and does not need a quorum.
        """
        request = etcd_pb2.EtcdRangeRequest(
            key=key,
            range_end=range_end,
            limit=limit,
            revision=revision,
            keys_only=keys_only,
            serializable=serializable,
        )
        method = _RANGE_LOCAL if serializable else _RANGE if range_end else _ONE_KEY
        reply = await self._endpoints.call(method, request, timeout_s)
        return etcd_types.range_of(reply, reply.header.revision)

    async def quick_has(self, key: bytes, range_end: bytes) -> bool:
        """Whether a serializable `range` finds anything. For the probes of links: see DirectLink.call."""
        request = etcd_pb2.EtcdRangeRequest(key=key, range_end=range_end, serializable=True)
        reply = await self._endpoints.call_directly(_PROBE, request, self._options.timeout_s)
        return bool((reply or await self._endpoints.call(_RANGE_LOCAL, request, None)).kvs)

    @property
    def addresses(self) -> list[str]:
        """Those of the endpoints."""
        return [endpoint.address for endpoint in self._endpoints.all]

    async def range_at(
        self, endpoint: str, key: bytes, range_end: bytes = b"", *, limit: int = 0
    ) -> EtcdRange:
        """As `range`, from the database of the member at one of the endpoints."""
        request = etcd_pb2.EtcdRangeRequest(key=key, range_end=range_end, limit=limit)
        reply = await self._endpoints.call_at(endpoint, _RANGE, request, self._options.timeout_s)
        return etcd_types.range_of(reply, reply.header.revision)

    async def agreed(self, key: bytes) -> tuple[EtcdKv, ...]:
        """Read a key that does not change now, so that one member's damaged database cannot decide.

        Two members must have the same, unless only one answers.
        """
        answers: Counter[tuple[EtcdKv, ...]] = Counter()

        async def ask(endpoint: str) -> None:
            with suppress(WormError):
                found = (await self.range_at(endpoint, key)).kvs
                answers[found] += 1
                if answers[found] > 1:
                    nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for endpoint in self._options.endpoints:
                nursery.start_soon(ask, endpoint)
        if not answers:
            return (await self.range(key)).kvs  # tries again, and raises the reason
        common, count = answers.most_common(1)[0]
        if count == 1 < len(answers):
            raise UnavailableError(f"etcd's members disagree about the key {key.decode()}: start all of them")
        return common

    async def hash_at(self, endpoint: str, revision: int, *, timeout_s: float) -> EtcdHash:
        """Have the member at one of the endpoints read all its keys, up to this revision."""
        request = etcd_pb2.EtcdHashRequest(revision=revision)
        reply = await self._endpoints.call_at(endpoint, _HASH, request, timeout_s)
        return EtcdHash(reply.hash, reply.compact_revision)

    async def txn(
        self,
        compares: tuple[Compare, ...] | list[Compare],
        success: tuple[Operation, ...] | list[Operation],
        failure: tuple[Operation, ...] | list[Operation] = (),
        *,
        timeout_s: float | None = None,
    ) -> EtcdTxn:
        """Do `success` when all compares hold, else `failure`, as one step.

        Raises UncertainError when the request was sent and no answer came: etcd has done it, has not, or may
        still do it. The same holds after a cancellation. After any other error, UnavailableError included,
        etcd has done nothing. NotFoundError: the lease is gone.
        """
        request = etcd_pb2.EtcdTxnRequest(compares=compares, success=success, failure=failure)
        return _txn_of(await self._endpoints.call(_TXN, request, timeout_s))

    async def quick_txn(
        self, compares: list[Compare], success: list[Operation], failure: list[Operation], *, timeout_s: float
    ) -> EtcdTxn:
        """As `txn`, for few tasks at a time. It may be sent twice, and be done after any error."""
        request = etcd_pb2.EtcdTxnRequest(compares=compares, success=success, failure=failure)
        reply = await self._endpoints.call_directly(_TXN, request, timeout_s)
        return (
            await self.txn(compares, success, failure, timeout_s=timeout_s)
            if reply is None
            else _txn_of(reply)
        )

    async def delete_range(self, key: bytes, range_end: bytes, *, timeout_s: float | None = None) -> None:
        """Remove all keys in [key, range_end). Unlike a transaction, this works however full etcd is."""
        await self._endpoints.call(
            _DELETE, etcd_pb2.EtcdDeleteRequest(key=key, range_end=range_end), timeout_s
        )

    async def compact(self, revision: int, *, physical: bool = False, timeout_s: float | None = None) -> None:
        """Forget what keys were before this revision; no harm when that was done already.

        `physical`: return only when the member has freed the pages.
        Raises InvalidError for a revision that is yet to come.
        """
        request = etcd_pb2.EtcdCompactRequest(revision=revision, physical=physical)
        try:
            await self._endpoints.call(_COMPACT, request, timeout_s)
        except StaleError:
            return
        except NotPermittedError as error:
            raise NotPermittedError(
                "etcd lets only its role root compact: give metadata.user that role, or start etcd with "
                "--auto-compaction-retention"
            ) from error

    def watch(self, key: bytes, range_end: bytes = b"", *, start_revision: int) -> EtcdWatch:
        """The changes of a key, or of those in [key, range_end), from this revision (1 or more) on.

        `with client.watch(...) as watch: async for events in watch: ...`
        """
        if start_revision < 1:
            raise InvalidError(f"etcd: cannot watch from revision {start_revision}; the first is 1")
        return EtcdWatch(self._endpoints, key, range_end, start_revision)

    # Leases

    async def grant_lease(self, ttl_s: int, *, timeout_s: float | None = None) -> EtcdLease:
        """A new lease; etcd may make it longer (its minimum is 1.5 election timeouts, rounded up)."""
        request = etcd_pb2.EtcdLeaseGrantRequest(ttl_s=ttl_s)
        reply = await self._endpoints.call(_LEASE_GRANT, request, timeout_s)
        return EtcdLease(reply.id, reply.ttl_s)

    async def renew_lease(self, lease: int, *, timeout_s: float | None = None) -> int:
        """Renew a lease. Returns the seconds that it has now; 0: the lease is gone, with its keys.

        Etcd counts from some time after this call began.
        """
        request = etcd_pb2.EtcdLeaseKeepAliveRequest(id=lease)
        reply = await self._endpoints.call(_LEASE_RENEW, request, timeout_s)
        return max(0, reply.ttl_s)

    async def revoke_lease(self, lease: int, *, timeout_s: float | None = None) -> None:
        """End a lease and its keys now; no harm when it has ended."""
        try:
            await self._endpoints.call(_LEASE_REVOKE, etcd_pb2.EtcdLeaseRevokeRequest(id=lease), timeout_s)
        except NotFoundError:
            return

    # Space

    async def quota_bytes(self, endpoint: str) -> int:
        """The quota of the member at one of the endpoints; 0 when it does not tell. Raises nothing."""
        return await queries.quota_bytes(endpoint, self._options.tls, timeout_s=self._options.timeout_s)

    async def defragment(self, endpoint: str, *, timeout_s: float) -> None:
        """Make the member at one of the endpoints shorten its file. It answers nobody meanwhile."""
        await self._endpoints.call_at(endpoint, _DEFRAGMENT, etcd_pb2.EtcdDefragmentRequest(), timeout_s)

    async def disarm_no_space(self) -> None:
        """End the NOSPACE alarms of all members. Other alarms stay."""
        for each in (await self._endpoints.call(_ALARM, etcd_pb2.EtcdAlarmRequest(), None)).alarms:
            if each.alarm == _NO_SPACE:
                request = etcd_pb2.EtcdAlarmRequest(action=_DISARM, member_id=each.member_id, alarm=_NO_SPACE)
                await self._endpoints.call(_ALARM, request, None)

    # Members

    async def status(self, *, timeout_s: float | None = None) -> tuple[EtcdStatus, ...]:
        """How each endpoint's member is, in the endpoints' order. Raises nothing; see `problem`."""
        return tuple((await self._ask_each(partial(self.status_at, timeout_s=timeout_s))).values())

    async def status_at(self, address: str, *, timeout_s: float | None = None) -> EtcdStatus:
        """As `status`, for one of the endpoints."""
        limit_s = self._options.timeout_s if timeout_s is None else timeout_s
        try:
            endpoint = self._endpoints.at(address)
            reply = await self._endpoints.status(endpoint, limit_s)
        except (CallFailedError, WormError) as error:
            return EtcdStatus(address, problem=str(error))
        status = etcd_types.status_of(address, reply)
        if status.leader == status.member_id:
            self._endpoints.note_leader(endpoint, status.raft_term)
        return status

    async def syncs(self) -> dict[str, queries.Syncs]:
        """The syncs of each member that tells them, by endpoint. Raises nothing."""
        found = await self._ask_each(
            partial(queries.syncs, tls=self._options.tls, timeout_s=self._options.timeout_s)
        )
        return {address: syncs for address, syncs in found.items() if syncs is not None}

    async def _ask_each(self, ask: Callable[[str], Awaitable[T]]) -> dict[str, T]:
        found: dict[str, T] = {}

        async def note(address: str) -> None:
            found[address] = await ask(address)

        addresses = self._options.endpoints
        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(note, address)
        return {address: found[address] for address in addresses}

    async def move_leader(self, endpoint: str, member: int) -> None:
        """Make the leader, which is at one of the endpoints, hand over to another member."""
        request = etcd_pb2.EtcdMoveLeaderRequest(target_id=member)
        await self._endpoints.call_at(endpoint, _MOVE_LEADER, request, self._options.timeout_s)

    async def members(self, *, timeout_s: float | None = None) -> tuple[EtcdMember, ...]:
        """The members, as the one asked knows them."""
        reply = await self._endpoints.call(_MEMBER_LIST, etcd_pb2.EtcdMemberListRequest(), timeout_s)
        return tuple(map(etcd_types.member_of, reply.members))

    async def add_member(
        self, peer_urls: tuple[str, ...], *, learner: bool = False, timeout_s: float | None = None
    ) -> EtcdMember:
        """Make room for a member that is started afterwards. Raises UncertainError, as `txn`."""
        request = etcd_pb2.EtcdMemberAddRequest(peer_urls=peer_urls, is_learner=learner)
        reply = await self._endpoints.call(_MEMBER_ADD, request, timeout_s)
        return etcd_types.member_of(reply.member)

    async def remove_member(self, member: int, *, timeout_s: float | None = None) -> None:
        """Take a member out for good; no harm when it is not there."""
        try:
            await self._endpoints.call(_MEMBER_REMOVE, etcd_pb2.EtcdMemberRemoveRequest(id=member), timeout_s)
        except NotFoundError:
            return

    async def update_member(
        self, member: int, peer_urls: tuple[str, ...], *, timeout_s: float | None = None
    ) -> None:
        """Tell the others where they reach a member from now on."""
        request = etcd_pb2.EtcdMemberUpdateRequest(id=member, peer_urls=peer_urls)
        await self._endpoints.call(_MEMBER_UPDATE, request, timeout_s)

    async def promote_member(self, member: int, *, timeout_s: float | None = None) -> None:
        """Give a learner its vote.

        Raises NotFoundError; WormError while it has not caught up with the others.
        Raises WormError, too, for a member that has its vote.
        """
        await self._endpoints.call(_MEMBER_PROMOTE, etcd_pb2.EtcdMemberRemoveRequest(id=member), timeout_s)
