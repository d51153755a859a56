"""Snapshots, and the copies that come out of them: clones and restored paths."""

import posixpath
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing
from functools import partial
from operator import attrgetter

from wormfs.core.auth.access import Permission, Principal, authorize
from wormfs.core.errors import (
    BusyError,
    ExistsError,
    InvalidError,
    NotDirectoryError,
    NotFoundError,
    ReadOnlyError,
    RefusedError,
)
from wormfs.core.features import Feature
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.mirrors import COMPANION, MIRRORED
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock
from wormfs.core.model.snapshot_inodes import MADE_UP, MIRROR_SLOT, number_in, parts_of, real_inode
from wormfs.core.model.snapshot_sets import CLUSTER
from wormfs.core.namespace.changes import directory, existing_inode
from wormfs.core.namespace.retained import snapshot_lock
from wormfs.core.namespace.snapshots import (
    HIDDEN,
    TEMPORARY,
    Wanted,
    decide_set_limit,
    decide_set_schedule,
    limit_of,
    snapshot_named,
    snapshot_shown,
    stored_schedule,
    time_name,
)
from wormfs.core.retention.actions import check_confirmed
from wormfs.core.shares.membership import share_numbered, share_with
from wormfs.core.state import Decision
from wormfs.master.snapshots.changed_names import changed_names
from wormfs.master.snapshots.diffing import differences, file_differences
from wormfs.master.snapshots.kept_policies import changed_bucket_rights
from wormfs.master.snapshots.tree_copy import TreeCopy
from wormfs.metadata.state.mirror_view import users_view
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.files import check_all_files, resolve
from wormfs.node.admin.operations import Cluster, operation, stream_operation
from wormfs.node.admin.paths import row_at, sees_share, share_number
from wormfs.rpc import methods as m
from wormfs.rpc.retention_messages import lock_message, lock_record
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.rpc.v1 import types_pb2

_READS_ALL = Permission.READ | Permission.OPERATE
_CHANGES_ALL = Permission.READ | Permission.WRITE | Permission.ADMINISTER
_LISTED_PAGE = 500
"""A page has all snapshots of its last share, and so up to 3,500."""
_SCANNED_PAGE = 20_000


@operation(m.SNAPSHOTS_CREATE_SNAPSHOT, Permission.OPERATE)
async def create(cluster: Cluster, principal: Principal, request: pb.CreateSnapshotRequest) -> pb.Snapshot:
    """Take a snapshot. Raises as SnapshotKeeper.take."""
    lock = lock_record(request.lock)
    if lock != NO_LOCK or request.beyond_limit:
        authorize(principal, Permission.ADMINISTER)
        check_confirmed(lock.mode, confirmed=request.confirmed)
    await cluster.master.admit()
    wanted = Wanted(
        share_number(cluster.machine, principal, request.share), request.note, request.beyond_limit
    )
    name = request.name or _free_name(cluster, "manual", wanted.share)
    return _message(await cluster.snapshots.take(name, lock=lock, wanted=wanted), lock, request.share)


@operation(m.SNAPSHOTS_LIST_SNAPSHOTS, Permission.VIEW)
async def list_all(
    cluster: Cluster, principal: Principal, request: pb.ListSnapshotsRequest
) -> pb.ListSnapshotsReply:
    """The snapshots of the cluster or of shares, and the schedule. Raises NotFoundError, RefusedError."""
    await cluster.master.admit()
    machine = cluster.machine
    shares = [share_number(machine, principal, request.share)]
    if request.all_shares:
        known = [CLUSTER, *sorted(filter(partial(sees_share, principal), machine.keeper.identity.shares.all))]
        shares = [each for each in known if each >= request.first_share]
    reply = machine.read(partial(_listing, shares=shares, prefix=request.prefix))
    if request.with_sizes:
        counts = await cluster.snapshots.space.of([each.number for each in reply.snapshots])
        for each in reply.snapshots:
            if each.number in counts:
                each.frees_bytes, each.counted_ns = counts[each.number]
    return reply


