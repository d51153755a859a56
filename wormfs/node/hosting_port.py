"""The seam between a node and hosting (docs/hosting/hosting.md).

`wormfs/hosting` lies above the node. It implements this class, and `wormfs-node` passes it to `run_node`.
Only the rules that protect data from untrusted nodes lie below the seam, because they always apply.
"""

from collections.abc import Callable

from wormfs.audit.trail import Trail
from wormfs.core.errors import ConfigError
from wormfs.node.admin.hosting_port import MasterHosting
from wormfs.node.admin.operations import Cluster
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.monitoring.service import MonitoringService
from wormfs.rpc.admission import Admission
from wormfs.rpc.registry import Registry
from wormfs.settings.node import NodeConfig
from wormfs.store.chunk_store import ChunkStore


class NodeHosting:
    """What hosting adds to a node. This base class adds nothing."""

    def add_services(
        self,
        config: NodeConfig,
        registry: Registry,
        admission: Admission,
        store: Callable[[], ChunkStore | None],
        monitoring: MonitoringService,
    ) -> None:
        """Add the handlers and metrics that every trusted node has."""

    def lead(self, config: NodeConfig, registry: Registry, cluster: Cluster) -> MasterHosting:
        """Add the handlers of a new mastership."""
        return MasterHosting()

    async def run_hosted(self, config: NodeConfig, disks: NodeDisks, name: str, trail: Trail) -> None:
        """Serve as a hosted node until cancelled. Raises as `run_node`."""
        raise ConfigError(f"{name} is a hosted node: start it with wormfs-node")


NO_HOSTING = NodeHosting()
