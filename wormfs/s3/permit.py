"""Asks core/objects/access.py whether a request is allowed, and sends it to the master as that decided.

A decision may use a cached configuration. The master refuses a request with an old revision, and the decision
is then made again. So a change of a policy counts at once on all servers, and costs no round trip otherwise.
"""

from contextlib import suppress
from typing import Any, NamedTuple

from wormfs.client.filesystem import FileSystem
from wormfs.core.auth.access import Permission
from wormfs.core.auth.bucket_rights import NO_CREATING, NO_MANAGING
from wormfs.core.errors import AccessDeniedError, BucketChangedError, RefusedError, S3Error
from wormfs.core.objects.access import AccessReason, Requester, is_managing
from wormfs.core.objects.acl import BY_OBJECT_ACL
from wormfs.core.objects.changes import no_such_key
from wormfs.core.objects.policy import CALL, COPY_SOURCE, REQUEST_TAG, SOURCE_NAMES, BucketNames
from wormfs.core.objects.policy_words import CALL_ACTIONS
from wormfs.core.objects.records import NULL_VERSION, ObjectRecord, unpack_record
from wormfs.metadata.operations.index import BY_METHOD
from wormfs.metadata.operations.objects import needs_admin
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import objects_pb2 as pb
from wormfs.s3.call import Call, denied
from wormfs.s3.services import Bucket
from wormfs.s3.target import decoded, parse_pairs

BYPASS = "x-amz-bypass-governance-retention"
_TRIES = 100
"""A request is tried again only because another one has configured the bucket."""


class FoundVersion(NamedTuple):
    """A version of an object."""

    reply: pb.FindObjectReply
    record: ObjectRecord

    @property
    def size_bytes(self) -> int:
        """Its length."""
        return self.reply.attributes.size_bytes


async def allow(call: Call, action: str, *, fresh: bool = False) -> Permit:
    """Check an action on what the request's path names. Raises S3Error.

    `fresh`: needed if the handler answers from the bucket's configuration, without asking the master.
    """
    permit = Permit(call, action, call.target.bucket, call.target.key, call.version_id)
    await permit.check(fresh=fresh or BYPASS in call.headers)  # a retry does not decide the bypass again
    check_expected_owner(call, permit.bucket)
    return permit


def check_creating(call: Call, bucket: str) -> None:
    """Raise S3Error if the caller's policies forbid a new bucket. The master checks the rights of its key."""
    caller, context = call.caller, condition_keys(call)
    if caller is None or not caller.policies:
        return
    if not all(each.allows_creating(call.account, bucket, context) for each in caller.policies):
        raise denied("the policy of this key does not allow s3:CreateBucket here")
    if not caller.buckets.account:
        raise denied(NO_CREATING)


def is_listed(call: Call, bucket: BucketNames) -> bool:
    """Whether the caller's policies let ListBuckets show a bucket of its user."""
    policies = () if call.caller is None else call.caller.policies
    return all(each.shows(call.account, bucket, condition_keys(call)) for each in policies)


def check_expected_owner(call: Call, bucket: Bucket) -> None:
    """Raise S3Error if the request is meant for the bucket of somebody else."""
    if call.headers.get("x-amz-expected-bucket-owner", bucket.owner) != bucket.owner:
        raise denied("the bucket has another owner")


def condition_keys(call: Call, key: str = "", version_id: str = "") -> dict[str, str]:
    """What the conditions of policies can ask about a request."""
    headers, is_listing = call.headers, not key
    named = call.operation.replace("Object", "ObjectVersion") if version_id else call.operation
    found = {
        "aws:username": call.account or None,
        "aws:sourceip": call.exchange.sender.host,
        "aws:securetransport": str(call.exchange.sender.is_secure).lower(),
        "aws:referer": headers.get("referer"),
        "aws:useragent": headers.get("user-agent"),
        CALL: named if f"s3:{named.lower()}" in CALL_ACTIONS else None,
        "s3:versionid": version_id or None,
        **{f"s3:{name}": call.query.get(name) for name in ("prefix", "delimiter", "max-keys") if is_listing},
        **{f"s3:{name}": text for name, text in headers.items() if name.startswith(("x-amz-", "if-"))},
        **{REQUEST_TAG + name.lower(): text for name, text in parse_pairs(headers.get("x-amz-tagging", ""))},
        COPY_SOURCE: decoded(headers.get("x-amz-copy-source", "")).removeprefix("/") or None,
        SOURCE_NAMES: " ".join(call.source_names) or None,
    }
    return {name: value for name, value in found.items() if value is not None}


