"""Finds the parts of a bucket's configuration that would be stored and then ignored.

A new document with such a part is refused. One that an older release has stored is read as before, and
`wormfs status` names it.
"""

from collections.abc import Iterator
from functools import lru_cache, partial
from xml.etree.ElementTree import Element

from wormfs.core.auth.s3_keys import s3_keys
from wormfs.core.errors import S3Error
from wormfs.core.model.records import Share
from wormfs.core.namespace.own_names import S3_XATTR_PREFIX
from wormfs.core.objects import lifecycle
from wormfs.core.objects.access import parse_ownership, parse_public_access_block
from wormfs.core.objects.bucket_names import named_record
from wormfs.core.objects.documents import malformed, tags_in
from wormfs.core.objects.grantees import grantee_id
from wormfs.core.objects.policy import ShareAliases, Statement, split_aliases
from wormfs.core.objects.policy_checks import check_bucket_policy, check_key_policy, check_principals
from wormfs.core.objects.records import CONFIGURATION_XATTRS, DOCUMENT_XATTRS
from wormfs.core.objects.schemas import checked_xml
from wormfs.core.state import StateView

_BUCKET_TAGS_MAX = 50
_CACHED_MAX = 4096


def check_cors(document: bytes) -> None:
    """Raises S3Error."""
    root = checked_xml(document, "CORSConfiguration")
    if not all((each.text or "").strip() for each in root.iter("AllowedOrigin")):
        raise S3Error.of("InvalidRequest", "an AllowedOrigin is empty: write * for all")


def check_lifecycle(document: bytes) -> None:
    """Raises S3Error."""
    root = checked_xml(document, *lifecycle.ROOTS)
    rules = lifecycle.parse_lifecycle(document)
    for rule in root:
        _check_times(rule)
    for each in rules:
        _check_reach(each)


def _check_times(rule: Element) -> None:
    for action, times in (
        ("Expiration", ("Days", "Date", "ExpiredObjectDeleteMarker")),
        ("NoncurrentVersionExpiration", ("NoncurrentDays",)),
        ("AbortIncompleteMultipartUpload", ("DaysAfterInitiation",)),
    ):
        if (found := rule.find(action)) is not None and all(found.find(each) is None for each in times):
            raise malformed(f"{action} needs {' or '.join(times)}")


def _check_reach(rule: lifecycle.LifecycleRule) -> None:
    if not rule.sizes:
        raise S3Error.of("InvalidRequest", "no size is between ObjectSizeGreaterThan and ObjectSizeLessThan")
    if rule.removes_markers and (rule.tags or 0 not in rule.sizes):
        raise S3Error.of("InvalidRequest", "delete markers have no tags and no size: filter them by Prefix")
    if rule.upload_days and rule.sizes.start:
        raise S3Error.of("InvalidRequest", "incomplete uploads have no size: filter them by Prefix")
    for each in rule.transitions:
        if each.is_noncurrent:
            is_late = 0 < rule.noncurrent_days <= each.days and rule.noncurrent_kept <= each.kept
        else:
            is_late = 0 < rule.days <= each.days or 0 < rule.date_ns <= each.date_ns
        if is_late:
            raise S3Error.of("InvalidArgument", "a rule's transitions must come before its expiration")


def check_tagging(document: bytes) -> None:
    """Raises S3Error."""
    tags_in(checked_xml(document, "Tagging"), _BUCKET_TAGS_MAX)


def check_ownership(document: bytes) -> None:
    """Raises S3Error."""
    checked_xml(document, "OwnershipControls")
    parse_ownership(document)


def check_public_access_block(document: bytes) -> None:
    """Raises S3Error."""
    checked_xml(document, "PublicAccessBlockConfiguration")
    parse_public_access_block(document)


_CHECKS = {
    "cors": check_cors,
    "lifecycle": check_lifecycle,
    "ownershipControls": check_ownership,
    "publicAccessBlock": check_public_access_block,
    "tagging": check_tagging,
}


@lru_cache(maxsize=_CACHED_MAX)
def _examined(name: str, document: bytes, bucket: str) -> tuple[str, list[Statement]]:
    """What is wrong with a document, and the statements of a policy."""
    try:
        if name == "policy":
            return "", check_bucket_policy(document, bucket)
        _CHECKS[name](document)
    except S3Error as error:
        return error.message.partition(": ")[2], []
    return "", []


def _is_or_was_user(view: StateView, name: str) -> bool:
    return view.accounts.get(name) is not None or grantee_id(view, name) != name


def bucket_flaws(view: StateView, share: Share) -> Iterator[tuple[str, str]]:
    """The subresource and the reason, for each stored document that would be refused, or names no user."""
    stored = view.inodes.xattr_names(share.inode, S3_XATTR_PREFIX, len(CONFIGURATION_XATTRS) + 2)
    for name in sorted(each for each in (*_CHECKS, "policy") if DOCUMENT_XATTRS[each] in stored):
        if not (document := view.inodes.xattr(share.inode, DOCUMENT_XATTRS[name])):
            continue
        flaw, statements = _examined(name, document, named_record(view, share).policy_name)
        try:
            if not view.mirrors.shown(share.number):  # else its users are those of the source
                check_principals(statements, partial(_is_or_was_user, view))
        except S3Error as error:
            flaw = error.message.partition(": ")[2]
        if flaw:
            yield name, flaw


@lru_cache(maxsize=_CACHED_MAX)
def _key_flaw(stored: str, bucket: str) -> str:
    try:
        text, aliases = split_aliases(stored)
        check_key_policy(text, bucket if aliases == ShareAliases() else "")
    except S3Error as error:
        return error.message.partition(": ")[2]
    return ""


def key_flaws(view: StateView) -> Iterator[tuple[str, str]]:
    """The name and the reason, for each S3 key whose policy would be refused now."""
    for key in s3_keys(view.access.table):
        share = view.shares.all.get(key.share)
        if key.policy and (flaw := _key_flaw(key.policy, share.name if share else "")):
            yield key.name, flaw