@operation(m.SNAPSHOTS_DELETE_SNAPSHOT, Permission.ADMINISTER)
async def delete(
    cluster: Cluster, principal: Principal, request: pb.DeleteSnapshotRequest
) -> types_pb2.Empty:
    """Delete a snapshot. Raises NotFoundError, RetainedError."""
    await cluster.master.admit()
    share = share_number(cluster.machine, principal, request.share)
    period = cluster.machine.read(lambda state: snapshot_named(state, request.name, share)).period
    if period == COMPANION:
        raise BusyError(f"the snapshot {request.name} is a part of one of the whole cluster: remove that")
    if period == MIRRORED:
        raise BusyError(f"a mirror needs the snapshot {request.name}: `wormfs mirror remove` ends that")
    await cluster.snapshots.delete(request.name, share)
    return types_pb2.Empty()


@operation(m.SNAPSHOTS_SET_SCHEDULE, Permission.ADMINISTER)
async def set_schedule(
    cluster: Cluster, principal: Principal, request: pb.SetScheduleRequest
) -> pb.ListSnapshotsReply:
    """Replace a schedule. Raises InvalidError, NotFoundError, NotSupportedError."""
    decide = partial(decide_set_schedule, schedule=stored_schedule(request.schedule))
    return await _configure(cluster, principal, request.share, decide)


@operation(m.SNAPSHOTS_SET_LIMIT, Permission.ADMINISTER)
async def set_limit(
    cluster: Cluster, principal: Principal, request: pb.SetSnapshotLimitRequest
) -> pb.ListSnapshotsReply:
    """Replace a share's limit. Raises InvalidError, NotFoundError, NotSupportedError."""
    if not request.share:
        raise InvalidError("name a share: the limit of the whole cluster is fixed")
    return await _configure(cluster, principal, request.share, partial(decide_set_limit, limit=request.limit))


async def _configure(
    cluster: Cluster, principal: Principal, name: str, decide: Callable[..., Decision]
) -> pb.ListSnapshotsReply:
    await cluster.master.admit()
    machine, share = cluster.machine, share_number(cluster.machine, principal, name)
    if machine.read(partial(decide, share=share)).events:
        cluster.master.formats.require(Feature.SHARE_SNAPSHOTS if share else Feature.SNAPSHOTS)
        machine.change(partial(decide, share=share))
        await machine.log.wait_durable(machine.sequence)
    return machine.read(partial(_listing, shares=[share]))


@stream_operation(m.SNAPSHOTS_DIFF, _READS_ALL)
async def diff(
    cluster: Cluster, principal: Principal, request: pb.DiffRequest
) -> AsyncIterator[pb.DiffReply]:
    """The paths that differ between two snapshots. Raises NotFoundError, RefusedError, StaleError."""
    _check_root(principal)
    await cluster.master.admit()
    machine, share = cluster.machine, share_number(cluster.machine, principal, request.share)
    async with AsyncExitStack() as stack:
        earlier = _named(cluster, request.old, share) if request.old else None
        old = _row_at(cluster, earlier, request.path, share) if earlier else None
        if request.new:
            later = _named(cluster, request.new, share)
        else:
            later = await stack.enter_async_context(cluster.snapshots.temporary(_own(cluster, share)))
        new = _row_at(cluster, later, request.path, share)
        if old is None and new is None:
            raise NotFoundError(f"{_shown(request.path)}: no such file or directory in these snapshots")
        async for reply in await stack.enter_async_context(
            aclosing(differences(machine, earlier, later, old, new, request))
        ):
            yield reply


@operation(m.SNAPSHOTS_DIFF_FILE, _READS_ALL)
async def diff_file(cluster: Cluster, principal: Principal, request: pb.DiffFileRequest) -> pb.DiffFileReply:
    """The next ranges that differ between two files. Raises StaleError, InvalidError, RefusedError."""
    _check_root(principal)
    await cluster.master.admit()

    return cluster.machine.read(partial(file_differences, request=request))


