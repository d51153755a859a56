"""The one check of requests from identities that are bound to shares.

MasterService puts every operation of the Metadata service behind it. The check reads the operation's record:
the inodes that the request names, those that it reaches by name, and whether it changes them. So a request
that asks for a lease is checked before the lease is granted. Identities that may use all files pass.
Delegated commands are checked one by one, when they are performed (delegated_gate.py).
Stripes in the replies get capabilities, because the nodes that have the chunks ask for them.

A gateway serves such an identity through a session of its own: the connection speaks for the identity then.
"""

import stat
from collections.abc import Callable, Collection, Container, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

import trio
from google.protobuf.message import Message

from wormfs.core.auth.access import Link, Permission, Principal, authorize, resolve
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.auth.rights import CapabilityKey, ShareGrant
from wormfs.core.errors import InvalidError, NotPermittedError, RefusedError
from wormfs.core.limits import UNCONFIRMED_MAX
from wormfs.core.objects.buckets import check_xattr_change
from wormfs.core.shares.share_access import (
    ALL_SHARES,
    allowed_mode,
    check_access,
    grant_for,
    is_device,
    may_use,
    share_to_mount,
)
from wormfs.master.admission import SessionAdmission
from wormfs.master.capabilities import Capabilities
from wormfs.master.nodes import Nodes
from wormfs.master.number_grants import NumberGrants
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

INODES_MAX = 100_000
"""How many inodes a list in a request may name: a client lists all its open files when it resumes."""
ROWS_MAX = 10_000
"""How long any other list may be."""
PAGE = 500
"""How many inodes are checked at once."""
_TOUCHED_MAX = 4  # a rename: two directories, the moved inode and the replaced one

Handler = Callable[[RequestContext, Any, DataBuffer | None], Coroutine[Any, Any, Any]]


class ShareGate:
    """Keeps the requests of a bound identity inside its shares."""

    def __init__(
        self, admission: SessionAdmission, nodes: Nodes, keys: Callable[[], Sequence[CapabilityKey]]
    ) -> None:
        """`keys`: those that all nodes know."""
        self._machine = admission.machine
        self._leases = admission.leases
        self.capabilities = Capabilities(admission.machine, nodes, keys)
        self.numbers = NumberGrants(keys)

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
        _check_length(operation, request)
        for _ in self._check(context.principal, operation, request, self._held_for_pack(context, request)):
            await trio.lowlevel.checkpoint()
        reply = await handler(context, request, data)
        self.capabilities.add_to(reply, context.principal, request)
        return reply

    def _check(
        self, principal: Principal, operation: Operation[Any, Any], request: Message, held: Collection[int]
    ) -> Iterator[None]:
        """Check that the principal may use all inodes of the request. Raises as check_access().

        Pauses after each page of a long list, so that others are served meanwhile. `held`: need not exist.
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
            if missing := {inode for inode in missing if inode not in held}:
                _name_nothing(request, path, missing)

        def check(state: SqliteState) -> None:
            if operation.opens:  # a stored reply may be from before the identity was bound to shares
                stored: Any = self._machine.remembered(request)
                if stored is not None:
                    check_access(state, grants, [stored.reply.attributes.inode], writes=False)
            _check_effects(state, grants, operation, request)

        self._machine.read(check)

    def _held_for_pack(self, context: RequestContext, request: Message) -> Collection[int]:
        """The inodes that may name the chunks of packs before they exist. Raises RefusedError."""
        if not isinstance(request, metadata_pb2.AllocateStripesRequest) or not request.HasField("pack"):
            return ()
        grant = (context.principal.grants or {}).get(request.pack.share)
        if grant is None or grant.read_only:
            raise RefusedError(f"this identity may not write in share {request.pack.share}")
        return self._leases.exclusive.of(request.caller.session_id)

    def admit_session(self, context: RequestContext, request: metadata_pb2.OpenSessionRequest) -> Principal:
        """Check who may open or resume a session; returns who it is for. Raises RefusedError.

        An identity that may not write neither gets nor replays log entries.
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
        if Permission.WRITE not in principal.permissions:
            request.keeps_entries = False
            del request.kept_entries[:]
        return principal

    def limit_claims(
        self, principal: Principal, request: metadata_pb2.OpenSessionRequest, numbers: Container[int]
    ) -> list[int]:
        """Remove from a session's report what its client may not use. Returns the inodes of lost locks.

        `numbers`: granted to the session, whose delegated commands may still make these inodes.
        """
        if principal.grants is None:
            return []
        request.open_inodes[:] = self.usable(principal, request.open_inodes, numbers)
        request.write_leases[:] = self.usable(principal, request.write_leases, numbers, writes=True)
        claimed = request.exclusive_leases[:]
        session = self._leases.sessions.get(request.session_id)
        if session is not None and session.resumed:  # this master knows what it has granted
            claimed = [each for each in claimed if each in self._leases.exclusive.of(session.number)]
        request.exclusive_leases[:] = self.usable(principal, claimed, numbers, writes=True)
        usable = set(self.usable(principal, [each.inode for each in request.locks], numbers))
        lost = [each.inode for each in request.locks if each.inode not in usable]
        if lost:
            kept = [each for each in request.locks if each.inode in usable]
            del request.locks[:]
            request.locks.extend(kept)
        return lost

    def usable(
        self,
        principal: Principal,
        inodes: Iterable[int],
        numbers: Container[int] = (),
        *,
        writes: bool = False,
    ) -> Iterable[int]:
        """Those of the inodes in a session's report that its client may use, and change if `writes`.

        A file is gone from a share when only names outside are left, or when a power cut took it.
        `numbers`: these need not exist.
        """
        grants = principal.grants
        if grants is None:
            return inodes

        def is_usable(state: SqliteState, inode: int) -> bool:
            if inode in numbers and state.inodes.get(inode) is None:
                return True
            return may_use(state, grants, inode, writes=writes)

        return self._machine.read(lambda state: [each for each in inodes if is_usable(state, each)])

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
        if name == ALL_SHARES and principal.by_gateway:
            return None
        share = self._machine.read(lambda state: share_to_mount(state, principal.grants, name))
        if share is None:
            return None
        grant = ShareGrant(share.number) if principal.grants is None else principal.grants[share.number]
        if principal.account:  # it acts as the grant's owner, so it must see the real owners
            grant = grant._replace(uid=None, gid=None)
        return metadata_pb2.MountedShare(
            name=share.name, root=share.inode, read_only=grant.read_only, uid=grant.uid, gid=grant.gid
        )


