"""Retention: changes of rules and locks, and reports on rules, sealed files and counts."""

import posixpath
from collections.abc import Iterator
from functools import partial
from itertools import islice

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError, NotFoundError, RefusedError, RetainedError, StaleError
from wormfs.core.model.mirrors import SET_ASIDE_PATH
from wormfs.core.model.records import Inode
from wormfs.core.model.retention import SECOND_NS, Lock, Rule, left_ns, snapshot_subject
from wormfs.core.namespace.changes import check_name, directory, existing_inode
from wormfs.core.namespace.own_names import is_own_name, unlisted_entries
from wormfs.core.namespace.snapshots import HIDDEN as HIDDEN_PERIODS
from wormfs.core.namespace.snapshots import snapshot_named
from wormfs.core.objects.versions import decide_set_aside
from wormfs.core.retention.actions import (
    Action,
    LockChange,
    changes_to_adopt,
    check_confirmed,
    decide_snapshot_lock,
)
from wormfs.core.retention.rules import (
    decide_set_rule,
    is_sealed,
    lock_of,
    own_rule,
    rule_below,
    ruling_directory,
)
from wormfs.core.shares.mirrored import check_no_target
from wormfs.fs.errors import naming
from wormfs.master.pacer import Pacer
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.internal import LOCK_STEP
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path, path_filter, share_number
from wormfs.rpc import methods as m
from wormfs.rpc.hidden_paths import HIDDEN
from wormfs.rpc.retention_messages import (
    PAGE_MAX,
    change_record,
    lock_message,
    lock_record,
    mode_record,
    rule_message,
)
from wormfs.rpc.v1 import retention_pb2 as pb
from wormfs.rpc.v1 import types_pb2

_LISTED = 64


@operation(m.RETENTION_SET_RULE, Permission.ADMINISTER)
async def set_rule(cluster: Cluster, principal: Principal, request: pb.SetRuleRequest) -> pb.Retained:
    """Set or remove a directory's rule. Raises InvalidError, NotFoundError, NotSupportedError."""
    machine, rule = cluster.machine, Rule(mode_record(request.mode), request.period_s, request.quiet_s)
    check_confirmed(rule.mode, confirmed=request.confirmed)
    await cluster.master.admit_to_names()
    _put_rule(machine, request.path, _inode_at(machine, principal, request.path), rule if any(rule) else None)
    await machine.log.wait_durable(machine.sequence)
    return await get_retention(cluster, principal, pb.GetRetentionRequest(path=request.path))


@operation(m.RETENTION_CHANGE_LOCK, Permission.ADMINISTER)
async def change_lock(
    cluster: Cluster, principal: Principal, request: pb.ChangeLockRequest
) -> pb.ChangeLockReply:
    """Change locks. Raises InvalidError, NotFoundError, RetainedError, NotSupportedError."""
    machine = cluster.machine
    if bool(request.path) == bool(request.snapshot):
        raise InvalidError("name either a path or a snapshot")
    if request.share and request.path:
        raise InvalidError("a share goes with a snapshot: give a path from the cluster's root")
    await cluster.master.admit_to_names()
    change = change_record(request, machine.now_ns())
    if request.snapshot:
        reply = _change_snapshot(
            machine, request.snapshot, share_number(machine, principal, request.share), change
        )
    else:
        inode = _inode_at(machine, principal, request.path)
        if not machine.read(lambda state: existing_inode(state, inode).is_dir):
            changed = await _change_file(cluster, request.path, inode, request)
            reply = pb.ChangeLockReply(changed=changed, lock=lock_message(_lock(machine, inode)))
        elif request.recursive:
            reply = await _change_tree(cluster, principal, request, change.action)
        else:
            shown = request.path.decode(errors="replace")
            raise InvalidError(f"{shown} is a directory: add --recursive for all files below it")
    await machine.log.wait_durable(machine.sequence)
    return reply


