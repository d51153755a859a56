"""What files take on the disks, and what is saved."""

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import existing_inode
from wormfs.node.admin.files import check_all_files, resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import space_pb2 as pb
from wormfs.workers.savings import savings_message
from wormfs.workers.usage import TreeUsage, UsageCount, UsageTally

LISTED_DEFAULT = 20
LISTED_MAX = 10_000


@operation(m.SPACE_GET_USAGE, Permission.READ | Permission.OPERATE)
async def get_usage(cluster: Cluster, principal: Principal, request: pb.GetUsageRequest) -> pb.UsageReply:
    """Count a file or a tree. Raises NotFoundError, RefusedError, ReadOnlyError."""
    check_all_files(principal)
    async with cluster.savings.usage_turn:
        await cluster.master.admit_to_names()
        check_path(cluster.machine, principal, request.path, lists=True)
        inode = resolve(cluster.machine, request.path)
        row = cluster.machine.read(lambda state: existing_inode(state, inode))
        count, found = UsageCount(cluster.machine), TreeUsage([], UsageTally())
        if row.is_dir:
            found = await count.of_directory(inode, min(request.limit or LISTED_DEFAULT, LISTED_MAX))
        elif row.is_file:
            await count.add_files(found.rest, [row._replace(nlink=1)])
        shared = await count.of_shared_stripes() if inode == ROOT_INODE else UsageTally()
    path = b"".join([b"/" + name for name in request.path.split(b"/") if name not in (b"", b".")])
    total = UsageTally()
    for tally in (found.rest, *[tally for _, tally in found.directories]):
        total.add(tally)
    return pb.UsageReply(
        total=_usage(path or b"/", total),
        directories=[_usage(path + b"/" + name, tally) for name, tally in found.directories],
        rest=_usage(b"", found.rest),
        snapshots_bytes=round(shared.snapshots_bytes),
    )


def _usage(path: bytes, tally: UsageTally) -> pb.Usage:
    return pb.Usage(
        path=path,
        file_count=round(tally.file_count),
        data_bytes=round(tally.data_bytes),
        disk_bytes=round(tally.disk_bytes),
        metadata_bytes=round(tally.metadata_bytes),
        saved=savings_message(tally),
    )
