"""S3 keys, for administrators, for their owners, and for the gateways that check signatures."""

import secrets

from wormfs.audit.records import RecordKind
from wormfs.core.account_changes import decide_make_key
from wormfs.core.auth.access import Link, Permission, Principal, resolve
from wormfs.core.auth.accounts import highest_role, may_manage, rights_with_key
from wormfs.core.auth.bucket_rights import bucket_rights
from wormfs.core.auth.identities import Kind, user_uri
from wormfs.core.auth.rights import AccessTable, ApiKey
from wormfs.core.auth.s3_keys import (
    ACCESS_KEY_RANDOM_BYTES,
    UNKNOWN_KEY,
    access_key_from,
    check_imported,
    credential_of,
    find_s3_key,
    is_s3_key,
    s3_keys,
)
from wormfs.core.errors import InvalidError, NotFoundError, RefusedError, UnknownCallerError
from wormfs.core.objects.bucket_names import with_peers_shares
from wormfs.core.objects.grantees import grantee_id
from wormfs.core.objects.policy import (
    POLICY_MAX_BYTES,
    SHORT_POLICY_MAX_BYTES,
    key_policy,
    split_aliases,
)
from wormfs.core.objects.policy_checks import new_key_policy
from wormfs.node.admin import accounts, own_account
from wormfs.node.admin.node_reports import online_gateways
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.access_messages import bucket_rights_message, feature_for, person_message, requested_role
from wormfs.rpc.v1 import s3_keys_pb2 as pb
from wormfs.rpc.v1.access_pb2 import ROLE_ADMIN
from wormfs.rpc.v1.accounts_pb2 import CreateKeyRequest, RevokeKeyRequest
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.security.clock_jump import deletion_time_ns

_SECRET_BYTES = 20
"""As 40 hexadecimal digits, which need no quotes in a shell or a URL."""
_VALID_S = 3653 * 86400
"""Ten years: S3 clients expect keys that do not expire."""


@operation(m.S3KEYS_CREATE_S3_KEY, Permission.ADMINISTER)
async def create_s3_key(
    cluster: Cluster, _: Principal, request: pb.CreateS3KeyRequest
) -> pb.CreateS3KeyReply:
    """Make or import a key. Raises NotFoundError, ExistsError, InvalidError, and as `ensure_cluster_key`."""
    if "/" not in request.name:
        request.name += f"/{_new_name()}"
    _check(cluster, request, POLICY_MAX_BYTES)
    await cluster.master.share_keys.ensure_cluster_key()
    return await _create(cluster, _with_defaults(request), request)


@operation(m.S3KEYS_CREATE_OWN_S3_KEY, Permission.CONNECT)
async def create_own_s3_key(
    cluster: Cluster, principal: Principal, request: pb.CreateS3KeyRequest
) -> pb.CreateS3KeyReply:
    """Make a key with the caller's present role at most. Raises BusyError, and as `create_s3_key`."""
    request.name = own_account.own_key_name(principal, request.name or _new_name())
    if request.access_key or request.secret_key:  # a user could take the access key of another one
        raise RefusedError("only an administrator imports S3 keys")
    _check(cluster, request, SHORT_POLICY_MAX_BYTES)
    await cluster.master.share_keys.ensure_cluster_key()
    wanted = _with_defaults(request)
    own_account.limit_own_key(cluster, principal, wanted)  # no wait from here to the change: it counts keys
    made = await _create(cluster, wanted, request)
    what = f"{m.S3KEYS_CREATE_OWN_S3_KEY.short_name} name={wanted.name}"
    cluster.trail.add(RecordKind.ADMIN, principal, what)
    return made


def _new_name() -> str:
    return f"key-{secrets.token_hex(4)}"


def _check(cluster: Cluster, request: pb.CreateS3KeyRequest, policy_max_bytes: int) -> None:
    """Check what only S3 keys have, and compact the policy. Raises InvalidError, NotSupportedError."""
    if feature := feature_for(request):
        cluster.master.formats.require(feature)
    if request.manage and request.read_only:
        raise InvalidError("a key cannot be read-only and manage buckets: leave one of them out")
    if request.access_key or request.secret_key:
        check_imported(request.access_key, request.secret_key)
    if request.policy:
        request.policy = new_key_policy(request.policy, policy_max_bytes, request.share)
        if not request.HasField("manage") and key_policy(request.policy).withholds_objects:
            request.manage = False


def _with_defaults(request: pb.CreateS3KeyRequest) -> CreateKeyRequest:
    return CreateKeyRequest(
        name=request.name,
        valid_s=request.valid_s or _VALID_S,
        role=request.role or ROLE_ADMIN,
        read_only=request.read_only,
        share=request.share,
    )


async def _create(
    cluster: Cluster, common: CreateKeyRequest, request: pb.CreateS3KeyRequest
) -> pb.CreateS3KeyReply:
    access_key = request.access_key or access_key_from(secrets.token_bytes(ACCESS_KEY_RANDOM_BYTES))
    secret = request.secret_key or secrets.token_hex(_SECRET_BYTES)
    credential = cluster.master.share_keys.wrap_s3_secret(access_key, secret)
    key = accounts.requested_key(cluster, common, credential.stored)
    key = key._replace(manage=request.manage if request.HasField("manage") else None, policy=request.policy)
    # A key for one share has no role, but `bucket_rights` needs the requested one if the key may manage.
    key = key._replace(role=requested_role(common.role) if key.manage else highest_role(key))
    cluster.machine.change(lambda state: decide_make_key(state, key, deletion_time_ns(key.made_ns)))
    shown = "" if request.secret_key else secret
    reply = pb.CreateS3KeyReply(key=_message(cluster, key), secret_key=shown, endpoints=_endpoints(cluster))
    await accounts.wait_known(cluster)
    return reply


