"""Quotas of directories, shares and users."""

from collections.abc import Iterator, Sequence

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError, NotDirectoryError
from wormfs.core.features import Feature
from wormfs.core.model.records import Amount
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.quotas.subjects import uid_of, user_subject
from wormfs.core.shares.membership import share_named
from wormfs.core.shares.mirrored import check_no_target
from wormfs.master.dirty_data import DirtyFile
from wormfs.master.figures import used_now
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import path_filter
from wormfs.rpc import methods as m
from wormfs.rpc.hidden_paths import HIDDEN
from wormfs.rpc.v1 import quotas_pb2 as pb
from wormfs.workers.mirroring.known_users import stored_settings
from wormfs.workers.mirroring.settings import directory_at


@operation(m.QUOTAS_SET_QUOTA, Permission.ADMINISTER)
async def set_quota(cluster: Cluster, _: Principal, request: pb.SetQuotaRequest) -> pb.QuotaReport:
    """Set, change or remove a quota. Raises InvalidError, NotFoundError, NotSupportedError."""
    master, machine = cluster.master, cluster.machine
    await master.admit_to_names()
    subject = _subject(cluster, request)
    bytes_max = request.bytes_max if request.HasField("bytes_max") else None
    files_max = request.files_max if request.HasField("files_max") else None
    if bytes_max is None and files_max is None:
        bytes_max = files_max = 0
    if bytes_max or files_max:
        master.formats.require(Feature.QUOTAS)
    await master.figures.dirty_files()  # no quota before the totals are counted: writers would wait
    if subject > 0:
        machine.read(lambda state: check_no_target(state, subject, "quotas"))
    await master.quotas.set_quota(subject, bytes_max, files_max)
    await machine.log.wait_durable(machine.sequence)
    files = await master.figures.dirty_files()
    return machine.read(lambda state: _report(state, subject, files))


@operation(m.QUOTAS_LIST_QUOTAS, Permission.VIEW)
async def list_quotas(cluster: Cluster, principal: Principal, _: pb.ListQuotasRequest) -> pb.ListQuotasReply:
    """All quotas. Raises UnavailableError."""
    await cluster.master.admit()
    files = await cluster.master.figures.dirty_files()

    def reports(state: SqliteState) -> list[pb.QuotaReport]:
        subjects = [each for each in state.quotas.all if each < 0 or existing_inode(state, each).nlink]
        return [*[_report(state, each, files) for each in subjects], *_of_targets(state, files)]

    found, may_name = cluster.machine.read(reports), path_filter(cluster.machine, principal)
    for each in found:
        if not may_name(each.path):
            each.path = HIDDEN
    found.sort(key=lambda each: (not each.path, each.path, each.uid))
    return pb.ListQuotasReply(quotas=found)


def _of_targets(state: SqliteState, files: Sequence[DirtyFile]) -> Iterator[pb.QuotaReport]:
    """The quotas that the targets of mirrors get when they are promoted."""
    for share in state.mirrors.read_only:
        for quota in stored_settings(state, share).quotas if state.mirrors.shown(share) else ():
            inode = directory_at(state, state.shares.all[share].inode, quota.path)
            if inode and inode not in state.quotas.all:
                report = _report(state, inode, files)
                report.bytes_max, report.files_max = quota.bytes_max, quota.files_max
                yield report


def _subject(cluster: Cluster, request: pb.SetQuotaRequest) -> int:
    if sum((bool(request.path), bool(request.share), request.HasField("uid"))) != 1:
        raise InvalidError("a quota is for one directory, one share or one user: name exactly one of them")
    if request.share:
        return cluster.machine.read(lambda state: share_named(state, request.share).inode)
    if not request.path:
        return user_subject(request.uid)
    inode = resolve(cluster.machine, request.path)
    if not cluster.machine.read(lambda state: existing_inode(state, inode).is_dir):
        raise NotDirectoryError(f"{request.path.decode(errors='replace')} is not a directory")
    return inode


def _report(state: SqliteState, subject: int, files: Sequence[DirtyFile]) -> pb.QuotaReport:
    limits, has = state.quotas.all.get(subject, Amount()), used_now(state, subject, files)
    report = pb.QuotaReport(
        bytes_max=limits.bytes, files_max=limits.files, used_bytes=has.bytes, used_files=has.files
    )
    if subject < 0:
        report.uid = uid_of(subject)
    elif existing_inode(state, subject).nlink:
        report.path = path_of(state, subject)
        report.share = next((each.name for each in state.shares.all.values() if each.inode == subject), "")
    return report
