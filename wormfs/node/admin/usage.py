"""What files take on the disks, what is saved, and the settings that save it: compression and dedup."""

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.features import Feature
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.space_settings import CHOICES, decide_set_settings, setting_source, settings_for
from wormfs.core.shares.mirrored import check_no_target
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.files import check_all_files, resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path, path_filter
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import space_pb2 as pb
from wormfs.workers.usage import TreeUsage, UsageCount, UsageTally, savings_message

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


@operation(m.SPACE_SET_SETTINGS, Permission.ADMINISTER)
async def set_settings(cluster: Cluster, _: Principal, request: pb.SetSettingsRequest) -> pb.PlaceSettings:
    """Change settings at a path. Raises InvalidError, NotFoundError, NotSupportedError."""
    await cluster.master.admit_to_names()
    machine = cluster.machine
    inode = resolve(machine, request.path)
    machine.read(lambda state: check_no_target(state, inode, "settings", is_own_at_top=True))
    changes = {field.name: value for field, value in request.ListFields() if field.name in CHOICES}
    if any(changes.values()):
        cluster.master.formats.require(Feature.SPACE_SAVING)
    machine.change(lambda state: decide_set_settings(state, existing_inode(state, inode), changes))
    reply = machine.read(lambda state: _place(state, inode, request.path))
    await machine.log.wait_durable(machine.sequence)
    return reply


@operation(m.SPACE_LIST_SETTINGS, Permission.VIEW)
async def list_settings(
    cluster: Cluster, principal: Principal, request: pb.ListSettingsRequest
) -> pb.ListSettingsReply:
    """What holds at a path, or all directories with own settings. Raises NotFoundError, RefusedError."""
    check_all_files(principal)
    await cluster.master.admit_to_names()
    if not request.path:
        may_name, places = path_filter(cluster.machine, principal), cluster.machine.read(_all_places)
        return pb.ListSettingsReply(places=[each for each in places if may_name(each.path)])
    check_path(cluster.machine, principal, request.path)
    inode = resolve(cluster.machine, request.path)
    return pb.ListSettingsReply(places=[cluster.machine.read(lambda s: _place(s, inode, request.path))])


def _all_places(state: SqliteState) -> list[pb.PlaceSettings]:
    inodes = {ROOT_INODE, *state.space_settings.of_directories}
    named = [inode for inode in inodes if existing_inode(state, inode).nlink]
    return sorted([_place(state, inode, path_of(state, inode)) for inode in named], key=lambda p: p.path)


def _place(state: SqliteState, inode: int, path: bytes) -> pb.PlaceSettings:
    row = existing_inode(state, inode)
    place = pb.PlaceSettings(path=path, **settings_for(state, row)._asdict())
    if row.is_dir:
        place.path = path_of(state, inode)
        for name in CHOICES:
            setattr(place, f"{name}_from", path_of(state, setting_source(state, row, name)))
    return place
