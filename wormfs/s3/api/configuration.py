"""The configuration of buckets: versioning, and documents that are checked and then stored whole.

SSE-S3 is how S3 shows an encrypted share; a bucket has no other kind of default encryption.
"""

import secrets
from collections.abc import Callable
from typing import NamedTuple
from xml.etree.ElementTree import SubElement, tostring

from wormfs.core.errors import S3Error
from wormfs.core.objects import configuration_checks as checks
from wormfs.core.objects import lifecycle
from wormfs.core.objects.access import OWNER_ENFORCED, parse_ownership
from wormfs.core.objects.bucket_names import under_present_name
from wormfs.core.objects.documents import malformed, not_implemented, parse_xml
from wormfs.core.objects.grantees import with_principals
from wormfs.core.objects.policy import parse_policy
from wormfs.core.objects.policy_checks import check_bucket_policy
from wormfs.rpc import methods as m
from wormfs.rpc.v1.buckets_pb2 import BucketRequest
from wormfs.s3.api.headers import AES256, check_cold_policy
from wormfs.s3.call import Call, denied
from wormfs.s3.cors import parse_cors
from wormfs.s3.permit import allow
from wormfs.s3.replies import document, element
from wormfs.s3.services import Bucket

_ROOT, _DEFAULT = "ServerSideEncryptionConfiguration", "ApplyServerSideEncryptionByDefault"


class Document(NamedTuple):
    """One kind of document, with its three handlers."""

    subresource: str
    name: str  # of its calls, after Get, Put or Delete
    action: str  # in policies, after Get or Put
    missing: str  # the code of the error
    checked: Callable[[bytes, Bucket], bytes]  # returns what to store

    async def get(self, call: Call) -> None:
        """Send it."""
        bucket = (await allow(call, f"Get{self.action}", fresh=True)).bucket
        if self.subresource not in bucket.details.documents:
            raise S3Error.of(self.missing, f"the bucket has no {self.subresource} configuration")
        body = bucket.details.documents[self.subresource]
        if self.subresource == "policy":
            call.reply_headers["Content-Type"] = "application/json"
            body = await _as_shown(call, body, bucket)
        await call.respond(body)

    async def put(self, call: Call) -> None:
        """Replace it."""
        permit = await allow(call, f"Put{self.action}", fresh=True)
        body = self.checked(await call.body(), permit.bucket)
        if self.subresource == "policy" and _admits_users(body):
            body = with_principals(body, (await call.services.grantees()).id_of)
            parse_policy(body)  # ids are longer than names
        await permit.configure(documents={self.subresource: body})
        await call.respond(status=204 if self.subresource in ("policy", "tagging") else 200)

    async def delete(self, call: Call) -> None:
        """Remove it."""
        verb = "Delete" if self.subresource == "policy" else "Put"  # as AWS names the actions
        await (await allow(call, verb + self.action)).configure(documents={self.subresource: b""})
        await call.respond(status=204)


def _checked_by(*steps: Callable[[bytes], object]) -> Callable[[bytes, Bucket], bytes]:
    def checked(body: bytes, _: Bucket) -> bytes:
        for step in steps:
            step(body)
        return body

    return checked


def _policy(body: bytes, bucket: Bucket) -> bytes:
    statements = check_bucket_policy(body, bucket.name)
    if any(each.is_public for each in statements) and "BlockPublicPolicy" in bucket.access.blocks:
        raise denied("the bucket blocks public policies")
    return body


def _admits_users(policy: bytes) -> bool:
    return any(each.admits_users for each in parse_policy(policy))


async def _as_shown(call: Call, policy: bytes, bucket: Bucket) -> bytes:
    """With the present names of the bucket and of users, so that it can be changed and stored again."""
    try:
        admits_users = _admits_users(policy)
    except S3Error:  # root on a mount can store anything
        return policy
    if admits_users:
        policy = with_principals(policy, (await call.services.grantees()).shown)
    return under_present_name(policy, bucket.names)


def _ownership(body: bytes, bucket: Bucket) -> bytes:
    checks.check_ownership(body)
    if parse_ownership(body) == OWNER_ENFORCED and bucket.access.acl:
        raise S3Error.of("InvalidBucketAclWithObjectOwnership", "make the bucket's ACL private first")
    return body


def _lifecycle(body: bytes, bucket: Bucket) -> bytes:
    checks.check_lifecycle(body)
    if any(rule.transitions for rule in lifecycle.parse_lifecycle(body)):
        check_cold_policy(bucket)
    root = parse_xml(body, *lifecycle.ROOTS)
    for rule in root:
        if rule.find("ID") is None:
            SubElement(rule, "ID").text = secrets.token_hex(8)
    return document(lifecycle.ROOTS[0], *[tostring(rule, "unicode").replace("\r", "&#13;") for rule in root])


