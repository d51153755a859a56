"""What a user who is logged in may do for the own account, without a role."""

import secrets

from wormfs.audit.records import RecordKind
from wormfs.core.account_changes import decide_add_link, decide_end_link, decide_end_links, existing_account
from wormfs.core.auth.access import Permission, Principal, authorize
from wormfs.core.auth.accounts import Login, link_key
from wormfs.core.auth.rights import Role
from wormfs.core.errors import BusyError, NoSpaceError, NotFoundError, RefusedError
from wormfs.core.features import Feature
from wormfs.core.state import StateView
from wormfs.node.admin import accounts
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import accounts_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.security.clock_jump import deletion_time_ns

KEYS_MAX = 20
"""Every node has a copy of all keys, so a user without a role may have only this many."""


def _own_name(principal: Principal, *, keys_too: bool = False) -> str:
    """Raises RefusedError for a machine, and for an API key: it could outlive its own limits."""
    if not principal.account:
        authorize(principal, Permission.ADMINISTER)  # a machine gets the same refusal as for all of Accounts
    if not principal.account or (principal.short != principal.account and not keys_too):
        raise RefusedError("only a user who has logged in may do this")
    return principal.account.partition("/")[2]


def own_key_name(principal: Principal, name: str) -> str:
    """`anna/backup` for `backup`. Raises RefusedError unless the caller has logged in."""
    own = _own_name(principal)
    return f"{own}/{name.removeprefix(f'{own}/')}"


@operation(m.ACCOUNTS_SET_OWN_PASSWORD, Permission.CONNECT)
async def set_own_password(
    cluster: Cluster, principal: Principal, request: pb.SetPasswordRequest
) -> pb.Account:
    """Logins exist only in the admin process, which has checked the old password."""
    request.name = _own_name(principal)
    changed = await accounts.set_password(cluster, principal, request)
    cluster.trail.add(RecordKind.ADMIN, principal, m.ACCOUNTS_SET_OWN_PASSWORD.short_name)
    return changed


@operation(m.ACCOUNTS_LIST_OWN_KEYS, Permission.CONNECT)
async def list_own_keys(
    cluster: Cluster, principal: Principal, request: pb.ListKeysRequest
) -> pb.ListKeysReply:
    """The caller's API keys."""
    prefix = own_key_name(principal, "")
    keys = (await accounts.list_keys(cluster, principal, request)).api_keys
    return pb.ListKeysReply(api_keys=[key for key in keys if key.name.startswith(prefix)])


@operation(m.ACCOUNTS_CREATE_OWN_KEY, Permission.CONNECT)
async def create_own_key(
    cluster: Cluster, principal: Principal, request: pb.CreateKeyRequest
) -> pb.CreateKeyReply:
    """Make a key with the caller's present role at most. Raises BusyError, and as `create_key`."""
    request.name = own_key_name(principal, request.name)
    limit_own_key(cluster, principal, request)
    made = await accounts.create_key(cluster, principal, request)
    cluster.trail.add(
        RecordKind.ADMIN, principal, f"{m.ACCOUNTS_CREATE_OWN_KEY.short_name} name={request.name}"
    )
    return made


def limit_own_key(cluster: Cluster, principal: Principal, request: pb.CreateKeyRequest) -> None:
    """Lower the requested role to the caller's. Raises BusyError, NotFoundError."""
    table = cluster.machine.cluster.access
    if sum(key.account == _own_name(principal) for key in table.api_keys.values()) >= KEYS_MAX:
        raise BusyError(f"you have {KEYS_MAX} API keys and S3 keys already: revoke one first")
    rights = table.rights.get(principal.account)
    request.role = min(request.role, rights.role if rights else Role.NONE)  # type: ignore[assignment]
    if request.share and principal.grants is not None:
        shares = cluster.machine.read(lambda state: list(state.shares.all.values()))
        if not any(each.name == request.share and each.number in principal.grants for each in shares):
            raise NotFoundError(f"you have no share {request.share}: name one of yours, or none")


@operation(m.ACCOUNTS_REVOKE_OWN_KEY, Permission.CONNECT)
async def revoke_own_key(cluster: Cluster, principal: Principal, request: pb.RevokeKeyRequest) -> Empty:
    """Revoke one of the caller's keys. Raises NotFoundError."""
    request.name = own_key_name(principal, request.name)
    await accounts.revoke_key(cluster, principal, request)
    cluster.trail.add(
        RecordKind.ADMIN, principal, f"{m.ACCOUNTS_REVOKE_OWN_KEY.short_name} name={request.name}"
    )
    return Empty()


@operation(m.ACCOUNTS_END_OWN_LINKS, Permission.CONNECT)
async def end_own_links(cluster: Cluster, principal: Principal, _: Empty) -> Empty:
    """End all sharing links of the caller, also those that its API keys have made."""
    name = _own_name(principal)
    cluster.machine.change(lambda state: decide_end_links(state, name))
    await accounts.wait_known(cluster)
    cluster.trail.add(RecordKind.ADMIN, principal, m.ACCOUNTS_END_OWN_LINKS.short_name)
    return Empty()


@operation(m.ACCOUNTS_ADD_OWN_LINK, Permission.CONNECT)
async def add_own_link(cluster: Cluster, principal: Principal, request: pb.LinkRecord) -> pb.LinkRecord:
    """Record a sharing link if that is possible now. A link works without a record, too."""
    name, number = _own_name(principal, keys_too=True), secrets.token_hex(8)
    if cluster.nodes.blocking(Feature.LINK_RECORDS):  # an older server would refuse a recorded link
        return pb.LinkRecord()
    machine = cluster.machine
    record = Login(number, name, link_key(name, number), machine.now_ns(), request.until_ns, request.note)
    deletion_ns = deletion_time_ns(record.made_ns)
    try:
        if not machine.change(lambda state: decide_add_link(state, record, deletion_ns)).events:
            return pb.LinkRecord()
    except NoSpaceError:
        return pb.LinkRecord()
    await machine.log.wait_durable(machine.sequence)
    return _link_message(record)


@operation(m.ACCOUNTS_END_OWN_LINK, Permission.CONNECT)
async def end_own_link(cluster: Cluster, principal: Principal, request: pb.EndLinkRequest) -> Empty:
    """Revoke one of the caller's sharing links. Raises NotFoundError."""
    name, machine = _own_name(principal), cluster.machine
    machine.change(lambda state: decide_end_link(state, name, request.number))
    await machine.log.wait_durable(machine.sequence)
    cluster.trail.add(
        RecordKind.ADMIN, principal, f"{m.ACCOUNTS_END_OWN_LINK.short_name} number={request.number}"
    )
    return Empty()


@operation(m.ACCOUNTS_LIST_LINKS, Permission.VIEW)
async def list_links(cluster: Cluster, _: Principal, request: pb.ListLinksRequest) -> pb.ListLinksReply:
    """The recorded links of an account. Only a web server can read their notes. Raises NotFoundError."""

    def find(state: StateView) -> list[Login]:
        name = existing_account(state, request.account).name
        if not request.number:
            return state.accounts.links(name)
        record = state.accounts.login(link_key(name, request.number))
        return [] if record is None else [record]

    now_ns = cluster.machine.now_ns()
    found = cluster.machine.read(find)
    return pb.ListLinksReply(links=[_link_message(each) for each in found if now_ns < each.until_ns])


def _link_message(record: Login) -> pb.LinkRecord:
    return pb.LinkRecord(
        number=record.number, note=record.address, made_ns=record.made_ns, until_ns=record.until_ns
    )
