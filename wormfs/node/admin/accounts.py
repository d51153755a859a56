"""Accounts of people and programs, their API keys, and who is logged in."""

import secrets
from collections.abc import Callable

import trio

from wormfs.core.account_changes import (
    decide_add_account,
    decide_end_logins,
    decide_make_key,
    decide_remove_account,
    decide_revoke_key,
    decide_set_password,
    existing_account,
)
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.accounts import Account, check_validity, highest_role, key_text
from wormfs.core.auth.identities import Kind, check_name, user_uri
from wormfs.core.auth.rights import ApiKey, Rights
from wormfs.core.auth.s3_keys import is_s3_key
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.core.features import Feature
from wormfs.core.objects.buckets import created_by, decide_forget_creator
from wormfs.core.objects.grantees import id_after
from wormfs.core.shares.membership import share_named
from wormfs.core.state import Decision
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.access import end_sessions
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.access_messages import api_key_message, requested_role, rights_message, user_record
from wormfs.rpc.account_messages import account_message, login_message
from wormfs.rpc.v1 import accounts_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.security.clock_jump import deletion_time_ns
from wormfs.security.passwords import check_hash

_SECRET_BYTES = 32
_KEY_MAX_S = 10 * 366 * 86400
_KNOWN_S = 5.0
"""After this time nodes that did not fetch the access table have other problems."""
_LOOK_S = 0.1


@operation(m.ACCOUNTS_ADD_ACCOUNT, Permission.ADMINISTER)
async def add_account(cluster: Cluster, _: Principal, request: pb.AddAccountRequest) -> pb.Account:
    """Make an account. Raises ExistsError, InvalidError."""
    cluster.master.formats.require(Feature.ACCOUNTS, UnavailableError)
    if request.creates_buckets:
        cluster.master.formats.require(Feature.S3_RIGHTS)
    check_name(request.name, "user")
    if request.password_hash:
        check_hash(request.password_hash)
    account = Account(request.name, request.password_hash, cluster.machine.now_ns())
    user = user_record(request.user) if request.HasField("user") else None
    rights = Rights(account.identity, requested_role(request.role), all_files=user is not None, user=user)
    rights = rights._replace(creates_buckets=request.creates_buckets)
    machine = cluster.machine

    def decide(state: SqliteState) -> Decision:
        added = decide_add_account(state, account, rights)
        forgotten = decide_forget_creator(state, machine.next_place(), account.name)
        return forgotten._replace(events=(*forgotten.events, *added.events))

    if machine.read(lambda state: not state.accounts.get(account.name) and created_by(state, account.name)):
        await cluster.master.admit_to_names()
    await cluster.master.recall(machine.change(decide).touched)
    await wait_known(cluster)
    return _shown(account)


@operation(m.ACCOUNTS_SET_PASSWORD, Permission.ADMINISTER)
async def set_password(cluster: Cluster, _: Principal, request: pb.SetPasswordRequest) -> pb.Account:
    """Change a password. Raises NotFoundError, InvalidError."""
    if request.password_hash:
        check_hash(request.password_hash)
    await _change(cluster, lambda state: decide_set_password(state, request.name, request.password_hash))
    return _shown(cluster.machine.read(lambda state: existing_account(state, request.name)))


@operation(m.ACCOUNTS_LIST_ACCOUNTS, Permission.VIEW)
async def list_accounts(cluster: Cluster, _: Principal, __: pb.ListAccountsRequest) -> pb.ListAccountsReply:
    """All accounts, without passwords."""
    accounts = cluster.machine.read(lambda state: state.accounts.all())
    table = cluster.machine.cluster.access
    rights = [table.rights[account.identity] for account in accounts]
    return pb.ListAccountsReply(
        accounts=map(_shown, accounts),
        rights=map(rights_message, rights),
        marks=[account.mark for account in accounts],
        oidc_users=[account.name for account in accounts if account.is_oidc],
        grantee_ids=map(id_after, cluster.machine.read(lambda state: state.accounts.removals())),
    )


@operation(m.ACCOUNTS_REMOVE_ACCOUNT, Permission.ADMINISTER)
async def remove_account(cluster: Cluster, _: Principal, request: pb.RemoveAccountRequest) -> Empty:
    """Remove an account. Raises NotFoundError, BusyError."""
    cluster.hosting.check_removable(request.name)
    await _change(cluster, lambda state: decide_remove_account(state, request.name))
    cluster.hosting.payers_changed()
    end_sessions(cluster, f"{Kind.USER}/{request.name}")
    return Empty()


