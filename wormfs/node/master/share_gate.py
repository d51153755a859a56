"""The one check of requests from identities that are bound to shares.

MasterService puts every operation of the Metadata service behind it. The check reads the operation's record:
the inodes that the request names, those that it reaches by name, and whether it changes them. So a request
that asks for a lease is checked before the lease is granted. Identities that may use all files pass.
Stripes in the replies get capabilities, because the nodes that have the chunks ask for them.

A gateway serves such an identity through a session of its own: the connection speaks for the identity then.
"""

import stat
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

import trio
from google.protobuf.message import Message

from wormfs.core.access import Link, Permission, Principal, authorize, resolve
from wormfs.core.errors import InvalidError, NotPermittedError, RefusedError
from wormfs.core.identities import Identity, Kind
from wormfs.core.rights import ShareGrant
from wormfs.core.share_access import check_access, grant_for, may_use, share_to_mount
from wormfs.metadata.master.machine import Machine
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.master.capabilities import Capabilities
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

INODES_MAX = 100_000
"""How many inodes a list in a request may name: a client lists all its open files when it resumes."""
ROWS_MAX = 10_000
"""How long any other list may be."""
PAGE = 500
"""How many inodes are checked at once."""

Handler = Callable[[RequestContext, Any, DataBuffer | None], Coroutine[Any, Any, Any]]


class ShareGate:
    """See the module."""

    def __init__(self, machine: Machine, capabilities: Capabilities) -> None:
        self._machine = machine
        self._capabilities = capabilities

    def guarded(self, operation: Operation[Any, Any], handler: Handler) -> Handler:
        """Serve an operation by `handler`, after the check."""

        def handle(
            context: RequestContext, request: Any, data: DataBuffer | None
        ) -> Coroutine[Any, Any, Any]:
            if context.principal.grants is None:
                return handler(context, request, data)
            return self._serve_checked(operation, handler, context, request, data)

        return handle

    async def _serve_checked(
        self,
        operation: Operation[Any, Any],
        handler: Handler,
        context: RequestContext,
        request: Any,
        data: DataBuffer | None,
    ) -> Any:
        if not operation.for_shares:
            raise RefusedError("only identities that may use all files answer changes by themselves")
        _check_length(operation, request)
        for _ in self._check(context.principal, operation, request):
            await trio.lowlevel.checkpoint()
        reply = await handler(context, request, data)
        self._capabilities.add_to(reply, context.principal, request)
        return reply

    def _check(
        self, principal: Principal, operation: Operation[Any, Any], request: Message
    ) -> Iterator[None]:
        """Check that the principal may use all inodes of the request. Raises as check_access().

        Pauses after each page of a long list, so that others are served meanwhile.
        """
        grants = principal.grants
        if grants is None:
            return
        writes = operation.changes(request)
        for path in operation.inodes:
            changes = writes and path not in operation.only_reads
            missing: set[int] = set()
            named = _inodes_at(request, path.split("."))
            while page := tuple(islice(named, PAGE)):
                missing |= self._machine.read(
                    partial(_check_page, grants=grants, inodes=page, writes=changes)
                )
                if len(page) == PAGE:
                    yield
            if missing:
                _name_nothing(request, path, missing)

        def check(state: SqliteState) -> None:
            reached = [inode for inode in operation.reaches(state, request) if inode is not None]
            if operation.opens:  # a stored reply may be from before the identity was bound to shares
                stored: Any = self._machine.remembered(request)
                reached += [stored.reply.attributes.inode] if stored is not None else []
            check_access(state, grants, reached, writes=False)
            if isinstance(request, filesystem_pb2.MakeNodeRequest):
                _check_device(request)
                _own(request, grant_for(state, grants, request.parent))
            elif isinstance(request, filesystem_pb2.SetAttrRequest):
                grant = grant_for(state, grants, request.inode)
                _keep_owner(request, grant)
                row = state.inodes.get(request.inode)
                if request.HasField("mode") and row is not None:
                    request.mode = _allowed_mode(stat.S_IFMT(row.mode) | stat.S_IMODE(request.mode), grant)

        self._machine.read(check)

    def admit_session(self, context: RequestContext, request: metadata_pb2.OpenSessionRequest) -> Principal:
        """Check who may open or resume a session; returns who it is for. Raises RefusedError.

        Log entries could hold any change, so the master takes none from an identity that is bound to shares
        or may not write, and gives it none.
        """
        principal = context.principal
        if request.identity not in ("", principal.short):
            if Permission.SERVE not in principal.permissions or context.connection is None:
                raise RefusedError("only nodes open sessions for others")
            principal = self._identified(principal, request.identity)
            context.connection.speak_for(principal)
        owner = self._machine.read(lambda state: state.sessions.identity(request.session_id))
        if owner == "" and principal.grants is not None:
            request.session_id = 0  # from before the client had an identity: it gets a new session
            owner = None
        may_take = principal.grants is None and not (owner and principal.identity)
        if owner not in (None, principal.short) and not may_take:
            raise RefusedError(f"session {request.session_id} belongs to {owner or 'somebody else'}")
        grants = principal.grants
        if grants is not None or Permission.WRITE not in principal.permissions:
            request.keeps_entries = False
            del request.kept_entries[:]
        if grants is not None:
            request.open_inodes[:] = self.usable(principal, request.open_inodes)
            leases = self.usable(principal, request.write_leases)
            request.write_leases[:] = self._machine.read(lambda state: _writable(state, grants, leases))
        return principal

    def usable(self, principal: Principal, inodes: Iterable[int]) -> Iterable[int]:
        """Those of the inodes in a session's report that its client may use.

        A file is gone from a share when only names outside are left, or when a power cut took it.
        """
        grants = principal.grants
        if grants is None:
            return inodes
        return self._machine.read(lambda state: [each for each in inodes if may_use(state, grants, each)])

    def leave_out_locks(self, principal: Principal, request: metadata_pb2.OpenSessionRequest) -> list[int]:
        """Remove the locks of inodes that the client may not use from its report; returns these inodes."""
        usable = set(self.usable(principal, [each.inode for each in request.locks]))
        lost = [each.inode for each in request.locks if each.inode not in usable]
        if lost:
            kept = [each for each in request.locks if each.inode in usable]
            del request.locks[:]
            request.locks.extend(kept)
        return lost

    def _identified(self, gateway: Principal, identity: str) -> Principal:
        """A client of a gateway, which has checked the client's certificate."""
        kind, _, name = identity.partition("/")
        cluster = self._machine.cluster.id
        uri = str(Identity(cluster, Kind(kind), name))
        table = self._machine.read(lambda state: state.access.table)
        newest = self._machine.read(lambda state: state.enrollment.certificate(identity))
        made_ns = newest.made_ns if newest is not None else self._machine.now_ns()
        client = Principal(
            f"through {gateway}", uri, link=Link.TLS, issued_s=made_ns / 10**9, by_gateway=True
        )
        found = resolve(client, table)
        authorize(found, Permission.CONNECT)  # a gateway keeps no session for a revoked identity
        return found

    def mounted(self, principal: Principal, name: str) -> metadata_pb2.MountedShare | None:
        """The share that a session has as its root; None: the root of the cluster.

        `name`: the share that the client asked for. Raises RefusedError, InvalidError, UnavailableError.
        """
        share = self._machine.read(lambda state: share_to_mount(state, principal.grants, name))
        if share is None:
            return None
        grant = ShareGrant(share.number) if principal.grants is None else principal.grants[share.number]
        if principal.account:  # it acts as the grant's owner, so it must see the real owners
            grant = grant._replace(uid=None, gid=None)
        return metadata_pb2.MountedShare(
            name=share.name, root=share.inode, read_only=grant.read_only, uid=grant.uid, gid=grant.gid
        )


