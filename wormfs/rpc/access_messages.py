"""Converts the access table and principals to and from their messages (access.proto)."""

from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.bucket_rights import BucketRights
from wormfs.core.auth.permissions import User
from wormfs.core.auth.rights import AccessTable, ApiKey, CapabilityKey, Rights, Role, ShareGrant
from wormfs.core.errors import InvalidError
from wormfs.core.features import Feature
from wormfs.rpc.v1 import access_pb2, cluster_pb2, people_pb2, retention_pb2, s3_keys_pb2, snapshots_pb2


def _user_message(user: User) -> access_pb2.MappedUser:
    return access_pb2.MappedUser(uid=user.uid, gid=user.gid, groups=sorted(user.groups - {user.gid}))


def user_record(message: access_pb2.MappedUser) -> User:
    """A user from the message."""
    return User(message.uid, message.gid, frozenset((message.gid, *message.groups)))


def rights_message(rights: Rights) -> access_pb2.Rights:
    """An identity's rights."""
    message = access_pb2.Rights(
        identity=rights.identity,
        role=int(rights.role),  # type: ignore[arg-type]
        all_files=rights.all_files,
        shares=[access_pb2.ShareGrant(**grant._asdict()) for grant in rights.shares],
        revoked_s=rights.revoked_s,
        creates_buckets=rights.creates_buckets,
    )
    if rights.user is not None:
        message.user.CopyFrom(_user_message(rights.user))
    return message


def rights_record(message: access_pb2.Rights) -> Rights:
    """An identity's rights from their message."""
    shares = tuple(
        ShareGrant(
            grant.share,
            grant.read_only,
            grant.uid if grant.HasField("uid") else None,
            grant.gid if grant.HasField("gid") else None,
            grant.manage,
        )
        for grant in message.shares
    )
    return Rights(
        message.identity,
        Role(message.role),
        message.all_files,
        shares,
        user_record(message.user) if message.HasField("user") else None,
        message.revoked_s,
        message.creates_buckets,
    )


def person_message(person: Principal) -> people_pb2.Person:
    """A resolved principal, for the processes that serve HTTP."""
    shares = tuple((person.grants or {}).values())
    rights = Rights(person.short, Role.NONE, person.grants is None, shares, person.user)
    return people_pb2.Person(
        rights=rights_message(rights), permissions=person.permissions.value, issued_s=person.issued_s
    )


def api_key_message(key: ApiKey) -> access_pb2.ApiKey:
    """An API key."""
    return access_pb2.ApiKey(**key._asdict())


def api_key_record(message: access_pb2.ApiKey) -> ApiKey:
    """An API key from its message."""
    values = {name: getattr(message, name) for name in ApiKey._fields}
    manage = message.manage if message.HasField("manage") else None
    values.update(role=Role(message.role), manage=manage)
    return ApiKey(**values)


def bucket_rights_message(rights: BucketRights) -> s3_keys_pb2.BucketRights:
    """What a key may do with buckets."""
    return s3_keys_pb2.BucketRights(**rights._asdict())


def bucket_rights_record(message: s3_keys_pb2.BucketRights) -> BucketRights:
    """The reverse of `bucket_rights_message`."""
    return BucketRights(message.manages_all, frozenset(message.granted), message.account, message.creates)


_OF_SNAPSHOTS = (
    retention_pb2.ChangeLockRequest,
    snapshots_pb2.CreateSnapshotRequest,
    snapshots_pb2.DeleteSnapshotRequest,
    snapshots_pb2.DiffRequest,
    snapshots_pb2.ListSnapshotsRequest,
    snapshots_pb2.RestoreRequest,
    snapshots_pb2.SetScheduleRequest,
)


def feature_for(request: object) -> Feature | None:
    """The feature of fields that a master of release 0.5.0 would ignore.

    It would make a key without limits, or delete the cluster's snapshot in place of a share's. So the sender
    checks, too, that the feature is enabled.
    """
    if isinstance(request, _OF_SNAPSHOTS):
        return Feature.SHARE_SNAPSHOTS if request.share or getattr(request, "note", "") else None
    if isinstance(request, cluster_pb2.SetPolicyRequest):
        return Feature.TOPOLOGY if request.policy.disk_class or request.policy.cold.ListFields() else None
    is_new = isinstance(request, s3_keys_pb2.CreateS3KeyRequest) and (
        request.HasField("manage") or request.policy or request.access_key or request.secret_key
    )
    return Feature.S3_RIGHTS if is_new else None


def table_message(table: AccessTable) -> access_pb2.AccessTable:
    """The whole table."""
    return access_pb2.AccessTable(
        version=table.version,
        enforced=table.enforced,
        closing=table.closing,
        rights=[rights_message(each) for each in table.rights.values()],
        trusted=table.trusted,
        capability_key=table.capability_key,
        keys=[access_pb2.CapabilityKey(number=key.number, secret=key.secret) for key in table.keys],
        api_keys=map(api_key_message, table.api_keys.values()),
    )


def table_record(message: access_pb2.AccessTable) -> AccessTable:
    """The whole table from its message."""
    rights = {each.identity: rights_record(each) for each in message.rights}
    keys = tuple(CapabilityKey(key.number, key.secret) for key in message.keys)
    return AccessTable(
        message.version,
        message.enforced,
        rights,
        message.trusted,
        message.capability_key,
        keys,
        message.closing,
        {each.name: api_key_record(each) for each in message.api_keys},
    )


def asker_message(principal: Principal) -> access_pb2.Asker:
    """A principal, for the master: without permissions, which the master looks up itself."""
    message = access_pb2.Asker(
        address=principal.address,
        identity=principal.identity,
        link=principal.link.value,  # type: ignore[arg-type]
        issued_s=principal.issued_s,
    )
    if principal.user is not None:
        message.user.CopyFrom(_user_message(principal.user))
    if principal.through is not None:
        message.through.CopyFrom(asker_message(principal.through))
    return message


def asker_record(message: access_pb2.Asker) -> Principal:
    """A principal from the message. Whoever takes it must resolve its permissions."""
    return Principal(
        message.address,
        message.identity,
        user=user_record(message.user) if message.HasField("user") else None,
        link=Link(message.link),
        issued_s=message.issued_s,
        through=asker_record(message.through) if message.HasField("through") else None,
    )


def requested_role(number: int) -> Role:
    """The role in a request. Raises InvalidError."""
    try:
        return Role(number)
    except ValueError:
        raise InvalidError("the request needs a role: none, viewer, operator or admin") from None