def _check_no_target(cluster: Cluster, share: int) -> None:
    state = cluster.machine.keeper.identity
    if share in state.mirrors.read_only:
        name = state.shares.all[share].name
        raise ReadOnlyError(f"the share {name} is the target of a mirror: promote it first, or clone")


@stream_operation(m.SNAPSHOTS_RESTORE, _CHANGES_ALL)
async def restore(
    cluster: Cluster, principal: Principal, request: pb.RestoreRequest
) -> AsyncIterator[pb.CopyProgress]:
    """Make a path what it is in a snapshot. Raises NotFoundError, RefusedError, and as TreeCopy.run."""
    _check_root(principal)
    await cluster.master.admit_to_names()
    machine, share = cluster.machine, share_number(cluster.machine, principal, request.share)
    _check_no_target(cluster, share)
    snapshot = _named(cluster, request.name, share)
    wanted = _row_at(cluster, snapshot, request.path, share)
    if wanted is None:
        raise NotFoundError(f"{_shown(request.path)}: the snapshot {request.name} has no such path")
    _check_no_target(cluster, wanted.share)
    top = machine.read(lambda state: path_of(state, state.shares.all[share].inode)) if share else b""
    copy, owner = _copy_to(cluster, top + _clean(request.path), is_restore=True), _own(cluster, share)
    name = _free_name(cluster, "before-restore", owner)
    before = await cluster.snapshots.take(name, wanted=Wanted(owner, is_needed=True))
    warnings = machine.read(lambda state: changed_bucket_rights(state, snapshot, top + _clean(request.path)))
    yield pb.CopyProgress(before=before.name, warnings=warnings)
    async with (
        changed_names(machine, before, snapshot) as changed,
        aclosing(copy.run(_row_at(cluster, before, request.path, share), wanted, changed)) as reports,
    ):
        async for report in reports:
            report.before = before.name
            yield report


@stream_operation(m.SNAPSHOTS_CLONE, _CHANGES_ALL)
async def clone(
    cluster: Cluster, principal: Principal, request: pb.CloneRequest
) -> AsyncIterator[pb.CopyProgress]:
    """Copy a file or tree as it is now.

    Raises ExistsError, NotFoundError, RefusedError, CrossShareError; and as TreeCopy.run.
    """
    _check_root(principal)
    await cluster.master.admit_to_names()
    machine = cluster.machine
    found = machine.read(lambda state: row_at(users_view(state), _clean(request.source)))
    if found is None:
        raise NotFoundError(f"{_shown(request.source)}: no such file or directory")
    source = (
        real_inode(found.inode)
        if parts_of(found.inode).slot == MIRROR_SLOT
        and found.share in machine.keeper.identity.mirrors.read_only
        else found.inode
    )
    if source >= MADE_UP and not parts_of(source).slot:
        raise InvalidError(f"{_shown(request.source)}: name one of the snapshots in it")
    copy = _copy_to(cluster, request.target, is_restore=False)
    parent, name = posixpath.split(_clean(request.target))
    holder = resolve(machine, parent)
    if not name or machine.read(lambda state: state.names.get(holder, name)) is not None:
        raise ExistsError(f"{_shown(request.target)} exists: a clone needs a new name")
    async with AsyncExitStack() as stack:
        if source < MADE_UP:
            share = _own(cluster, machine.read(lambda state: share_with(state, source)))
            frozen = await stack.enter_async_context(cluster.snapshots.temporary(share))
            source = number_in(frozen.number, source)
        row = machine.read(lambda state: existing_inode(state, source))
        await copy.check_border(row)
        async for report in await stack.enter_async_context(aclosing(copy.run(None, row))):
            yield report
    made = machine.read(lambda state: state.names.get(holder, name))  # a quota may have refused it
    if made and machine.read(lambda state: share_with(state, holder)):  # it may have packs from outside
        cluster.master.foreign_packs.directories.add(made)


def _check_root(principal: Principal) -> None:
    """These operations check no shares and no modes of files. Raises RefusedError."""
    check_all_files(principal)
    if principal.user is not None and not principal.user.is_root:
        raise RefusedError("only who acts as root may compare, restore or clone trees")


