"""What identities may do, as administrators decide it."""

import trio

from wormfs.core.account_changes import check_known, check_local, decide_set_rights
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.identities import Kind, parse_short
from wormfs.core.auth.rights import Rights
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.events import AccessEnforced
from wormfs.core.features import Feature
from wormfs.core.state import Decision
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.access_messages import requested_role, rights_message, user_record
from wormfs.rpc.v1 import access_pb2 as pb
from wormfs.security.ca import VALID_DAYS


@operation(m.ACCESS_LIST_RIGHTS, Permission.VIEW)
async def list_rights(cluster: Cluster, _: Principal, __: pb.ListRightsRequest) -> pb.ListRightsReply:
    """The rights that were changed."""
    table = cluster.machine.cluster.access
    shown = [_shown(cluster, rights) for rights in table.rights.values()]
    return pb.ListRightsReply(rights=shown, enforced=table.enforced)


def _shown(cluster: Cluster, rights: Rights) -> pb.Rights:
    """The rights, as revoked only if the identity has not joined again."""
    newest = cluster.machine.read(lambda state: state.enrollment.certificate(rights.identity))
    if newest is not None and newest.made_ns // 10**9 > rights.revoked_s:
        rights = rights._replace(revoked_s=0)
    return rights_message(rights)


@operation(m.ACCESS_SET_RIGHTS, Permission.ADMINISTER)
async def set_rights(cluster: Cluster, _: Principal, request: pb.SetRightsRequest) -> pb.Rights:
    """Change the rights of an identity."""
    rights = _rights_of(cluster, request.identity)
    cluster.machine.read(lambda state: check_local(state, rights.identity))
    if request.HasField("role"):
        rights = rights._replace(role=requested_role(request.role))
    if request.HasField("all_files"):
        rights = rights._replace(all_files=request.all_files)
    if request.HasField("user") or request.all_users:
        rights = rights._replace(user=None if request.all_users else user_record(request.user))
    if request.creates_buckets:
        cluster.master.formats.require(Feature.S3_RIGHTS)
        if not rights.identity.startswith(f"{Kind.USER}/"):
            raise InvalidError(f"{rights.identity} is a machine: only users get the right to create buckets")
    if request.HasField("creates_buckets"):
        rights = rights._replace(creates_buckets=request.creates_buckets)
    return await _set(cluster, rights)


@operation(m.ACCESS_REVOKE, Permission.ADMINISTER)
async def revoke(cluster: Cluster, _: Principal, request: pb.RevokeRequest) -> pb.Rights:
    """Take the access from an identity, and end all that it holds."""
    rights = _rights_of(cluster, request.identity)
    if rights.identity.startswith(f"{Kind.USER}/"):
        raise InvalidError(f"{rights.identity} is no machine: `wormfs user remove` shuts a user out")
    if not _is_known(cluster, rights.identity):  # a mistyped name must not look like a success
        raise NotFoundError(f"no machine is {rights.identity}: `wormfs security status` shows all")
    changed = await _set(cluster, rights._replace(revoked_s=_last_made_s(cluster, rights)))
    end_sessions(cluster, rights.identity)
    return changed


async def revoke_before(cluster: Cluster, identity: str, certified_s: int) -> None:
    """Refuse the certificates of an identity that are older than this date: another machine has it now."""
    rights = _rights_of(cluster, identity)
    if certified_s - 1 > rights.revoked_s:
        await _set(cluster, rights._replace(revoked_s=certified_s - 1))


def end_sessions(cluster: Cluster, identity: str) -> None:
    """End the sessions of an identity that has no access any more: it cannot begin others."""
    for session in cluster.machine.sessions.all():
        if session.identity == identity or session.identity.startswith(f"{identity}/"):  # its API keys
            cluster.master.sessions.end(session.session_id)


@operation(m.ACCESS_ENFORCE, Permission.ADMINISTER)
async def enforce(cluster: Cluster, _: Principal, request: pb.EnforceRequest) -> pb.EnforceReply:
    """Close the cluster when no machine needs the open one; until then, let all of them get identities."""
    table = cluster.machine.cluster.access
    if table.enforced:
        return pb.EnforceReply(closed=True)
    unready = _nodes_left(cluster, may_begin=True)
    if unready and not request.anyway:  # an older program could not read the metadata after the next step
        return pb.EnforceReply(left=unready)
    if holder := _ca_elsewhere(cluster):
        return pb.EnforceReply(left=[await _make_way(cluster, holder)])
    await trio.to_thread.run_sync(cluster.form_ca)
    await _begin_closing(cluster)
    left = machines_left(cluster)
    if left and not request.anyway:
        return pb.EnforceReply(left=left)
    await _change_access(cluster, AccessEnforced(enforced=True))
    cluster.nodes.touch()
    return pb.EnforceReply(closed=True, left=left)