def check_change(
    state: SqliteState, grants: Mapping[int, ShareGrant], operation: Operation[Any, Any], request: Any
) -> None:
    """The whole check of a change that is performed without a task switch. Raises as check_access()."""
    _check_length(operation, request)
    operation.check_real(request)
    check_access(state, grants, [getattr(request, field) for field in operation.inodes], writes=True)
    _check_effects(state, grants, operation, request)


def _check_effects(
    state: SqliteState, grants: Mapping[int, ShareGrant], operation: Operation[Any, Any], request: Message
) -> None:
    """Check the inodes that a request reaches by name, and put the grant's owner into it."""
    if operation.by_keys:
        return
    reached = [inode for inode in operation.reaches(state, request) if inode is not None]
    check_access(state, grants, reached, writes=False)
    if isinstance(request, filesystem_pb2.MakeNodeRequest):
        if is_device(request.mode, request.rdev):
            raise NotPermittedError("a machine that is bound to shares cannot make devices")
        _own(request, grant_for(state, grants, request.parent))
    elif isinstance(request, filesystem_pb2.SetXattrRequest | filesystem_pb2.RemoveXattrRequest):
        check_xattr_change(state, grants, request.inode, request.name)
    elif isinstance(request, filesystem_pb2.SetAttrRequest):
        grant, row = grant_for(state, grants, request.inode), state.inodes.get(request.inode)
        _keep_owner(request, grant)
        if request.capability and grant is not None and grant.uid is not None:  # as with set-id bits
            raise NotPermittedError("an identity that acts as one user cannot set file capabilities")
        if request.HasField("mode") and row is not None and grant is not None:
            request.mode = allowed_mode(stat.S_IFMT(row.mode) | stat.S_IMODE(request.mode), grant.uid)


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
    field, _, inner = field.partition(".")
    value = getattr(request, field)
    if isinstance(value, int):
        setattr(request, field, 0 if value in missing else value)
    elif inner:
        for each in value:
            _name_nothing(each, inner, missing)
    else:
        value[:] = [0 if inode in missing else inode for inode in value]


def _check_length(operation: Operation[Any, Any], request: Any) -> None:
    """Refuse lists that no honest client sends: the master would serve nobody else. Raises InvalidError."""
    for field, value in request.ListFields():
        if field.is_repeated:
            names_inodes = any(
                path.partition(".")[0] == field.name for path in (*operation.inodes, *operation.reported)
            )
            if len(value) > (INODES_MAX if names_inodes else ROWS_MAX):
                raise InvalidError(f"a request with {len(value)} {field.name}")
        elif isinstance(value, metadata_pb2.Unsaved) and len(value.files) > INODES_MAX:
            raise InvalidError(f"a request with {len(value.files)} dirty files")
    if operation.has_delegated_commands:
        _check_commands(getattr(request, "again", request).commands)


def _check_commands(commands: Sequence[metadata_pb2.OwnCommand]) -> None:
    if len(commands) > UNCONFIRMED_MAX or any(len(each.touched) > _TOUCHED_MAX for each in commands):
        raise InvalidError("more delegated commands, or more inodes in one, than a mount sends")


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


def _own(request: filesystem_pb2.MakeNodeRequest, grant: ShareGrant | None) -> None:
    """Give a new inode to the user that owns everything for this identity."""
    if grant is not None:
        request.uid = request.uid if grant.uid is None else grant.uid
        request.gid = request.gid if grant.gid is None else grant.gid
        request.mode = allowed_mode(request.mode, grant.uid)


def _keep_owner(request: filesystem_pb2.SetAttrRequest, grant: ShareGrant | None) -> None:
    """Refuse another owner than the one that the identity sees. The inode keeps its real one."""
    if grant is None:
        return
    for field, owner in (("uid", grant.uid), ("gid", grant.gid)):
        if owner is not None and request.HasField(field):
            if getattr(request, field) != owner:
                raise NotPermittedError.at(request.inode, f"{field} {owner} owns everything in the share")
            request.ClearField(field)