def _clean(path: bytes) -> bytes:
    return b"/" + posixpath.normpath(b"/" + path).lstrip(b"/")


def _shown(path: bytes) -> str:
    return _clean(path).decode(errors="replace")


def _copy_to(cluster: Cluster, path: bytes, *, is_restore: bool) -> TreeCopy:
    """Raises NotFoundError and NotDirectoryError for the path's directory, ReadOnlyError."""
    above = posixpath.dirname(_clean(path))
    parent = resolve(cluster.machine, above)
    try:
        cluster.machine.read(lambda state: directory(state, parent))
    except NotDirectoryError as error:
        raise NotDirectoryError(f"{_shown(above)} is not a directory") from error
    return TreeCopy(cluster.machine, cluster.master, parent, _clean(path), is_restore=is_restore)


def _named(cluster: Cluster, name: str, share: int) -> Snapshot:
    return cluster.machine.read(lambda state: snapshot_shown(state, name, share))


def _own(cluster: Cluster, share: int) -> int:
    """The share, if it can have a snapshot now; else the cluster."""
    is_marked = share not in cluster.machine.keeper.identity.shares.unmarked
    return share if is_marked and cluster.master.formats.allows(Feature.SHARE_SNAPSHOTS) else CLUSTER


def _free_name(cluster: Cluster, prefix: str, share: int) -> str:
    name = time_name(prefix, cluster.machine.now_ns())
    taken = cluster.machine.read(lambda state: state.snapshots.of(share).by_name)
    return next(each for each in (name, *[f"{name}-{n + 2}" for n in range(len(taken))]) if each not in taken)


def _row_at(cluster: Cluster, snapshot: Snapshot, path: bytes, share: int) -> Inode | None:
    """What a snapshot has at a path below a share's top, or the root. Raises StaleError if it was deleted."""

    def find(state: SqliteState) -> Inode | None:
        top = share_numbered(state, share).inode if share else ROOT_INODE
        if snapshot.number in state.snapshots.by_number and state.kept.row_in(snapshot, top) is None:
            return None
        return row_at(state, _clean(path), number_in(snapshot.number, top))

    try:
        return cluster.machine.read(find)
    except NotDirectoryError:
        return None


def _message(snapshot: Snapshot, lock: Lock, share: str) -> pb.Snapshot:
    number, name, period, taken_ns, sequence, _, _, note, is_incomplete = snapshot
    return pb.Snapshot(
        number=number,
        name=name,
        period=period,
        taken_ns=taken_ns,
        sequence=sequence,
        lock=lock_message(lock),
        share=share,
        note=note,
        incomplete=is_incomplete,
    )


def _listing(state: SqliteState, shares: list[int], prefix: str = "") -> pb.ListSnapshotsReply:
    """The snapshots of as many of these shares as fit a page, with the settings of the first."""
    reply, first = pb.ListSnapshotsReply(), shares[0] if shares else CLUSTER
    own = state.snapshots.of(first)
    reply.schedule, reply.limit = own.schedule, limit_of(state, first)
    reply.purging = sum([each.period != MIRRORED for each in own.deleted])
    reply.purging += sum([each.period == TEMPORARY for each in own.in_order])
    if not first:
        of_all = state.snapshots.by_number.values()
        reply.of_shares = sum([each.share != CLUSTER and each.period not in HIDDEN for each in of_all])
    scanned = 0
    for share in shares:
        if len(reply.snapshots) >= _LISTED_PAGE or scanned >= _SCANNED_PAGE:
            reply.next_share = share
            break
        name = state.shares.all[share].name if share else ""
        scanned += len(state.snapshots.of(share).in_order)
        reply.snapshots.extend(
            _message(each, snapshot_lock(state, each), name)
            for each in sorted(state.snapshots.of(share).in_order, key=attrgetter("sequence"))
            if each.name.startswith(prefix) and each.period not in HIDDEN
        )
    return reply