def machines_left(cluster: Cluster) -> list[str]:
    """Machines that would be shut out if the cluster were closed now, each with the reason."""
    nodes, left = cluster.nodes, _nodes_left(cluster)
    known = nodes.trusted()
    for host in sorted({host for each in known if each.online for host in nodes.plain.get(each.number, ())}):
        left.append(f"{host}: {cluster.master.sessions.label_at(host) or 'it'} connects without encryption")
    return left


def _nodes_left(cluster: Cluster, *, may_begin: bool = False) -> list[str]:
    """Nodes that would be shut out. `may_begin`: without those that only wait for an identity."""
    left = []
    for node in cluster.nodes.trusted():
        identity = cluster.nodes.identities.get(node.number)
        if not node.online:
            left.append(f"{node.name}: it is offline")
        elif identity is None:
            left.append(f"{node.name}: it runs an older program")
        elif not identity and not may_begin:
            left.append(f"{node.name}: it has no identity yet")
    return left


def _last_made_s(cluster: Cluster, rights: Rights) -> int:
    """A time up to which all certificates of an identity were made.

    Any of them may be from later than now: from a master whose clock was ahead, or from the second of the
    last revocation.
    """
    known = cluster.machine.read(lambda state: state.enrollment.certificate(rights.identity))
    made_ns = max(known.made_ns, known.until_ns - VALID_DAYS * 86400 * 10**9) if known is not None else 0
    return max(cluster.machine.now_ns() // 10**9, made_ns // 10**9, rights.revoked_s)


async def _begin_closing(cluster: Cluster) -> None:
    table = cluster.machine.cluster.access
    if not table.closing and not table.enforced:
        await _change_access(cluster, AccessEnforced(enforced=False, closing=True))
        cluster.nodes.touch()  # the cluster map tells the mounts


def _ca_elsewhere(cluster: Cluster) -> str:
    """The name of a node with an identity, if the master has none: an earlier master formed the CA.

    A second CA would shut out all that have joined the first one.
    """
    if cluster.access.identity:
        return ""
    nodes = cluster.nodes
    online = (each for each in nodes.trusted() if each.online)
    return next((each.name for each in online if nodes.identities.get(each.number)), "")


async def _make_way(cluster: Cluster, holder: str) -> str:
    """Let node `holder`, which has the CA, become master. Returns what the closing waits for."""
    if cluster.resign is None:
        return (
            f"{holder}: it has an identity of a CA that the master does not know: stop the node, "
            "move its security folder away, and start the node again"
        )
    await _begin_closing(cluster)  # now nodes with an identity win elections
    cluster.resign(f"{holder} has the cluster's CA, and must finish the closing")
    return f"{holder}: it has the cluster's CA, and becomes master"


def _is_known(cluster: Cluster, identity: str) -> bool:
    """Whether a machine may have this identity."""
    if identity in cluster.machine.cluster.access.rights:
        return True
    if cluster.machine.read(lambda state: state.enrollment.certificate(identity)) is not None:
        return True
    logged = cluster.machine.read(lambda state: state.cluster.node_identities())
    if identity in (*cluster.nodes.identities.values(), *(each.identity for each in logged)):
        return True
    return any(session.identity == identity for session in cluster.machine.sessions.all())


def _rights_of(cluster: Cluster, identity: str) -> Rights:
    """The rights that an identity has now. Raises InvalidError, NotFoundError for names nobody can have."""
    short = parse_short(identity)
    cluster.machine.read(lambda state: check_known(state, short))
    return cluster.machine.cluster.access.rights.get(short) or Rights(short)


async def _set(cluster: Cluster, rights: Rights) -> pb.Rights:
    cluster.machine.change(lambda state: decide_set_rights(state, rights))
    await _settled(cluster)
    return _shown(cluster, rights)


async def _change_access(cluster: Cluster, event: AccessEnforced) -> None:
    cluster.machine.change(lambda _: Decision((event,)))
    await _settled(cluster)


async def _settled(cluster: Cluster) -> None:
    """After a change of the access table: it counts here now, and on the other nodes within two seconds."""
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    cluster.access.take(cluster.machine.cluster.access)
