"""Requests that a node sends on to the master, because only the master can answer them.

The master checks the permissions of whoever asked the node, and its log and audit trail name this principal.
"""

from google.protobuf.message import DecodeError, Message

from wormfs.core.auth.access import Principal, authorize, resolve
from wormfs.core.errors import InvalidError
from wormfs.rpc import methods as m
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.access_messages import asker_message, asker_record
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import access_pb2 as pb


def forwarded(method: Method[Request, Reply], request: Request, principal: Principal) -> pb.ForwardRequest:
    """What a node sends to the master for a principal."""
    asker = asker_message(principal)
    return pb.ForwardRequest(method=method.name, request=request.SerializeToString(), asker=asker)


def register_forwarding(registry: Registry, access: AccessCopy) -> None:
    """Serve forwarded requests for all unary methods of `registry` that answer any caller."""

    async def serve(
        context: RequestContext, request: pb.ForwardRequest, _: DataBuffer | None
    ) -> pb.ForwardReply:
        entry = registry.named(request.method)
        if entry is None or entry.streaming:
            raise InvalidError(f"the master serves no forwarded {request.method}: upgrade it")
        principal = resolve(asker_record(request.asker), access.table)
        authorize(principal, entry.permission)
        try:
            message = entry.method.request.FromString(request.request)
        except DecodeError as error:
            raise InvalidError(f"{request.method}: the request cannot be parsed") from error
        reply: Message = await entry.handler(
            RequestContext(None, context.transport, principal), message, None
        )
        return pb.ForwardReply(reply=reply.SerializeToString())

    registry.add(m.ACCESS_FORWARD, serve)
