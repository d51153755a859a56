"""What `status` says about disk classes."""

from collections import Counter
from collections.abc import Iterator, Sequence

from wormfs.core.placement.classes import spilled, spills
from wormfs.core.placement.free_space import space_of
from wormfs.core.placement.new_stripes import writable
from wormfs.core.types import Policy
from wormfs.core.wording import human_bytes
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb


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
