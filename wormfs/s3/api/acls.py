"""The ACLs of buckets and objects, in headers and in XML. core/objects/acl.py says what they allow."""

from collections.abc import Mapping
from xml.etree.ElementTree import Element

from wormfs.core.errors import S3Error
from wormfs.core.objects.access import OWNER_ENFORCED, OWNER_PREFERRED, Access, BucketAccess
from wormfs.core.objects.acl import (
    ALL_ACCOUNTS,
    EVERYBODY,
    PERMISSIONS,
    Grant,
    canned_acl,
    is_public_acl,
    pack_acl,
    unpack_acl,
)
from wormfs.core.objects.documents import not_implemented, required
from wormfs.rpc.v1.objects_pb2 import UpdateObjectRequest
from wormfs.s3.call import Call, denied
from wormfs.s3.permit import Permit, allow
from wormfs.s3.replies import account_element, document, element, fields

_GROUPS = {
    EVERYBODY: "http://acs.amazonaws.com/groups/global/AllUsers",
    ALL_ACCOUNTS: "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
}
_XSI = 'xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"'
_GRANT_HEADERS = {f"x-amz-grant-{each.lower().replace('_', '-')}": each for each in PERMISSIONS}


def has_acl_headers(headers: Mapping[str, str]) -> bool:
    """Whether a request asks for another ACL than the default."""
    return headers.get("x-amz-acl", "") not in ("", "private") or not headers.keys().isdisjoint(
        _GRANT_HEADERS
    )


def _grantee(kind: str, text: str) -> str:
    if kind == "id" and text not in _GROUPS:
        return text
    if kind == "emailaddress":
        raise S3Error.of("UnresolvableGrantByEmailAddress", "accounts have no addresses: give the name as ID")
    for group, uri in _GROUPS.items():
        if (kind, text) == ("uri", uri):
            return group
    raise not_implemented("other grantees than accounts, AllUsers and AuthenticatedUsers")


def _header_grants(headers: Mapping[str, str], owner: str, bucket_owner: str) -> list[Grant]:
    grants = []
    for name, permission in _GRANT_HEADERS.items():
        for each in headers[name].split(",") if name in headers else ():
            kind, _, text = each.partition("=")
            grants.append(Grant(_grantee(kind.strip().lower(), text.strip(' "')), permission))
    if grants and "x-amz-acl" in headers:
        raise S3Error.of("InvalidRequest", "give either a canned ACL or grants")
    return grants or canned_acl(headers.get("x-amz-acl") or "private", owner, bucket_owner)


def _xml_grant(grant: Element) -> Grant:
    permission = required(grant, "Permission")
    for kind in ("ID", "URI", "EmailAddress") if permission in PERMISSIONS else ():
        if text := grant.findtext(f"Grantee/{kind}"):
            return Grant(_grantee(kind.lower(), text), permission)
    raise S3Error.of("MalformedACLError", f"a grant needs a grantee, and one of {', '.join(PERMISSIONS)}")


async def requested_acl(
    call: Call, access: BucketAccess, owner: str, bucket_owner: str, *, may_have_body: bool = False
) -> str:
    """The ACL that a request asks for, if the bucket accepts it. Raises S3Error."""
    if may_have_body and "x-amz-acl" not in call.headers and not has_acl_headers(call.headers):
        grants = list(map(_xml_grant, (await call.xml("AccessControlPolicy")).iter("Grant")))
    else:
        grants = _header_grants(call.headers, owner, bucket_owner)
    acl = pack_acl(grants, owner)
    if (acl or may_have_body) and access.ownership == OWNER_ENFORCED:
        raise S3Error.of("AccessControlListNotSupported", "the bucket's ownership controls turn ACLs off")
    if "BlockPublicAcls" in access.blocks and is_public_acl(acl):
        raise denied("the bucket blocks public ACLs")
    named = {each.grantee for each in grants} - {*_GROUPS, owner, bucket_owner}
    if named and not named <= await call.services.accounts():
        raise S3Error.of("InvalidArgument", "a grant names an account that does not exist")
    return acl


async def owner_and_acl(call: Call, permit: Permit) -> tuple[str, str]:
    """For a new object. Raises S3Error."""
    bucket, ownership = permit.bucket, permit.bucket.access.ownership
    gives_away = ownership == OWNER_PREFERRED and call.headers.get("x-amz-acl") == "bucket-owner-full-control"
    owner = bucket.owner if gives_away or ownership == OWNER_ENFORCED else call.account or bucket.owner
    if not has_acl_headers(call.headers):
        return owner, ""
    acl = await requested_acl(call, bucket.access, owner, bucket.owner)
    # A bucket's ACL lets its writers choose any ACL. A policy for uploads alone must not let them publish.
    by_acl = bucket.access.allows_by_acl(permit.requester(), "PutObject")
    needs_right = (is_public_acl(acl) and not by_acl) if permit.is_guest else acl
    if needs_right and permit.decide("PutObjectAcl", permit.key) is Access.DENIED:
        raise denied()
    return owner, acl


def _acl_document(acl: str, owner: str) -> bytes:
    grants = []
    for who, permission in unpack_acl(acl, owner):
        kind, named = (
            ("Group", fields(URI=_GROUPS[who]))
            if who in _GROUPS
            else ("CanonicalUser", fields(ID=who, DisplayName=who))
        )
        grantee = f'<Grantee {_XSI} xsi:type="{kind}">{named}</Grantee>'
        grants.append(element("Grant", grantee, fields(Permission=permission)))
    return document("AccessControlPolicy", account_element(owner), element("AccessControlList", *grants))


async def get_bucket_acl(call: Call) -> None:
    """GetBucketAcl."""
    bucket = (await allow(call, "GetBucketAcl", fresh=True)).bucket
    await call.respond(_acl_document(bucket.access.acl, bucket.owner))


async def put_bucket_acl(call: Call) -> None:
    """PutBucketAcl."""
    permit = await allow(call, "PutBucketAcl", fresh=True)
    bucket = permit.bucket
    acl = await requested_acl(call, bucket.access, bucket.owner, bucket.owner, may_have_body=True)
    await permit.configure(documents={"acl": acl.encode()})
    await call.respond()


async def get_object_acl(call: Call) -> None:
    """GetObjectAcl."""
    permit = await allow(call, "GetObjectAcl")
    record, bucket = (await permit.find()).record, permit.bucket
    if bucket.access.ownership == OWNER_ENFORCED:
        record = record._replace(acl="", owner="")
    await call.respond(_acl_document(record.acl, record.owner or bucket.owner))


async def put_object_acl(call: Call) -> None:
    """PutObjectAcl."""
    permit = await allow(call, "PutObjectAcl")
    record, bucket = (await permit.find()).record, permit.bucket
    acl = await requested_acl(
        call, bucket.access, record.owner or bucket.owner, bucket.owner, may_have_body=True
    )
    await permit.update(UpdateObjectRequest(acl=acl))
    await call.respond()