def _check_page(
    state: SqliteState, *, grants: Mapping[int, ShareGrant], inodes: Iterable[int], writes: bool
) -> set[int]:
    """Check the access; returns the inodes that do not exist."""
    check_access(state, grants, inodes, writes=writes)
    return {inode for inode in inodes if inode and state.inodes.get(inode) is None}


def _name_nothing(request: Message, field: str, missing: set[int]) -> None:
    """Replace these numbers by 0, which no inode ever has.

    A mount may have got such a number ahead, and make the inode outside the share while the request waits.
    """
    value = getattr(request, field)
    if isinstance(value, int):
        setattr(request, field, 0)
    else:
        value[:] = [0 if inode in missing else inode for inode in value]


def _check_length(operation: Operation[Any, Any], request: Message) -> None:
    """Refuse lists that no honest client sends: the master would serve nobody else. Raises InvalidError."""
    for field, value in request.ListFields():
        if field.is_repeated:
            names_inodes = any(
                path.partition(".")[0] == field.name for path in (*operation.inodes, *operation.reported)
            )
            if len(value) > (INODES_MAX if names_inodes else ROWS_MAX):
                raise InvalidError(f"a request with {len(value)} {field.name}")
        elif isinstance(value, metadata_pb2.Unsaved) and len(value.files) > INODES_MAX:
            raise InvalidError(f"a request with {len(value.files)} unsaved files")


def _writable(state: SqliteState, grants: Mapping[int, ShareGrant], inodes: Iterable[int]) -> list[int]:
    """Those of the inodes that an identity may change."""
    found = [(inode, grant_for(state, grants, inode)) for inode in inodes]
    return [inode for inode, grant in found if grant is not None and not grant.read_only]


def _inodes_at(message: Any, path: Sequence[str]) -> Iterator[int]:
    """The numbers in a field of a message, or of the messages in it."""
    value = getattr(message, path[0])
    if isinstance(value, int):
        yield value
    elif len(path) == 1:
        yield from value
    else:
        for each in value:
            yield from _inodes_at(each, path[1:])


def _check_device(request: filesystem_pb2.MakeNodeRequest) -> None:
    """Refuse devices: on a machine that may use all files, a user could read its disks with one."""
    if request.rdev and stat.S_IFMT(request.mode) in (stat.S_IFCHR, stat.S_IFBLK):
        raise NotPermittedError("a machine that is bound to shares cannot make devices")


def _allowed_mode(mode: int, grant: ShareGrant | None) -> int:
    """The mode without the bits that would let programs run as another user, on other machines.

    A grant without an owner lets the machine's root act as every user of the share.
    """
    if grant is None or grant.uid is None:
        return mode
    return mode & ~(stat.S_ISUID if stat.S_ISDIR(mode) else stat.S_ISUID | stat.S_ISGID)


def _own(request: filesystem_pb2.MakeNodeRequest, grant: ShareGrant | None) -> None:
    """Give a new inode to the user that owns everything for this identity."""
    if grant is not None:
        request.uid = request.uid if grant.uid is None else grant.uid
        request.gid = request.gid if grant.gid is None else grant.gid
        request.mode = _allowed_mode(request.mode, grant)


def _keep_owner(request: filesystem_pb2.SetAttrRequest, grant: ShareGrant | None) -> None:
    """Refuse another owner than the one that the identity sees. The inode keeps its real one."""
    if grant is None:
        return
    for field, owner in (("uid", grant.uid), ("gid", grant.gid)):
        if owner is not None and request.HasField(field):
            if getattr(request, field) != owner:
                raise NotPermittedError(
                    f"inode {request.inode}: {field} {owner} owns everything in the share"
                )
            request.ClearField(field)
