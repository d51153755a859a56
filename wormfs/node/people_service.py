"""The People service: the admin process (wormfs/web) asks it for each HTTP request.

The admin process decides nothing about rights. The node checks the visitor's proof and permissions, runs the
handler that gRPC callers get, and notes refusals in its audit trail.
"""

from collections.abc import Iterator
from contextlib import aclosing, contextmanager

from wormfs.audit.records import RecordKind
from wormfs.core.auth.access import Link, Permission, Principal, authorize
from wormfs.core.auth.oidc import is_access_token
from wormfs.core.errors import NotPermittedError, RefusedError, UnavailableError, UnknownCallerError
from wormfs.node.people import People
from wormfs.rpc import methods as m
from wormfs.rpc.access_messages import person_message
from wormfs.rpc.registry import Answer, DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import people_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty


class PeopleService:
    """The handlers that check a login or an API key for the web process."""

    def __init__(self, people: People, registry: Registry) -> None:
        self._people = people
        self._registry = registry

    def register(self) -> None:
        """Add the handlers."""
        self._registry.add(m.PEOPLE_ADMIT, self._admit)
        self._registry.add(m.PEOPLE_CALL_FOR, self._call_for)
        self._registry.add(m.PEOPLE_LOG_OUT, self._log_out)

    async def _admit(self, _: RequestContext, request: pb.AdmitRequest, __: DataBuffer | None) -> pb.Person:
        person = await self._identified(request.visitor)
        with self._noting_refusal(person, request.what):
            authorize(person, Permission(request.permissions))
        if request.audited:
            self._registry.trail.add(RecordKind.ADMIN, person, request.what)
        return person_message(person)

    async def _call_for(
        self, context: RequestContext, request: pb.CallForRequest, _: DataBuffer | None
    ) -> Answer[pb.CallForReply]:
        person = await self._identified(request.visitor)
        entry = self._registry.named(request.method)
        if entry is None or context.connection is None:
            raise UnavailableError("this node has no contact with a master now; try again")
        inner = RequestContext(None, context.transport, person)
        message = entry.method.request.FromString(request.request)
        with self._noting_refusal(person, entry.method.short_name):
            authorize(person, entry.permission)
            if entry.method.server_streaming:
                async with aclosing(entry.handler(inner, message)) as replies:
                    async for reply in replies:
                        context.connection.push(pb.CallForReply(reply=reply.SerializeToString()))
                return Answer(pb.CallForReply())
            reply = await entry.handler(inner, message, None)
        answer = reply if isinstance(reply, Answer) else Answer(reply)
        return Answer(pb.CallForReply(reply=answer.message.SerializeToString()), answer.data, answer.release)

    async def _log_out(self, _: RequestContext, request: pb.Visitor, __: DataBuffer | None) -> Empty:
        await self._people.log_out(request.login_secret)
        return Empty()

    async def _identified(self, visitor: pb.Visitor) -> Principal:
        """Raises UnknownCallerError, UnavailableError."""
        try:
            if is_access_token(visitor.api_key):
                return await self._people.with_token(visitor.api_key, visitor.address)
            if visitor.api_key:
                return self._people.with_key(visitor.api_key, visitor.address)
            if visitor.link_maker:
                return self._people.named(visitor.link_maker, visitor.link_issued_s, visitor.address)
            return await self._people.logged_in(visitor.login_secret, visitor.address)
        except RefusedError as error:
            self._registry.trail.refused(Principal(visitor.address, link=Link.TLS), "use HTTP", error.message)
            raise UnknownCallerError(error.message) from None

    @contextmanager
    def _noting_refusal(self, person: Principal, what: str) -> Iterator[None]:
        try:
            yield
        except RefusedError as error:
            self._registry.trail.refused(person, what, error.message)
            # Not a RefusedError any more: the server would note a second refusal, of the admin process.
            raise NotPermittedError(error.message) from None
