"""Policies of directories: how many chunks their files' stripes get, and how many of them may be lost.

`status` reports the stripes that an earlier policy has left with less parity, and classes that are full.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError, NotDirectoryError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.jobs import JobKind
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.placement.classes import check_class, spilled, spills
from wormfs.core.placement.free_space import space_of
from wormfs.core.placement.new_stripes import writable
from wormfs.core.placement.policies import check_disks
from wormfs.core.placement.survival import is_as_safe, new_stripes, survival
from wormfs.core.shares.mirrored import check_no_target
from wormfs.core.types import Codec, Policy
from wormfs.core.values.labels import LABEL_FORM, is_label
from wormfs.core.wording import counted, human_bytes
from wormfs.metadata.state.convert import policy_message, policy_record
from wormfs.metadata.state.policy_places import PolicyPlace, outdated_now, policy_at, policy_places
from wormfs.node.admin.files import check_all_files, resolve
from wormfs.node.admin.hardware import unlogged_parts
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path, path_filter
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import types_pb2
from wormfs.settings.node import policy_problem

_CODEC_FLAGS = {Codec.ZFEC: " --codec zfec", Codec.ISAL_CAUCHY: " --codec isal"}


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
    cluster.machine.read(lambda state: check_no_target(state, inode, "policy", is_own_at_top=True))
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
    disks, found = cluster.nodes.views(), cluster.nodes.hardware.survey().topology
    reply = pb.ListPoliciesReply()
    for place in places:
        added = reply.policies.add(path=place.path, policy=policy_message(place.policy))
        parts = new_stripes(disks, place.policy)
        if parts:
            left = survival([*parts, *unlogged_parts(cluster.nodes.topology, found, survival(parts))])
            added.disks, added.servers, added.zones = left.disks, min(left.servers, len(disks)), left.zones
        added.spills = spills(disks, place.policy)
    return reply


async def _place_at(cluster: Cluster, principal: Principal, path: bytes) -> PolicyPlace:
    await cluster.master.admit_to_names()
    check_path(cluster.machine, principal, path)
    inode = resolve(cluster.machine, path)
    place = cluster.machine.read(lambda state: policy_at(state, inode))
    return place if place.path else place._replace(path=path)


def old_parity(cluster: Cluster) -> Iterator[Problem]:
    """A note for each such policy. There is none while a conversion of the root is at work."""
    machine = cluster.machine
    policies, root = machine.cluster.policies, machine.cluster.policy
    weaker = {
        number: danger.stripes
        for number, danger in cluster.health.by_policy.items()
        if danger.stripes and policies[number].m < max(root.m, root.cooled().m)
    }
    if not weaker or any(
        job.kind == JobKind.CONVERT and job.runs and not job.inode for job in machine.jobs()
    ):
        return
    for number, heir in machine.read(outdated_now).items():
        if number in weaker:
            old, new = policies[number], policies[heir]
            text = (
                f"the earlier policy {old}, with less parity than {new}, still holds for "
                f"{counted(weaker[number], 'stripe')} of files, snapshots or the trash"
            )
            remedy = f"`{conversion_command(root)}`"
            if not is_as_safe(new, old):
                remedy += (
                    f"; sealed files and locked snapshots need a policy such as {old.k}+{new.m} for that"
                )
            yield Problem(Grade.NOTE, text, remedy)


def conversion_command(root: Policy) -> str:
    """The command that converts everything, and leaves the root's policy as it is."""
    cold = f" --cold {root.cooled()}" if root.cold else ""
    after = f" --after {root.cold.after_s}s" if root.cold and root.cold.after_s else ""
    return f"wormfs policy set / {root}{cold}{after}{_CODEC_FLAGS.get(root.codec, '')} --convert"


def add_classes(cluster: Cluster, reply: pb.StatusReply, used: Sequence[Policy]) -> Iterator[Problem]:
    """Add the figures of the classes that these policies name, and yield their problems."""
    policies = [each for each in (*used, *(each.cooled() for each in used if each.cold)) if each.disk_class]
    if not policies:
        return
    views, counts = cluster.nodes.views(hosted=True), cluster.machine.content.stripe_counts()
    elsewhere = spilled(counts, views, cluster.machine.cluster.policies).length_bytes if counts else Counter()
    for name in sorted({policy.disk_class for policy in policies}):
        online = (each for each in reply.map.disks if each.state == pb.DISK_STATE_ONLINE)
        total_bytes, free_bytes = space_of(each for each in online if each.disk_class == name)
        spilling = [each for each in policies if each.disk_class == name and spills(views, each)]
        reply.classes.add(
            name=name,
            total_bytes=total_bytes,
            free_bytes=free_bytes,
            spilled_bytes=elsewhere[name],
            spills=bool(spilling),
        )
        if spilling:
            own = [disk for disk in views if disk.disk_class == name and disk.online]
            is_full = len(writable(own, spilling[0])) < len(own)
            why = "is full" if is_full else "has too few disks that take chunks"
            text = f"the class {name} {why}: new data of policy {spilling[0]} also goes to other disks"
            if all(each.is_cold for each in spilling):
                text = f"the class {name} {why}: cold files stay where they are"
            remedy = f"add disks of this class, or {'delete files' if is_full else 'bring them back'}"
            is_away = any(disk.disk_class == name and not disk.online for disk in views)
            is_planned = is_away and not is_full and cluster.repair.is_held
            yield Problem(Grade.DEGRADED, text, remedy, "" if is_planned else "ClassFull", name)
        elif elsewhere[name]:
            text = f"{human_bytes(elsewhere[name])} of chunks for the class {name} are on other disks"
            yield Problem(Grade.NOTE, f"{text}: they return while it is less than 90 percent full")
