"""Changes of etcd's members, asked of the master. `wormfs members` calls the same functions on a server."""

from dataclasses import replace

from wormfs.core.access import Permission, Principal
from wormfs.core.errors import InvalidError
from wormfs.etcd.member.changes import add_member, remove_member
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.sockets import parse_address
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.settings.node import MetadataConfig


@operation(m.CLUSTER_ADD_LOG_MEMBER, Permission.ADMINISTER)
async def add_log_member(cluster: Cluster, _: Principal, request: pb.LogMemberRequest) -> Empty:
    """Make room for the member of a new server. Raises InvalidError, and as add_member."""
    own, address = _metadata(cluster), str(parse_address(request.address))
    await add_member(replace(own, member=address, endpoints=tuple(dict.fromkeys((*own.endpoints, address)))))
    return Empty()


@operation(m.CLUSTER_REMOVE_LOG_MEMBER, Permission.ADMINISTER)
async def remove_log_member(cluster: Cluster, _: Principal, request: pb.LogMemberRequest) -> Empty:
    """Take a member out for good. Raises InvalidError, and as remove_member."""
    await remove_member(_metadata(cluster), request.address)
    return Empty()


def _metadata(cluster: Cluster) -> MetadataConfig:
    if cluster.log_members is None:
        raise InvalidError("this cluster keeps its metadata on one server, so it has no etcd members")
    return cluster.log_members.metadata
