"""Serves operations on S3 objects as the user of their session, and answers changes when they are durable."""

from typing import Any

from wormfs.core.auth.access import Permission, Principal, authorize, user_with
from wormfs.core.shares.share_access import grant_for
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.objects import ObjectRequest, needs_admin
from wormfs.metadata.operations.record import Operation
from wormfs.rpc.registry import DataBuffer, RequestContext


def serving_objects(machine: Machine, operation: Operation[Any, Any], handler: Any) -> Any:
    """Serve an operation with `by_keys` by `handler`."""

    async def handle(context: RequestContext, request: ObjectRequest, data: DataBuffer | None) -> Any:
        if needs_admin(request):
            authorize(context.principal, Permission.ADMINISTER)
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
