"""Serves operations on S3 objects as the user of their session, and answers changes when they are durable."""

from typing import Any

from wormfs.core.auth.access import Permission, Principal, authorize, user_with
from wormfs.core.auth.bucket_rights import bucket_rights
from wormfs.core.objects.buckets import check_manager
from wormfs.core.shares.share_access import grant_for
from wormfs.master.pack_writers import PackWriters
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.objects import ObjectRequest, needs_admin
from wormfs.metadata.operations.record import Operation
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1.objects_pb2 import ConfigureBucketRequest, PutObjectRequest


def serving_objects(
    machine: Machine, writers: PackWriters, operation: Operation[Any, Any], handler: Any
) -> Any:
    """Serve an operation with `by_keys` by `handler`."""

    async def handle(context: RequestContext, request: ObjectRequest, data: DataBuffer | None) -> Any:
        if isinstance(request, ConfigureBucketRequest):
            rights = bucket_rights(context.principal, machine.cluster.access)
            machine.read(lambda state: check_manager(state, rights, request.bucket))
        if needs_admin(request):
            authorize(context.principal, Permission.ADMINISTER)
        if isinstance(request, PutObjectRequest) and request.HasField("pack"):
            await writers.check(context, request, request.pack)
        _set_user(machine, context.principal, request)
        reply = await handler(context, request, data)
        if operation.decide is not None:
            await machine.log.wait_durable(machine.sequence)
        return reply

    return handle


def _set_user(machine: Machine, principal: Principal, request: ObjectRequest) -> None:
    user, grants, scope = principal.user, principal.grants, request.scope
    if grants is not None and (grant := machine.read(lambda state: grant_for(state, grants, request.bucket))):
        user = user_with(user, grant)
    if user is None:
        scope.uid = 0
    else:
        scope.uid, scope.gid, scope.groups[:] = user.uid, user.gid, user.groups
