"""What is retained: rules, sealed files, and counts."""

import posixpath
from collections.abc import Iterator
from itertools import islice

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import RefusedError
from wormfs.core.model.records import Inode
from wormfs.core.model.retention import SECOND_NS
from wormfs.core.model.retention_clock import left_ns
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import directory, existing_inode
from wormfs.core.retention.rules import is_sealed, lock_of, own_rule, ruling_directory
from wormfs.fs.errors import naming
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import check_path, path_filter
from wormfs.rpc import methods as m
from wormfs.rpc.hidden_paths import HIDDEN
from wormfs.rpc.retention_messages import PAGE_MAX, lock_message, rule_message
from wormfs.rpc.v1 import retention_pb2 as pb

_LISTED = 64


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


def retained_now(state: SqliteState, path: bytes, shown: Inode) -> pb.Retained | None:
    """The rule or the lock that an inode of a snapshot has today. The top also has an inherited rule."""
    row = state.inodes.get(real_inode(shown.inode))
    if row is not None and row.is_dir:
        rule = own_rule(state, row.inode if path else ruling_directory(state, row.inode))
        return None if rule is None else pb.Retained(path=path, rule=rule_message(rule))
    if row is None or not is_sealed(row) or not (is_sealed(shown) or shown.change == row.change):
        return None  # a lock does not cover what the file held before it was sealed
    return pb.Retained(path=path, lock=lock_message(lock_of(state, row)))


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
        while page := state.names.listing(inode, last, _LISTED):
            yield from [(posixpath.join(above, name), row) for name, row in page]
            last = page[-1][0]

    stack, above = [], b""
    row: Inode | None = directory(state, top)
    for name in (*after.split(b"/"), b""):
        if row is None or not enters(row):
            break
        stack.append(entries(row.inode, above, name))
        row, above = state.inodes.get(state.names.get(row.inode, name) or 0), posixpath.join(above, name)
    while stack:
        if (found := next(stack[-1], None)) is None:
            stack.pop()
            continue
        yield found
        if enters(found[1]):
            stack.append(entries(found[1].inode, found[0], b""))