@operation(m.RETENTION_ADOPT, Permission.ADMINISTER)
async def adopt(cluster: Cluster, principal: Principal, request: pb.AdoptRequest) -> types_pb2.Empty:
    """Take the rules and locks of a snapshot stream. Raises as `set_rule` and `change_lock`."""
    if len(request.retained) > PAGE_MAX:
        raise InvalidError(f"{len(request.retained)} rules and locks in one request; at most {PAGE_MAX}")
    await cluster.master.admit_to_names()
    machine, pacer = cluster.machine, Pacer(cluster.machine)
    if request.superseded:
        above, name = posixpath.split(_below(request.path, request.superseded))
        top, parent = (_inode_at(machine, principal, each) for each in (request.path, above))
        machine.read(lambda state: check_no_target(state, parent, "locks"))
        at = machine.next_place()
        moved = machine.change(partial(decide_set_aside, at=at, top=top, parent=parent, name=name))
        await cluster.master.recall(moved.touched)
    for sent in request.retained:
        path = _below(request.path, sent.path)
        inode = _inode_at(machine, principal, path)
        if sent.rule.mode and machine.read(partial(rule_below, directory_inode=inode)) is None:
            rule = Rule(mode_record(sent.rule.mode), sent.rule.period_s, sent.rule.quiet_s, received=True)
            _put_rule(machine, path, inode, rule)
        locks = _lock(machine, inode), lock_record(sent.lock)
        for change in changes_to_adopt(*locks, machine.now_ns(), confirmed=request.confirmed):
            await _change_file(cluster, path, inode, pb.ChangeLockRequest(**change._asdict()))
        await pacer.rest_if_due()
    await machine.log.wait_durable(machine.sequence)
    return types_pb2.Empty()


def _below(top: bytes, path: bytes) -> bytes:
    names = path.split(b"/") if path else []
    for name in names:  # a stream must not reach outside its directory
        check_name(name)
    return posixpath.join(top, *names)


def _inode_at(machine: Machine, principal: Principal, path: bytes) -> int:
    if not path:  # an unset variable in a script must not lock the whole cluster
        raise InvalidError("the path is empty: write / for the root")
    check_path(machine, principal, path)
    return resolve(machine, path)


def _lock(machine: Machine, subject: int) -> Lock:
    return machine.read(lambda state: state.retention.lock(subject).lock)


def _put_rule(machine: Machine, path: bytes, inode: int, rule: Rule | None) -> None:
    machine.read(lambda state: check_no_target(state, inode, "retention rules"))
    at = machine.next_place()
    with naming(path):
        machine.change(lambda state: decide_set_rule(state, at, inode=inode, rule=rule))


def _change_snapshot(machine: Machine, name: str, share: int, change: LockChange) -> pb.ChangeLockReply:
    snapshot = machine.read(lambda state: snapshot_named(state, name, share))
    if snapshot.period in HIDDEN_PERIODS:
        raise InvalidError(f"the snapshot {name} is temporary: `wormfs snapshot create` takes one to lock")
    decision = machine.change(lambda state: decide_snapshot_lock(state, machine.now_ns(), snapshot, change))
    lock = _lock(machine, snapshot_subject(snapshot.number))
    return pb.ChangeLockReply(changed=len(decision.events), lock=lock_message(lock))


async def _change_file(cluster: Cluster, path: bytes, inode: int, request: pb.ChangeLockRequest) -> int:
    with naming(path):
        return (
            await cluster.master.perform(LOCK_STEP, pb.LockStepRequest(inode=inode, change=request))
        ).changed


async def _change_tree(
    cluster: Cluster, principal: Principal, request: pb.ChangeLockRequest, action: Action
) -> pb.ChangeLockReply:
    machine, only_sealed = cluster.machine, action not in (Action.SEAL, Action.HOLD)
    files, following = page_of_files(machine, principal, request.path, request.after, only_sealed=only_sealed)
    reply, pacer = pb.ChangeLockReply(next=following), Pacer(machine)
    for path, row in files:
        is_ours = not only_sealed and any(is_own_name(name) for name in path.split(b"/") if name)
        if is_ours or (action == Action.EXTEND and not _lock(machine, row.inode).mode):
            continue
        try:
            reply.changed += await _change_file(cluster, path, row.inode, request)
        except (RetainedError, NotFoundError, StaleError) as error:
            reply.problems.append(error.message)
        await pacer.rest_if_due()
    return reply


@operation(m.RETENTION_GET_RETENTION, Permission.VIEW)
async def get_retention(
    cluster: Cluster, principal: Principal, request: pb.GetRetentionRequest
) -> pb.Retained:
    """The lock and the rule at a path. Raises NotFoundError, AccessDeniedError."""
    await cluster.master.admit_to_names()
    machine, path = cluster.machine, request.path or b"/"
    check_path(machine, principal, path)
    inode = resolve(machine, path)

    def report(state: SqliteState) -> pb.Retained:
        row, stored = existing_inode(state, inode), state.retention.lock(inode)
        ruling = ruling_directory(state, inode if row.is_dir else resolve(machine, posixpath.dirname(path)))
        return pb.Retained(
            path=path,
            lock=lock_message(stored.lock),
            rule=rule_message(own_rule(state, ruling)),
            rule_path=path_of(state, ruling) if ruling else b"",
            left_s=left_ns(stored, state.retention.tick, machine.now_ns()) // SECOND_NS,
            is_directory=row.is_dir,
        )

    return machine.read(report)