@operation(m.S3KEYS_LIST_S3_KEYS, Permission.VIEW)
async def list_s3_keys(cluster: Cluster, principal: Principal, _: Empty) -> pb.ListS3KeysReply:
    """All S3 keys, without their secrets."""
    listed = _listed(cluster, "")
    for key in () if principal.sees_all_paths else listed.keys:
        key.policy = ""  # it names paths
    return listed


@operation(m.S3KEYS_LIST_OWN_S3_KEYS, Permission.CONNECT)
async def list_own_s3_keys(cluster: Cluster, principal: Principal, _: Empty) -> pb.ListS3KeysReply:
    """The caller's S3 keys."""
    return _listed(cluster, own_account.own_key_name(principal, ""))


def _listed(cluster: Cluster, prefix: str) -> pb.ListS3KeysReply:
    keys = s3_keys(cluster.machine.cluster.access)
    shown = [_message(cluster, key) for key in keys if key.name.startswith(prefix)]
    return pb.ListS3KeysReply(keys=shown, endpoints=_endpoints(cluster))


def _endpoints(cluster: Cluster) -> list[pb.S3Endpoint]:
    running = [each for each in online_gateways(cluster.nodes) if each.process_count]
    regions = {each.endpoint: each.region for each in running}  # servers may share a name
    return [pb.S3Endpoint(url=url, region=region) for url, region in regions.items()]


@operation(m.S3KEYS_REVOKE_S3_KEY, Permission.ADMINISTER)
async def revoke_s3_key(cluster: Cluster, principal: Principal, request: pb.RevokeS3KeyRequest) -> Empty:
    """Revoke a key. Raises NotFoundError."""
    name = _existing(cluster, "", request.name).name
    return await accounts.revoke_key(cluster, principal, RevokeKeyRequest(name=name))


@operation(m.S3KEYS_REVOKE_OWN_S3_KEY, Permission.CONNECT)
async def revoke_own_s3_key(cluster: Cluster, principal: Principal, request: pb.RevokeS3KeyRequest) -> Empty:
    """Revoke one of the caller's keys. Raises NotFoundError."""
    name = _existing(cluster, own_account.own_key_name(principal, ""), request.name).name
    return await own_account.revoke_own_key(cluster, principal, RevokeKeyRequest(name=name))


def _existing(cluster: Cluster, prefix: str, text: str) -> ApiKey:
    """The key with this name or access key, among those whose names begin with `prefix`."""
    table = cluster.machine.cluster.access
    key = table.api_keys.get(prefix + text.removeprefix(prefix)) or find_s3_key(table, text)
    if key is None or not is_s3_key(key) or not key.name.startswith(prefix):
        raise NotFoundError(UNKNOWN_KEY)
    return key


@operation(m.S3KEYS_FIND_S3_KEY, Permission.SERVE, audited=False)
async def find(cluster: Cluster, _: Principal, request: pb.FindS3KeyRequest) -> pb.FindS3KeyReply:
    """The secret and the present rights of a key. Raises UnknownCallerError, NoKeyError."""
    table = cluster.machine.cluster.access
    key = find_s3_key(table, request.access_key)
    if key is None:
        raise UnknownCallerError(UNKNOWN_KEY)
    if cluster.machine.now_ns() >= key.until_ns:
        raise UnknownCallerError("this S3 key has expired: make another one with `wormfs s3-key create`")
    if key.policy and not request.knows_policies:
        raise UnknownCallerError("this S3 key has a policy, which this server cannot check: upgrade it")
    person = _principal(key, table)
    if person.is_unauthenticated:
        raise UnknownCallerError("the user of this S3 key has no access any more")
    secret = cluster.master.share_keys.s3_secret(credential_of(key))
    return pb.FindS3KeyReply(
        secret_key=secret,
        person=person_message(person),
        is_limited=key.read_only or key.share > 0,
        buckets=bucket_rights_message(bucket_rights(person, table)),
        policy=cluster.machine.read(lambda state: with_peers_shares(state, key)).policy,
        until_ns=key.until_ns,
        grantee_id=cluster.machine.read(lambda state: grantee_id(state, key.account)),
    )


def _principal(key: ApiKey, table: AccessTable) -> Principal:
    return resolve(Principal("", user_uri(key.name), link=Link.TLS, issued_s=key.made_ns / 1e9), table)


def _message(cluster: Cluster, key: ApiKey) -> pb.S3Key:
    table = cluster.machine.cluster.access
    rights = rights_with_key(table.rights[f"{Kind.USER}/{key.account}"], key)
    message = pb.S3Key(
        name=key.name,
        access_key=credential_of(key).access_key,
        made_ns=key.made_ns,
        until_ns=key.until_ns,
        role=int(rights.role),  # type: ignore[arg-type]
        read_only=key.read_only,
        has_files=rights.all_files or bool(rights.shares),
        manage=may_manage(key),
        creates_buckets=bucket_rights(_principal(key, table), table).creates,
        has_policy=bool(key.policy),
        policy=split_aliases(key.policy)[0],
    )
    if key.share:
        share = cluster.machine.read(lambda state: state.shares.all.get(key.share))
        message.share = share.name if share is not None else "(removed)"
    return message
