"""The headers that describe an object, and those with conditions."""

import mimetypes
import posixpath
import re
from collections.abc import Mapping
from urllib.parse import quote

from wormfs.core.errors import ConditionError, S3Error
from wormfs.core.objects.documents import checked_tags, not_implemented
from wormfs.core.objects.lifecycle import expiry
from wormfs.core.objects.records import (
    COLD_CLASSES,
    META,
    STANDARD,
    STORAGE_CLASS,
    STORAGE_CLASSES,
    ObjectRecord,
    check_storage_class,
)
from wormfs.rpc.v1.objects_pb2 import ObjectCondition
from wormfs.s3.http.exchange import http_date
from wormfs.s3.permit import FoundVersion
from wormfs.s3.replies import seconds_of
from wormfs.s3.services import Bucket
from wormfs.s3.signatures import parse_http_date
from wormfs.s3.target import parse_pairs

METADATA_MAX_BYTES = 8 << 10
ENCRYPTION = "x-amz-server-side-encryption"
AES256 = "AES256"
SNOWBALL = f"{META}snowball-auto-extract"
STORED = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
)
_UNSUPPORTED = (
    f"{ENCRYPTION}-",
    "x-amz-copy-source-server-side-encryption",
    "x-amz-if-match-initiated-time",
    "x-amz-mfa",
    "x-amz-website-redirect-location",
    "x-amz-write-offset-bytes",
)
_UNSUPPORTED_BY_METHOD = {
    "PUT": ("content-range", "if-unmodified-since"),
    "POST": ("if-unmodified-since",),
    "DELETE": ("if-none-match", "if-unmodified-since"),
}
_TOKEN = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]+")


def check_headers(method: str, headers: Mapping[str, str]) -> None:
    """Refuse headers that ask for something which would not happen. Raises S3Error."""
    for name in headers:
        if name.startswith(_UNSUPPORTED) or name in _UNSUPPORTED_BY_METHOD.get(method, ()):
            raise not_implemented(f"the header {name[:80]}")
    check_storage_class(headers.get(STORAGE_CLASS, STANDARD), STORAGE_CLASSES)
    if method == "POST" and is_snowball(headers):
        raise not_implemented("archives to unpack in forms or in parts: send the archive in one PUT")


def is_snowball(headers: Mapping[str, str]) -> bool:
    """Whether the body is an archive to unpack."""
    return headers.get(SNOWBALL, "").lower() == "true"


def is_stored(name: str) -> bool:
    """Whether an object keeps a header."""
    return name in STORED or (name.startswith(META) and bool(_TOKEN.fullmatch(name)))


def stored_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """The headers that an object keeps. Raises S3Error."""
    found = {name: value for name, value in headers.items() if is_stored(name)}
    if "aws-chunked" in found.get("content-encoding", ""):
        others = [each for each in found.pop("content-encoding").split(",") if each.strip() != "aws-chunked"]
        if others:
            found["content-encoding"] = ",".join(others).strip()
    if sum(map(len, (*found, *found.values()))) > METADATA_MAX_BYTES:
        raise S3Error.of("MetadataTooLarge", f"an object has at most {METADATA_MAX_BYTES} bytes of metadata")
    return found | class_header(headers)


def class_header(headers: Mapping[str, str]) -> dict[str, str]:
    """The storage class in a request's or an object's headers. As on AWS, STANDARD has no header."""
    return {STORAGE_CLASS: name} if (name := headers.get(STORAGE_CLASS, "")) in STORAGE_CLASSES[1:] else {}


def is_cold(headers: Mapping[str, str]) -> bool:
    """Whether a request's or an object's headers name a storage class that has the cold policy."""
    return headers.get(STORAGE_CLASS) in COLD_CLASSES


def check_cold_policy(bucket: Bucket) -> None:
    """Refuse to promise a cold storage class that would change nothing. Raises S3Error."""
    if not bucket.details.has_cold_policy:
        raise S3Error.of(
            "InvalidStorageClass",
            "the bucket has no policy for cold objects: an admin sets one with `wormfs policy set --cold`",
        )


def content_type(key: str, record: ObjectRecord) -> str:
    """Without a stored type. Only a file from a mount gets a guess: no uploader gets text/html unasked."""
    suffix = posixpath.splitext(key)[1].lower()
    return (not record.owner and mimetypes.types_map.get(suffix)) or "binary/octet-stream"


def encryption_header(bucket: Bucket, share: int) -> dict[str, str]:
    """For a file of the share with this number. A share is encrypted for all its life, or not at all.

    The number is compared, because the cached bucket may be a share that was removed since.
    """
    return {ENCRYPTION: AES256} if bucket.details.encrypted and share == bucket.share else {}


def header_tags(headers: Mapping[str, str]) -> dict[str, str]:
    """The tags for a new object. Raises S3Error."""
    return checked_tags(parse_pairs(headers["x-amz-tagging"])) if "x-amz-tagging" in headers else {}


def state_headers(
    bucket: Bucket, key: str, record: ObjectRecord, size_bytes: int, written_ns: int
) -> dict[str, str]:
    """What both reads and writes tell of an object: its version and expiry."""
    found = {"x-amz-version-id": record.version} if record.version else {}
    if bucket.lifecycle and (
        due := expiry(bucket.lifecycle, key.encode(), size_bytes, record.tags, written_ns)
    ):
        found["x-amz-expiration"] = (
            f'expiry-date="{http_date(-(-due[0] // 10**9))}", rule-id="{quote(due[1])}"'
        )
    return found


def entity_tags(text: str | None) -> list[str]:
    """The ETags of If-Match or If-None-Match, without quotes."""
    return [] if text is None else [each.strip().removeprefix("W/").strip('"') for each in text.split(",")]


def write_condition(headers: Mapping[str, str]) -> ObjectCondition | None:
    """The condition for the master to check."""
    match, none_match = headers.get("if-match"), headers.get("if-none-match")
    if match is None and none_match is None:
        return None
    return ObjectCondition(match=entity_tags(match), none_match=entity_tags(none_match))


def is_modified(found: FoundVersion, headers: Mapping[str, str], prefix: str = "") -> bool:
    """Check the conditions of a read, in the order of RFC 9110. Raises ConditionError."""
    tags, mtime_s = {"*", found.record.etag}, seconds_of(found.reply.attributes.mtime_ns)

    def has_changed(tags_header: str, date_header: str) -> bool | None:
        if prefix + tags_header in headers:
            return tags.isdisjoint(entity_tags(headers[prefix + tags_header]))
        since_s = parse_http_date(headers[prefix + date_header]) if prefix + date_header in headers else None
        return None if since_s is None else mtime_s > since_s

    if has_changed("if-match", "if-unmodified-since"):
        raise ConditionError("the object does not meet the request's condition")
    return has_changed("if-none-match", "if-modified-since") is not False
