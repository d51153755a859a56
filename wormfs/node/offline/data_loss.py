"""What a stopped node can tell about the files, before it recovers its cluster. Changes nothing."""

from collections.abc import Collection
from contextlib import aclosing, closing, suppress
from dataclasses import dataclass

import trio

from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.model.records import NodeRecord
from wormfs.metadata.keeper import StateKeeper
from wormfs.rpc.cluster_map import usable_addresses
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1.cluster_pb2 import NodeInfo
from wormfs.rpc.v1.loss_pb2 import LostFile
from wormfs.workers.lost_files import LostFiles

CONNECT_S = 3.0
EXAMPLES = 10


@dataclass(frozen=True, slots=True)
class DataLoss:
    """The files that need disks of other nodes than those that answer now."""

    nodes: tuple[str, ...] = ()  # that have the missing disks
    disk_count: int = 0
    file_count: int = 0  # now or in snapshots
    examples: tuple[LostFile, ...] = ()


NO_LOSS = DataLoss()


async def find_data_loss(keeper: StateKeeper, own_name: str, own_uuids: Collection[str]) -> DataLoss:
    """`own_uuids`: of the stopped node's disks. Raises ScratchError, UnavailableError."""
    nodes, disks = keeper.read(lambda state: (state.cluster.nodes(), state.cluster.disks()))
    silent = {node.number for node in nodes if node.name == own_name}

    async def probe(node: NodeRecord) -> None:
        addresses = usable_addresses(NodeInfo(addresses=node.addresses, machine_id=node.machine_id))
        with suppress(WormError):  # a node that refuses is there
            try:
                async with open_connection(addresses, timeout_s=CONNECT_S):
                    pass
            except UnavailableError:
                silent.add(node.number)

    async with trio.open_nursery() as nursery:
        for node in nodes:
            if node.name != own_name and not owner_of(node.name):  # hosts are reached through servers
                nursery.start_soon(probe, node)
    missing = [disk for disk in disks if disk.node in silent and disk.uuid not in own_uuids]
    examples: list[LostFile] = []
    with closing(LostFiles(keeper, [disk.number for disk in disks if disk not in missing])) as search:
        file_count = await search.count()
        async with aclosing(search.files()) as found:
            async for files in found:
                examples += files[:1]
                if len(examples) == EXAMPLES:
                    break
    names = tuple(node.name for node in nodes if any(disk.node == node.number for disk in missing))
    return DataLoss(names, len(missing), file_count, tuple(examples))
