"""Who may do what in a bucket: by the share's grants, its policy and ACLs, and the policies of the key."""

from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import NamedTuple

from wormfs.core.objects.acl import BY_BUCKET_ACL, BY_OBJECT_ACL, acl_allows, is_public_acl
from wormfs.core.objects.documents import boolean, check_children, malformed, parse_xml
from wormfs.core.objects.grantees import name_in
from wormfs.core.objects.policy import (
    EXISTING_TAG,
    BucketNames,
    KeyPolicy,
    Resource,
    parse_policy,
    restricted_names,
)
from wormfs.core.objects.records import ObjectRecord

OWNER_ENFORCED, OWNER_PREFERRED = "BucketOwnerEnforced", "BucketOwnerPreferred"
_OWNERSHIPS = (OWNER_ENFORCED, OWNER_PREFERRED, "ObjectWriter")
_BLOCKS = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
_NEVER_DENIED = frozenset(("GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"))
"""A policy cannot lock out those who could correct it."""
_PUBLISHING = {"PutObjectAcl": "GetObject", "PutObjectVersionAcl": "GetObjectVersion"}
"""Whoever is denied reading an existing object could otherwise make it public, and read it without a key."""
_GUEST_WRITES = frozenset(
    {
        *(BY_BUCKET_ACL.keys() - {"PutBucketAcl"}),
        *BY_OBJECT_ACL,
        "DeleteObjectVersion",
        *(f"{verb}Object{version}Tagging" for verb in ("Put", "Delete") for version in ("", "Version")),
    }
)
"""No policy lets a guest configure the bucket, or set or lift retention."""


class AccessReason(Enum):
    """Why a request is allowed."""

    DENIED = auto()
    MEMBER = auto()
    """The caller may use the share, and acts as its own user."""
    GUEST = auto()
    """The policy or an ACL allows it. The caller acts as the owner of the bucket's directory."""


class Requester(NamedTuple):
    """A caller, and its rights to one share. The default is an anonymous one."""

    account: str = ""
    may_read: bool = False
    may_write: bool = False
    is_limited: bool = False
    """Its key is read-only or for one share: it gets nothing that is given to its account by name."""
    may_manage: bool = False
    """It may change this bucket's configuration."""
    is_for_objects: bool = False
    """Its key changes the configuration of no bucket."""
    policies: tuple[KeyPolicy, ...] = ()
    """Of its key and its session. Each must allow a request."""
    grantee_id: str = ""

    @property
    def grantee(self) -> str:
        """The id under which policies and ACLs give it rights (grantees.py)."""
        return "" if self.is_limited else self.grantee_id


def is_reading(action: str) -> bool:
    """Whether an action changes nothing."""
    return action.startswith(("Get", "List"))


def is_managing(action: str, key: str) -> bool:
    """Whether an action changes the bucket itself. So an action that is added later needs that right, too."""
    return not key and not is_reading(action) and action != "CreateBucket"


def parse_public_access_block(document: bytes) -> frozenset[str]:
    """The names of the blocks that are on. Raises S3Error."""
    root = parse_xml(document, "PublicAccessBlockConfiguration")
    check_children(root, *_BLOCKS)
    return frozenset(each for each in _BLOCKS if boolean(root.findtext(each)))


def parse_ownership(document: bytes) -> str:
    """Who owns new objects. Raises S3Error."""
    found = parse_xml(document, "OwnershipControls").findtext("Rule/ObjectOwnership", "")
    if found not in _OWNERSHIPS:
        raise malformed(f"ObjectOwnership is one of {', '.join(_OWNERSHIPS)}")
    return found