class Permit:
    """The right to one action. Call `check` first."""

    bucket: Bucket
    client: FileSystem

    def __init__(self, call: Call, action: str, bucket: str, key: str = "", version_id: str = "") -> None:
        self._plain_action = action
        self._call, self._name, self.key, self.version_id = call, bucket, key, version_id
        self.is_guest = False
        self.seen_change = 0
        """Not 0 if the decision depends on the object's ACL or tags, as they were at this change."""

    @property
    def _action(self) -> str:
        """As policies name it. Without versioning, the null version is the object itself."""
        action, version_id = self._plain_action, self.version_id
        is_version = self.key and version_id and (version_id != NULL_VERSION or self.bucket.record.versioning)
        if not is_version or action == "PutObject" or action.endswith(("Retention", "LegalHold")):
            return action
        return action.replace("Object", "ObjectVersion")

    async def check(self, *, fresh: bool = False) -> None:
        """Raise S3Error unless the action is allowed."""
        for attempt in range(_TRIES):
            if attempt:
                await self._call.refresh_rights()
            bucket = await self._call.services.bucket(self._name, fresh=fresh or attempt > 0)
            with suppress(BucketChangedError):
                if await self.is_allowed_in(bucket):
                    return
                if attempt:
                    break
        raise self._refusal()

    def _refusal(self) -> S3Error:
        who, action = self.requester(), self._action
        if self._call.caller is None:
            return denied("this needs a key")
        if is_managing(action, self.key) and who.may_write and not who.may_manage:
            return denied(NO_MANAGING)
        names, context = self.bucket.names, self._context()
        if not all(each.allows(who.account, action, names, self.key, context) for each in who.policies):
            return denied(f"the policy of this key does not allow s3:{action} here")
        return denied()

    async def is_allowed_in(self, bucket: Bucket) -> bool:
        """Decide by this configuration. Raises BucketChangedError."""
        self.bucket, self.seen_change = bucket, 0
        access = self.decide(self._action, self.key)
        needs_acl = access is AccessReason.DENIED and self._action in BY_OBJECT_ACL
        if self.key and (needs_acl or bucket.access.looks_at_tags(self.requester())):
            self.is_guest, self.client = True, await self._call.client(as_guest=True)
            request = pb.FindObjectRequest(key=self.key.encode(), version=self.version_id)
            try:
                found = await self._send(m.METADATA_FIND_OBJECT, request)
            except AccessDeniedError:
                return False
            record, self.seen_change = unpack_record(found.record), found.attributes.change
            access = self.decide(self._action, self.key, record)
            if needs_acl and (record.is_marker or not self.seen_change) and self._may_list():
                raise no_such_key(self.version_id)
        if access is AccessReason.DENIED:
            return False
        self.is_guest = access is AccessReason.GUEST
        self.client = await self._call.client(as_guest=self.is_guest)
        return True

    def decide(self, action: str, key: str, record: ObjectRecord | None = None, **more: str) -> AccessReason:
        """Decide on any action in the bucket. `more`: condition keys."""
        return self.bucket.access.decide(
            self.requester(), action, key, lambda: self._context() | more, record
        )

    def require_member(self, action: str) -> None:
        """Check a further action that the request implies, and that no guest may do."""
        if self.decide(action, self.key) is not AccessReason.MEMBER:
            raise denied()

    def _may_list(self) -> bool:
        """Only those who could list a key may learn that it is missing."""
        return self.decide("ListBucket", "", None, **{"s3:prefix": self.key}) is not AccessReason.DENIED

    def requester(self) -> Requester:
        """The caller, with its rights to this bucket."""
        caller = self._call.caller
        if caller is None:
            return Requester()
        rights = caller.person.rights
        grant = next((each for each in rights.shares if each.share == self.bucket.share), None)
        may_read = rights.all_files or grant is not None
        may_write = (
            may_read and Permission.WRITE in caller.person.permissions and not (grant and grant.read_only)
        )
        return Requester(
            self._call.account,
            may_read,
            may_write,
            caller.is_limited,
            caller.buckets.manages(self.bucket.share, self.bucket.record.owner),
            not caller.buckets.account,
            caller.policies,
            caller.grantee_id,
        )

    def _context(self) -> dict[str, str]:
        return condition_keys(self._call, self.key, self.version_id)

    async def _send(self, method: m.Method[Any, m.Reply], request: Any) -> m.Reply:
        request.bucket, request.scope.revision = self.bucket.root, self.bucket.record.revision
        request.scope.as_owner = self.is_guest
        # The master knows only the parent of a temporary key, which may be an admin.
        caller = self._call.caller
        if caller and caller.policies and needs_admin(request) and not caller.is_admin:
            raise RefusedError("this needs the role admin, and a key whose policy withholds nothing")
        session = self.client.session
        return (
            await (session.command if BY_METHOD[method].decide else session.query)(method, request)
        ).message

    async def ask(
        self, method: m.Method[m.Request, m.Reply], request: m.Request, *, retries: bool = True
    ) -> m.Reply:
        """Send a request about the bucket to the master. Raises WormError."""
        for attempt in range(_TRIES if retries else 0):
            try:
                return await self._send(method, request)
            except (BucketChangedError, RefusedError) as error:
                was_guest = self.is_guest
                await self._call.refresh_rights()
                await self.check(fresh=True)
                if attempt and isinstance(error, RefusedError):
                    raise
                if self.is_guest and not was_guest and BY_METHOD[method].decide:
                    raise BucketChangedError("the key's rights have changed: try again") from None
        return await self._send(method, request)

    async def find(self, *, with_content: bool = False, with_parts: bool = False) -> FoundVersion:
        """The object. Raises S3Error if it is missing, or a delete marker."""
        request = pb.FindObjectRequest(
            key=self.key.encode(), version=self.version_id, with_content=with_content, with_parts=with_parts
        )
        reply = await self.ask(m.METADATA_FIND_OBJECT, request)
        record = unpack_record(reply.record)
        if record.is_marker or not reply.HasField("attributes"):
            if self.is_guest and not self._may_list():
                raise denied()
            self._call.reply_headers["x-amz-delete-marker"] = str(record.is_marker).lower()
            if record.is_marker:
                self._call.reply_headers["x-amz-version-id"] = record.version or NULL_VERSION
            if record.is_marker and self.version_id:
                raise S3Error.of("MethodNotAllowed", "this version is a delete marker")
            raise no_such_key(self.version_id)
        depends = (
            self.seen_change or "Acl" in self._action or self.bucket.access.looks_at_tags(self.requester())
        )
        if depends and self.decide(self._action, self.key, record) is AccessReason.DENIED:
            raise denied()
        return FoundVersion(reply, record)

    async def update(self, request: pb.UpdateObjectRequest) -> None:
        """Change a property of the object."""
        request.key, request.version, request.change = self.key.encode(), self.version_id, self.seen_change
        if version_id := (await self.ask(m.METADATA_UPDATE_OBJECT, request)).id:
            self._call.reply_headers["x-amz-version-id"] = version_id

    async def configure(self, **changes: Any) -> None:
        """Change the bucket. `changes`: fields of ConfigureBucketRequest."""
        await self.ask(m.METADATA_CONFIGURE_BUCKET, pb.ConfigureBucketRequest(**changes))
