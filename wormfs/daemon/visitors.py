"""Calls to the cluster: those of the admin or S3 process itself, and those with a visitor's rights."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import trio

from wormfs.core.auth.access import Permission, sees_all_paths
from wormfs.core.auth.rights import Rights
from wormfs.core.errors import NotPermittedError, UnavailableError, WormError
from wormfs.rpc import methods as m
from wormfs.rpc.access_messages import rights_record
from wormfs.rpc.cluster_map import addresses_of_master
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import cluster_pb2, people_pb2
from wormfs.settings.client import ClientOptions

CALL_S = 30.0
LONG_CALL_S = 7 * 86400.0
"""For checks of all data. They end sooner when their visitor leaves."""
_CONNECT_S = 5.0
_REPLIES_MAX = 20_000
"""Replies of a streaming method that may wait for a slow visitor."""


class OwnNode:
    """The node beside this process. Calls have all rights: admit a visitor before you show their results."""

    def __init__(self, addresses: Sequence[str], nursery: trio.Nursery) -> None:
        self.addresses = addresses
        self._peer = Peer(addresses, nursery, ClientOptions())

    async def call(
        self, method: Method[Request, Reply], request: Request, timeout_s: float = CALL_S
    ) -> Reply:
        """One request, one reply. Raises WormError."""
        return (await self._peer.call(method, request, timeout_s=timeout_s)).message


@dataclass(frozen=True, slots=True)
class Person:
    """A visitor whom the node has admitted."""

    rights: Rights
    permissions: Permission
    issued_s: float = field(compare=False)
    """When the master made the login or API key: seconds since 1970 UTC."""

    @property
    def name(self) -> str:
        """`anna`; with an API key `anna/backup`."""
        return self.rights.identity.partition("/")[2]

    @property
    def account(self) -> str:
        """`anna`, also with an API key."""
        return self.name.partition("/")[0]

    @property
    def sees_all_paths(self) -> bool:
        """Whether the person may get what the node told this process, with all its paths."""
        return sees_all_paths(self.permissions, self.rights.user, all_files=self.rights.all_files)


def person_record(message: people_pb2.Person) -> Person:
    """A person from the message."""
    return Person(rights_record(message.rights), Permission(message.permissions), message.issued_s)


@dataclass(frozen=True, slots=True, repr=False)
class Visitor:
    """The sender of a request. The node checks `proof` at each call, so a revocation counts at once.

    Calls raise UnknownCallerError for a bad proof, NotPermittedError, and the errors of their method.
    """

    node: OwnNode
    proof: people_pb2.Visitor

    async def admit(
        self, permissions: Permission = Permission.CONNECT, what: str = "", *, audited: bool = False
    ) -> Person:
        """Have the node check permissions. `what`: for the audit trail, after a refusal or if `audited`."""
        request = people_pb2.AdmitRequest(
            visitor=self.proof, permissions=permissions.value, what=what, audited=audited
        )
        return person_record(await self.node.call(m.PEOPLE_ADMIT, request))

    async def check_still(self, person: Person) -> None:
        """For long work: check that the proof is still good, and that the rights are as before."""
        if await self.admit() != person:
            raise NotPermittedError(f"the rights of {person.name} have changed: try again")

    async def call(self, method: Method[Request, Reply], request: Request) -> Reply:
        """Call the own node, which forwards admin operations to the master, and waits ten seconds for it."""
        found = await self.node.call(m.PEOPLE_CALL_FOR, _call_for(self.proof, method, request))
        return method.reply.FromString(found.reply)

    @asynccontextmanager
    async def at_master(self) -> AsyncIterator[MasterCalls]:
        """A connection to the master, for calls that take long or have many replies."""
        known = await self.node.call(m.CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest())
        addresses = addresses_of_master(known)
        if not addresses:
            raise UnavailableError("the cluster has no master now: `wormfs status` says why")
        async with open_connection(addresses, timeout_s=_CONNECT_S) as connection:
            yield MasterCalls(connection, self.proof)


def _call_for(
    proof: people_pb2.Visitor, method: Method[Request, Any], request: Request
) -> people_pb2.CallForRequest:
    return people_pb2.CallForRequest(visitor=proof, method=method.name, request=request.SerializeToString())


class MasterCalls:
    """See Visitor.at_master."""

    def __init__(self, connection: StreamConnection, proof: people_pb2.Visitor) -> None:
        self._connection = connection
        self._proof = proof

    async def call(
        self,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float,
        into: Sequence[memoryview] = (),
    ) -> tuple[Reply, int]:
        """The reply, and how many bytes of raw data came `into` the buffers."""
        asked = _call_for(self._proof, method, request)
        found = await self._connection.call(m.PEOPLE_CALL_FOR, asked, timeout_s=timeout_s, into=into)
        return method.reply.FromString(found.message.reply), found.data_bytes

    async def stream(
        self,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float,
        take: Callable[[Reply], Awaitable[None]],
    ) -> None:
        """Hand each reply to `take`. Raises UnavailableError if `take` falls too far behind."""
        sender, replies = trio.open_memory_channel[bytes](_REPLIES_MAX)
        failures: list[Exception] = []

        def pushed(message: Any) -> None:
            try:
                if not failures:
                    sender.send_nowait(message.reply)
            except trio.WouldBlock:
                failures.append(UnavailableError("the results came faster than you read them: try again"))
                self._connection.close()

        async def ask() -> None:
            with sender:
                try:
                    await self.call(method, request, timeout_s)
                except WormError as error:
                    failures.append(error)

        self._connection.on_push = pushed
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            try:
                async for reply in replies:
                    await take(method.reply.FromString(reply))
            except Exception as error:  # the nursery would wrap it
                failures.append(error)
                nursery.cancel_scope.cancel()
        if failures:
            raise failures[0]