class BucketAccess:
    """The documents of a bucket that concern access. Raises S3Error if one cannot be read."""

    def __init__(self, name: BucketNames | str, documents: Mapping[str, bytes]) -> None:
        self.names = BucketNames(name) if isinstance(name, str) else name
        policy, block, ownership = map(documents.get, ("policy", "publicAccessBlock", "ownershipControls"))
        self._statements = parse_policy(policy) if policy else []
        meant = self.names.in_policy or self.names.name
        self._policy_names = (meant,), (meant, *restricted_names(self._statements, meant))
        self.blocks = parse_public_access_block(block) if block else frozenset()
        self.ownership = parse_ownership(ownership) if ownership else ""
        self.acl = documents.get("acl", b"").decode(errors="replace")
        self._looks_at_tags = any(each.looks_at_tags for each in self._statements)

    def looks_at_tags(self, who: Requester) -> bool:
        """Whether a decision may depend on an object's tags."""
        return self._looks_at_tags or any(
            each.looks_at_tags for policy in who.policies for each in policy.statements
        )

    @property
    def has_public_policy(self) -> bool:
        """Whether the policy lets everybody in."""
        return any(each.is_public for each in self._statements)

    @property
    def is_public(self) -> bool:
        """Whether the policy or the bucket's ACL does."""
        return self.has_public_policy or is_public_acl(self.acl)

    def decide(
        self,
        who: Requester,
        action: str,
        key: str,
        context: Callable[[], dict[str, str]],
        record: ObjectRecord | None = None,
    ) -> AccessReason:
        """`key`: empty for an action on the bucket. `context`: the condition keys. `record`: the object's."""
        is_member = who.may_read if is_reading(action) else who.may_write
        is_member &= who.may_manage or not is_managing(action, key)
        if is_member and not self._statements and not who.policies:
            return AccessReason.MEMBER
        values, resource = context(), self._resource(key)
        if record is not None:
            values |= {EXISTING_TAG + name.lower(): value for name, value in record.tags.items()}
        if not all(each.allows(who.account, action, self.names, key, values) for each in who.policies):
            return AccessReason.DENIED
        if action in _NEVER_DENIED and who.may_write and who.may_manage:
            return AccessReason.MEMBER
        if any(each.denies(who.account, action, resource, values) for each in self._statements):
            return AccessReason.DENIED
        if record is not None and action in _PUBLISHING and self._denies_reading(who, action, key, values):
            return AccessReason.DENIED
        if is_member:
            return AccessReason.MEMBER
        if action == "PutBucketAcl":  # only an ACL that names the account delegates this
            is_named = self.ownership != OWNER_ENFORCED and acl_allows(
                self.acl, who.grantee, BY_BUCKET_ACL[action], ignore_public=True
            )
            return AccessReason.GUEST if is_named and not who.is_for_objects else AccessReason.DENIED
        if not is_reading(action) and action not in _GUEST_WRITES:
            return AccessReason.DENIED
        is_restricted = "RestrictPublicBuckets" in self.blocks
        by_policy = any(
            each.allows
            and not (is_restricted and each.is_public)
            and each.applies(name_in(who.grantee), action, resource, values, who.grantee)
            for each in self._statements
        )
        return (
            AccessReason.GUEST
            if by_policy or self.allows_by_acl(who, action, record)
            else AccessReason.DENIED
        )

    def _resource(self, key: str) -> Resource:
        return Resource(self.names.name, (key and f"/{key}",), *self._policy_names)

    def _denies_reading(self, who: Requester, action: str, key: str, values: Mapping[str, str]) -> bool:
        reading, resource = _PUBLISHING[action], self._resource(key)
        return any(each.denies(who.account, reading, resource, values) for each in self._statements) or any(
            each.denies(who.account, reading, self.names, key, values) for each in who.policies
        )

    def allows_by_acl(self, who: Requester, action: str, record: ObjectRecord | None = None) -> bool:
        """Whether the bucket's ACL or the object's allows an action, regardless of the policy."""
        if self.ownership == OWNER_ENFORCED:
            return False
        ignore_public = "IgnorePublicAcls" in self.blocks
        if action in BY_BUCKET_ACL:
            return acl_allows(self.acl, who.grantee, BY_BUCKET_ACL[action], ignore_public=ignore_public)
        if action in BY_OBJECT_ACL and record is not None:
            return acl_allows(record.acl, who.grantee, BY_OBJECT_ACL[action], ignore_public=ignore_public)
        return False