@operation(m.ACCOUNTS_CREATE_KEY, Permission.ADMINISTER)
async def create_key(cluster: Cluster, _: Principal, request: pb.CreateKeyRequest) -> pb.CreateKeyReply:
    """Make an API key. Raises NotFoundError, ExistsError, InvalidError."""
    secret = secrets.token_urlsafe(_SECRET_BYTES)
    key = requested_key(cluster, request, hash_secret(secret))
    await _change(cluster, lambda state: decide_make_key(state, key, deletion_time_ns(key.made_ns)))
    return pb.CreateKeyReply(text=key_text(key.name, secret), api_key=api_key_message(_without_hash(key)))


def requested_key(cluster: Cluster, request: pb.CreateKeyRequest, secret_hash: str) -> ApiKey:
    """The record of a new key. Raises InvalidError, NotFoundError."""
    if "/" not in request.name:
        raise InvalidError(f"{request.name!r} cannot name an API key: write USER/NAME, such as anna/backup")
    user_uri(request.name)  # raises InvalidError
    check_validity(request.valid_s, _KEY_MAX_S)
    now_ns = cluster.machine.now_ns()
    key = ApiKey(
        request.name,
        secret_hash,
        now_ns,
        now_ns + request.valid_s * 10**9,
        requested_role(request.role),
        request.read_only,
    )
    if request.share:
        number = cluster.machine.read(lambda state: share_named(state, request.share)).number
        key = key._replace(share=number)
    return key._replace(role=highest_role(key))  # nodes of an older release go by the stored role


@operation(m.ACCOUNTS_LIST_KEYS, Permission.VIEW)
async def list_keys(cluster: Cluster, _: Principal, __: pb.ListKeysRequest) -> pb.ListKeysReply:
    """All API keys except S3 keys, without hashes of their secrets."""
    keys = [key for key in cluster.machine.cluster.access.api_keys.values() if not is_s3_key(key)]
    return pb.ListKeysReply(api_keys=[api_key_message(_without_hash(key)) for key in keys])


@operation(m.ACCOUNTS_REVOKE_KEY, Permission.ADMINISTER)
async def revoke_key(cluster: Cluster, _: Principal, request: pb.RevokeKeyRequest) -> Empty:
    """Revoke an API key. Raises NotFoundError."""
    await _change(cluster, lambda state: decide_revoke_key(state, request.name))
    end_sessions(cluster, f"{Kind.USER}/{request.name}")
    return Empty()


@operation(m.ACCOUNTS_LIST_LOGINS, Permission.VIEW)
async def list_logins(cluster: Cluster, _: Principal, request: pb.ListLoginsRequest) -> pb.ListLoginsReply:
    """Who is logged in now."""
    now_ns = cluster.machine.now_ns()
    logins = cluster.machine.read(lambda state: state.accounts.logins(request.account))
    shown = [each._replace(secret_hash="") for each in logins if now_ns < each.until_ns]
    return pb.ListLoginsReply(logins=map(login_message, shown))


@operation(m.ACCOUNTS_END_LOGINS, Permission.ADMINISTER)
async def end_logins(cluster: Cluster, _: Principal, request: pb.EndLoginsRequest) -> pb.ListLoginsReply:
    """Log somebody out. Raises NotFoundError."""
    logins = cluster.machine.read(lambda state: state.accounts.logins(request.account))
    await _change(cluster, lambda state: decide_end_logins(state, request.account, request.number))
    ended = [each._replace(secret_hash="") for each in logins if request.number in ("", each.number)]
    return pb.ListLoginsReply(logins=map(login_message, ended))


async def _change(cluster: Cluster, decide: Callable[[SqliteState], Decision]) -> None:
    cluster.machine.change(decide)
    await wait_known(cluster)


async def wait_known(cluster: Cluster) -> None:
    """Return when all changes are durable, and count on all nodes that are online: after a second or two."""
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    cluster.access.take(cluster.machine.cluster.access)
    version = cluster.machine.cluster.access.version
    with trio.move_on_after(_KNOWN_S):
        while cluster.nodes.lacks_access(version):  # noqa: ASYNC110 - heartbeats tell
            await trio.sleep(_LOOK_S)


def _shown(account: Account) -> pb.Account:
    return account_message(account._replace(password_hash=""))


def _without_hash(key: ApiKey) -> ApiKey:
    return key._replace(secret_hash="", role=highest_role(key))
