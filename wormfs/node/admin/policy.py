"""Policies of directories: how many chunks their files' stripes get, and how many of them may be lost."""

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError, NotDirectoryError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.placement.classes import check_class, spills
from wormfs.core.placement.policies import check_disks
from wormfs.core.placement.survival import new_stripes
from wormfs.core.types import Policy
from wormfs.core.values.labels import LABEL_FORM, is_label
from wormfs.metadata.state.convert import policy_message, policy_record
from wormfs.metadata.state.policy_places import PolicyPlace, policy_at, policy_places
from wormfs.node.admin.files import check_all_files, resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path, path_filter
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import types_pb2
from wormfs.settings.node import policy_problem


@operation(m.CLUSTER_GET_POLICY, Permission.VIEW)
async def get_policy(
    cluster: Cluster, principal: Principal, request: pb.GetPolicyRequest
) -> types_pb2.Policy:
    """The policy for what is made in a directory, or a file's own. Raises NotFoundError, RefusedError."""
    if not request.path:
        return policy_message(cluster.machine.cluster.policy)
    check_all_files(principal)
    return policy_message((await _place_at(cluster, principal, request.path)).policy)


@operation(m.CLUSTER_SET_POLICY, Permission.ADMINISTER)
async def set_policy(cluster: Cluster, _: Principal, request: pb.SetPolicyRequest) -> types_pb2.Policy:
    """Set a directory's policy, and return the policy that holds there now.

    Raises InvalidError, NotFoundError, NotDirectoryError, NotSupportedError.
    """
    await cluster.master.admit_to_names()
    inode = resolve(cluster.machine, request.path)
    if not cluster.machine.read(lambda state: existing_inode(state, inode)).is_dir:
        shown = request.path.decode(errors="replace")
        raise NotDirectoryError(
            f"{shown} is not a directory: files have the policy of the one they are made in"
        )
    if request.HasField("policy"):
        before = cluster.machine.read(lambda state: policy_at(state, inode)).policy
        policy = _checked(request.policy, before.chunk_size_bytes)
        if policy.disk_class or policy.cold:
            check_enabled(Feature.TOPOLOGY, cluster.nodes.map().features)
        for each in (policy, policy.cooled()):
            check_class(each, cluster.nodes.views())
            check_disks(each, len(cluster.machine.cluster.disks()))
        cluster.machine.cluster.set_policy(policy, inode)
    elif inode == ROOT_INODE:
        raise InvalidError("the root always has a policy: set another one")
    else:
        cluster.machine.cluster.set_policy(None, inode)
    cluster.nodes.touch()
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    return policy_message(cluster.machine.read(lambda state: policy_at(state, inode)).policy)


def _checked(message: types_pb2.Policy, chunk_size_bytes: int) -> Policy:
    """A requested policy. `chunk_size_bytes`: its chunk size if the request has none. Raises InvalidError."""
    wanted = types_pb2.Policy()
    wanted.CopyFrom(message)
    wanted.chunk_size_bytes = message.chunk_size_bytes or chunk_size_bytes
    wanted.is_cold = False
    if not wanted.cold.ListFields():  # as JSON shows an absent one
        wanted.ClearField("cold")
    for part in (wanted, wanted.cold):
        if part.disk_class:
            if not is_label(part.disk_class):
                raise InvalidError(f"policy: the name of a class has {LABEL_FORM}")
            part.disk_class = part.disk_class.lower()
    try:
        policy = policy_record(wanted)
    except ValueError:
        raise InvalidError(f"policy: codec {message.codec} is unknown") from None
    if problem := policy_problem(policy):
        raise InvalidError(f"policy: {problem}")
    if problem := policy_problem(policy.cooled()):
        raise InvalidError(f"cold policy: {problem}")
    return policy


@operation(m.CLUSTER_LIST_POLICIES, Permission.VIEW)
async def list_policies(
    cluster: Cluster, principal: Principal, request: pb.ListPoliciesRequest
) -> pb.ListPoliciesReply:
    """All directories with a policy of their own, or what holds at a path.

    Raises NotFoundError, RefusedError.
    """
    check_all_files(principal)
    if request.path:
        places = [await _place_at(cluster, principal, request.path)]
    else:
        await cluster.master.admit()
        may_name = path_filter(cluster.machine, principal)
        places = [each for each in cluster.machine.read(policy_places) if may_name(each.path)]
    disks = cluster.nodes.views()
    reply = pb.ListPoliciesReply()
    for place in places:
        added = reply.policies.add(path=place.path, policy=policy_message(place.policy))
        parts = new_stripes(disks, place.policy)
        if parts:
            added.disks = parts[0].disks
            added.servers = min(parts[0].servers, len(disks))
            added.zones = parts[0].zones
        added.spills = spills(disks, place.policy)
    return reply


async def _place_at(cluster: Cluster, principal: Principal, path: bytes) -> PolicyPlace:
    await cluster.master.admit_to_names()
    check_path(cluster.machine, principal, path)
    inode = resolve(cluster.machine, path)
    place = cluster.machine.read(lambda state: policy_at(state, inode))
    return place if place.path else place._replace(path=path)