DOCUMENTS = (
    Document(
        "cors",
        "BucketCors",
        "BucketCORS",
        "NoSuchCORSConfiguration",
        _checked_by(checks.check_cors, parse_cors),
    ),
    Document(
        "lifecycle", "BucketLifecycle", "LifecycleConfiguration", "NoSuchLifecycleConfiguration", _lifecycle
    ),
    Document("policy", "BucketPolicy", "BucketPolicy", "NoSuchBucketPolicy", _policy),
    Document("tagging", "BucketTagging", "BucketTagging", "NoSuchTagSet", _checked_by(checks.check_tagging)),
    Document(
        "ownershipControls",
        "BucketOwnershipControls",
        "BucketOwnershipControls",
        "OwnershipControlsNotFoundError",
        _ownership,
    ),
    Document(
        "publicAccessBlock",
        "PublicAccessBlock",
        "BucketPublicAccessBlock",
        "NoSuchPublicAccessBlockConfiguration",
        _checked_by(checks.check_public_access_block),
    ),
)


async def get_versioning(call: Call) -> None:
    """GetBucketVersioning."""
    bucket = (await allow(call, "GetBucketVersioning", fresh=True)).bucket
    await call.respond(document("VersioningConfiguration", Status=bucket.record.versioning or None))


async def put_versioning(call: Call) -> None:
    """PutBucketVersioning."""
    permit, root = (
        await allow(call, "PutBucketVersioning"),
        await call.configuration("VersioningConfiguration"),
    )
    if root.findtext("MfaDelete", "Disabled") != "Disabled":
        raise not_implemented("MFA delete")
    if not (status := root.findtext("Status")):
        raise malformed("VersioningConfiguration needs Status")
    await permit.configure(versioning=status)
    await call.respond()


async def get_policy_status(call: Call) -> None:
    """GetBucketPolicyStatus."""
    bucket = (await allow(call, "GetBucketPolicyStatus", fresh=True)).bucket
    await call.respond(document("PolicyStatus", IsPublic=bucket.access.is_public))


async def preflight(call: Call) -> None:
    """A browser's OPTIONS request. The gateway has added the CORS headers, if a rule allows it."""
    if not {"origin", "access-control-request-method"} <= call.headers.keys():
        raise S3Error.of("BadRequest", "a preflight needs Origin and Access-Control-Request-Method")
    if "Access-Control-Allow-Origin" not in call.reply_headers:
        raise S3Error.of(
            "AccessForbidden", "no CORS rule allows this request: give the bucket one, or set s3.cors_origins"
        )
    await call.respond()


async def get_encryption(call: Call) -> None:
    """GetBucketEncryption."""
    if not (await allow(call, "GetEncryptionConfiguration", fresh=True)).bucket.details.encrypted:
        raise S3Error.of(f"{_ROOT}NotFoundError", "the share is not encrypted")
    await call.respond(document(_ROOT, element("Rule", element(_DEFAULT, SSEAlgorithm=AES256))))


async def put_encryption(call: Call) -> None:
    """PutBucketEncryption. The master encrypts only an empty bucket, so none has plain objects."""
    bucket = (await allow(call, "PutEncryptionConfiguration", fresh=True)).bucket
    root = await call.configuration(_ROOT)
    algorithm = root.findtext(f"Rule/{_DEFAULT}/SSEAlgorithm", "").strip()
    if algorithm != AES256 and not algorithm.startswith("aws:"):
        raise malformed(f"give one Rule with the SSEAlgorithm {AES256}")
    if algorithm != AES256:
        raise not_implemented(f"other encryption than {AES256}")
    if root.findtext(f"Rule/{_DEFAULT}/KMSMasterKeyID"):
        raise S3Error.of("InvalidArgument", f"{AES256} takes no KMSMasterKeyID")
    if any(each.text not in ("NONE", "SSE-C") for each in root.iter("EncryptionType")):
        raise malformed("an EncryptionType is NONE or SSE-C")
    if not bucket.details.encrypted:
        await call.visitor().call(m.BUCKETS_ENCRYPT_BUCKET, BucketRequest(name=bucket.name))
    await call.respond()


async def delete_encryption(call: Call) -> None:
    """DeleteBucketEncryption. As on AWS, it goes back to the default: SSE-S3 stays on where it is on."""
    await allow(call, "PutEncryptionConfiguration", fresh=True)
    await call.respond(status=204)