@operation(m.RETENTION_LIST_RULES, Permission.VIEW)
async def list_rules(cluster: Cluster, principal: Principal, _: pb.ListRulesRequest) -> pb.ListRulesReply:
    """All rules, and counts of locks."""
    await cluster.master.admit()
    machine, may_name = cluster.machine, path_filter(cluster.machine, principal)
    rules = machine.read(
        lambda state: [(path_of(state, at), rule) for at, rule in state.retention.rules.items()]
    )
    shown = sorted((path if may_name(path) else HIDDEN, rule) for path, rule in rules)
    return pb.ListRulesReply(
        rules=[pb.Retained(path=path, rule=rule_message(rule)) for path, rule in shown],
        figures=retention_figures(machine),
        may_list_files=principal.sees_all_paths,
    )


@operation(m.RETENTION_LIST_SEALED, Permission.VIEW)
async def list_sealed(
    cluster: Cluster, principal: Principal, request: pb.ListSealedRequest
) -> pb.ListSealedReply:
    """A page of the sealed files below a directory. Raises as `page_of_files`."""
    await cluster.master.admit()
    machine = cluster.machine
    files, following = page_of_files(machine, principal, request.path, request.after, only_sealed=True)
    locks = machine.read(lambda state: [(path, lock_of(state, row)) for path, row in files])
    return pb.ListSealedReply(
        files=[pb.Retained(path=path, lock=lock_message(lock)) for path, lock in locks], next=following
    )


def retention_figures(machine: Machine) -> pb.RetentionFigures:
    """The counts of rules and locks; costs nothing."""
    state = machine.keeper.identity
    counts = {name: state.head.numbers[name] for name in ("sealed_files", "locked_snapshots", "legal_holds")}
    clock_s = state.retention.tick.clock_ns // SECOND_NS
    return pb.RetentionFigures(rules=len(state.retention.rules), clock_s=clock_s, **counts)


def page_of_files(
    machine: Machine, principal: Principal, path: bytes, after: bytes, *, only_sealed: bool
) -> tuple[list[tuple[bytes, Inode]], bytes]:
    """The files among the next entries of a tree, and `after` for the page behind; empty at the end.

    Raises RefusedError, NotFoundError, NotDirectoryError.
    """
    if not principal.sees_all_paths:
        raise RefusedError("only who acts as root for all files may list or change the locks of a tree")
    top = resolve(machine, path)
    with naming(path):
        page = machine.read(lambda state: list(islice(_walk(state, top, after, only_sealed), PAGE_MAX)))
    files = [
        (posixpath.join(b"/", path, below), row)
        for below, row in page
        if (is_sealed(row) if only_sealed else row.is_file)
    ]
    return files, page[-1][0] if len(page) == PAGE_MAX else b""


def _walk(state: SqliteState, top: int, after: bytes, only_pinned: bool) -> Iterator[tuple[bytes, Inode]]:
    """The entries below a directory that follow the relative path `after`, depth first."""

    def enters(row: Inode) -> bool:
        return row.is_dir and (not only_pinned or state.retention.is_pinned(row.inode))

    def entries(inode: int, above: bytes, last: bytes) -> Iterator[tuple[bytes, Inode]]:
        if only_pinned:
            yield from [
                (posixpath.join(above, path), row) for path, row in unlisted_entries(state, inode, last)
            ]
        while page := state.names.listing(inode, last, _LISTED):
            yield from [(posixpath.join(above, name), row) for name, row in page]
            last = page[-1][0]

    stack, above = [], b""
    row: Inode | None = directory(state, top)
    first = b"\0"  # stands for SET_ASIDE_PATH, and sorts before all names
    for name in (*after.replace(SET_ASIDE_PATH, first).split(b"/"), b"") if after else (b"",):
        if row is None or not enters(row):
            break
        stack.append(entries(row.inode, above, name))
        row = state.inodes.get((name and state.names.get(row.inode, name.strip(first))) or 0)
        above = posixpath.join(above, name.replace(first, SET_ASIDE_PATH))
    while stack:
        if (found := next(stack[-1], None)) is None:
            stack.pop()
            continue
        yield found
        if enters(found[1]):
            stack.append(entries(found[1].inode, found[0], b""))
