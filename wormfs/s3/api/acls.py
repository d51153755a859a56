"""The ACLs of buckets and objects, in headers and in XML. core/objects/acl.py says what they allow."""

from collections.abc import Mapping
from xml.etree.ElementTree import Element

from wormfs.core.errors import S3Error
from wormfs.core.objects.access import OWNER_ENFORCED, OWNER_PREFERRED, AccessReason, BucketAccess
from wormfs.core.objects.acl import (
    ALL_ACCOUNTS,
    EVERYBODY,
    FULL_CONTROL,
    PERMISSIONS,
    AclGrant,
    canned_acl,
    is_public_acl,
    pack_acl,
    unpack_acl,
)
from wormfs.core.objects.documents import not_implemented, required
from wormfs.core.objects.grantees import name_in
from wormfs.rpc.v1.objects_pb2 import UpdateObjectRequest
from wormfs.s3.call import Call, denied
from wormfs.s3.permit import Permit, allow
from wormfs.s3.replies import account_element, document, element, fields

_GROUPS = {
    EVERYBODY: "http://acs.amazonaws.com/groups/global/AllUsers",
    ALL_ACCOUNTS: "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
}
_LOG_DELIVERY = "http://acs.amazonaws.com/groups/s3/LogDelivery"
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
    if (kind, text) == ("uri", _LOG_DELIVERY):
        raise not_implemented("bucket logging, and so its group")
    raise S3Error.of("InvalidArgument", "a grantee is the ID of an account, AllUsers or AuthenticatedUsers")


def _header_grants(headers: Mapping[str, str], owner: str, bucket_owner: str) -> list[AclGrant]:
    grants = []
    for name, permission in _GRANT_HEADERS.items():
        for each in headers[name].split(",") if name in headers else ():
            kind, _, text = each.partition("=")
            grants.append(AclGrant(_grantee(kind.strip().lower(), text.strip(' "')), permission))
    if grants and "x-amz-acl" in headers:
        raise S3Error.of("InvalidRequest", "give either a canned ACL or grants")
    return grants or canned_acl(headers.get("x-amz-acl") or "private", owner, bucket_owner)


def _xml_grant(grant: Element) -> AclGrant:
    permission = required(grant, "Permission")
    named = [(kind, text) for kind in ("ID", "URI") if (text := grant.findtext(f"Grantee/{kind}"))]
    if not named and (address := grant.findtext("Grantee/EmailAddress")):
        named = [("EmailAddress", address)]
    if len(named) != 1 or permission not in PERMISSIONS:
        raise S3Error.of("MalformedACLError", f"a grant has one grantee, and one of {', '.join(PERMISSIONS)}")
    return AclGrant(_grantee(named[0][0].lower(), named[0][1]), permission)


async def requested_acl(
    call: Call, access: BucketAccess, owner: str, bucket_owner: str, *, may_have_body: bool = False
) -> str:
    """The ACL that a request asks for, if the bucket accepts it. Raises S3Error."""
    if may_have_body and "x-amz-acl" not in call.headers and not has_acl_headers(call.headers):
        grants = list(map(_xml_grant, (await call.configuration("AccessControlPolicy")).iter("Grant")))
    elif may_have_body and await call.body():
        raise S3Error.of("UnexpectedContent", "give an ACL either in headers or in the body")
    else:
        grants = _header_grants(call.headers, owner, bucket_owner)
    acl = pack_acl(grants, owner)
    if (acl or may_have_body) and access.ownership == OWNER_ENFORCED:
        raise S3Error.of("AccessControlListNotSupported", "the bucket's ownership controls turn ACLs off")
    if "BlockPublicAcls" in access.blocks and is_public_acl(acl):
        raise denied("the bucket blocks public ACLs")
    return acl and pack_acl(await _with_ids(call, grants, owner, bucket_owner), owner)


def _named_users(grants: list[AclGrant], owner: str, bucket_owner: str) -> set[AclGrant]:
    """The grants to users, without those that canned ACLs and tools add for owners, who may be gone."""
    for_owner = AclGrant(owner, FULL_CONTROL)
    return {each for each in grants if each != for_owner and each.grantee not in (*_GROUPS, bucket_owner)}


async def _with_ids(call: Call, grants: list[AclGrant], owner: str, bucket_owner: str) -> list[AclGrant]:
    """The grants as they are stored (core/objects/grantees.py). Raises S3Error."""
    ids = {each: call.caller.grantee_id for each in grants if call.caller and each.grantee == call.account}
    if named := _named_users(grants, owner, bucket_owner):
        users = await call.services.grantees()
        if not {each.grantee for each in named} <= {*users.names, owner}:
            raise S3Error.of("InvalidArgument", "a grant names an account that does not exist")
        ids |= {each: users.id_of(each.grantee) for each in named if each.grantee in users.names}
    return [each._replace(grantee=ids.get(each, each.grantee)) for each in grants]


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
    if needs_right and permit.decide("PutObjectAcl", permit.key) is AccessReason.DENIED:
        raise denied()
    return owner, acl


async def _acl_document(call: Call, acl: str, owner: str, bucket_owner: str) -> bytes:
    """Without the grants to removed users: a tool that stores it again would give them to new ones."""
    stored, grants = unpack_acl(acl, owner), []
    if named_users := _named_users(stored, owner, bucket_owner):
        users = await call.services.grantees()
        stored = [each for each in stored if each not in named_users or not users.is_removed(each.grantee)]
    for stored_id, permission in stored:
        who = name_in(stored_id)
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
    await call.respond(await _acl_document(call, bucket.access.acl, bucket.owner, bucket.owner))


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
    await call.respond(await _acl_document(call, record.acl, record.owner or bucket.owner, bucket.owner))


async def put_object_acl(call: Call) -> None:
    """PutObjectAcl."""
    permit = await allow(call, "PutObjectAcl")
    record, bucket = (await permit.find()).record, permit.bucket
    acl = await requested_acl(
        call, bucket.access, record.owner or bucket.owner, bucket.owner, may_have_body=True
    )
    await permit.update(UpdateObjectRequest(acl=acl))
    await call.respond()
