"""How an admin operation finds the parts of hosting."""

from dataclasses import dataclass

from wormfs.core.errors import NotSupportedError
from wormfs.hosting.bookkeeper import Bookkeeper
from wormfs.hosting.workers.watch import HostWatch
from wormfs.node.admin.hosting_port import NO_CREDITS, MasterHosting
from wormfs.node.admin.operations import Cluster
from wormfs.settings.hosting import HOSTING_IS_OFF


@dataclass
class HostingParts(MasterHosting):
    """`Cluster.hosting` of a master that has hosting switched on."""

    watch: HostWatch
    bookkeeper: Bookkeeper


def watch_of(cluster: Cluster) -> HostWatch:
    """The master's watch over hosted disks. Raises NotSupportedError."""
    if not isinstance(cluster.hosting, HostingParts):
        raise NotSupportedError(HOSTING_IS_OFF)
    return cluster.hosting.watch


def bookkeeper_of(cluster: Cluster) -> Bookkeeper:
    """The keeper of the storage credits. Raises NotSupportedError."""
    if not isinstance(cluster.hosting, HostingParts):
        raise NotSupportedError(NO_CREDITS)
    return cluster.hosting.bookkeeper
