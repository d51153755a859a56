"""Changes of etcd's members, asked of the master. `wormfs members` calls the same functions on a server."""

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError
from wormfs.core.values.addresses import ETCD_PORT
from wormfs.etcd.member.changes import add_learner, remove_member
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.settings.kinds import address
from wormfs.settings.node import MetadataConfig


@operation(m.CLUSTER_ADD_LOG_MEMBER, Permission.ADMINISTER)
async def add_log_member(cluster: Cluster, _: Principal, request: pb.LogMemberRequest) -> Empty:
    """Make room for the member of a new server. Raises InvalidError, and as add_member."""
    await add_learner(_metadata(cluster), _address(request))
    return Empty()


@operation(m.CLUSTER_REMOVE_LOG_MEMBER, Permission.ADMINISTER)
async def remove_log_member(cluster: Cluster, _: Principal, request: pb.LogMemberRequest) -> Empty:
    """Take a member out for good. Raises InvalidError, and as remove_member."""
    await remove_member(_metadata(cluster), request.address)  # it may be a name or an id
    return Empty()


def _address(request: pb.LogMemberRequest) -> str:
    kind = address(ETCD_PORT)
    try:
        return str(kind.parse(request.address))
    except ValueError as error:
        raise InvalidError(f"address: {kind.complaint(request.address, error)}") from None


def _metadata(cluster: Cluster) -> MetadataConfig:
    if cluster.log_members is None:
        raise InvalidError("this cluster keeps its metadata on one server, so it has no etcd members")
    return cluster.log_members.metadata
