"""Lists the cluster's features, and enables the new ones after an upgrade."""

import logging

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import NotSupportedError
from wormfs.core.features import Feature, Needs
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb

log = logging.getLogger(__name__)


def waiting_features(cluster: Cluster) -> list[Feature]:
    """The features that do nothing until the upgrade is finalized. The master packs only then, too."""
    waiting = (each for each in Feature if Needs.FINALIZE in each.needs or each is Feature.PACKS)
    return [each for each in waiting if not cluster.machine.cluster.has(each)]


@operation(m.CLUSTER_LIST_FEATURES, Permission.VIEW)
async def list_features(cluster: Cluster, _: Principal, __: pb.ListFeaturesRequest) -> pb.FeaturesReply:
    """All features that the master knows, oldest first."""
    return _listing(cluster)


@operation(m.CLUSTER_FINALIZE_UPGRADE, Permission.ADMINISTER)
async def finalize_upgrade(cluster: Cluster, _: Principal, __: pb.FinalizeUpgradeRequest) -> pb.FeaturesReply:
    """Enable all features. Raises NotSupportedError unless every node is online and knows them."""
    machine = cluster.machine
    await cluster.master.admit()
    if obstacle := _obstacle(cluster):
        raise NotSupportedError(f"the upgrade cannot be finalized: {obstacle}")
    if enabled := _disabled(cluster):
        machine.cluster.enable_features()
        cluster.nodes.touch()
        log.info("the upgrade is finalized: %s", ", ".join(enabled))
    await machine.log.wait_durable(machine.sequence)
    return _listing(cluster)


def _disabled(cluster: Cluster) -> list[Feature]:
    return [each for each in Feature if not cluster.machine.cluster.has(each)]


def _obstacle(cluster: Cluster) -> str:
    """What prevents finalizing, and what to do. An offline node may be in the middle of a downgrade."""
    disabled, nodes = _disabled(cluster), cluster.nodes
    if disabled and (offline := [node.name for node in nodes.trusted() if not node.online]):
        return f"first start {', '.join(offline)}, or forget the disks of a node that is lost for good"
    older = sorted({node.name for each in disabled for node in nodes.without(each)})
    return f"first upgrade WormFS on {', '.join(older)}" if older else ""


def _listing(cluster: Cluster) -> pb.FeaturesReply:
    reply, waiting = pb.FeaturesReply(obstacle=_obstacle(cluster)), waiting_features(cluster)
    for each in Feature:
        is_enabled = cluster.machine.cluster.has(each)
        reply.features.add(
            name=each,
            description=each.description,
            release="{}.{}".format(*each.release),
            state="enabled" if is_enabled else "waiting" if each in waiting else "on demand",
            older_nodes=[node.name for node in cluster.nodes.without(each) if node.online],
            older_clients=cluster.master.formats.hosts_without(each) if Needs.CLIENTS in each.needs else (),
        )
    return reply
