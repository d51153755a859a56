"""ListObjects in both versions, ListObjectVersions and ListMultipartUploads.

With MinIO's `metadata=true` a listing also has the headers and tags of its objects. The right to list gives
neither, so each object is looked up as HeadObject and GetObjectTagging would do it.
"""

import re
from base64 import b64decode, urlsafe_b64encode
from collections.abc import Callable, Sequence
from operator import add
from urllib.parse import quote, urlencode

from wormfs.core.errors import AccessDeniedError, S3Error
from wormfs.core.objects.documents import integer
from wormfs.core.objects.listing import PAGE_MAX, ListingKind, start_after
from wormfs.core.objects.records import STORAGE_CLASSES, as_minio_spells
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import objects_pb2 as pb
from wormfs.s3.api.headers import content_type, encryption_header, is_stored
from wormfs.s3.call import AT_ONCE, Call, checked_version, run_all
from wormfs.s3.permit import FoundVersion, Permit, allow
from wormfs.s3.replies import account_element, document, element, escape, fields, iso_time, seconds_of
from wormfs.s3.services import Bucket

_XML_NAME = re.compile(r"[-.\w]+")
_NOT_IN_XML = re.compile("[\x00-\x08\x0b-\x1f]")


async def metadata_elements(call: Call, bucket: Bucket, versions: Sequence[tuple[str, str]]) -> list[str]:
    """XML for each key and version id; empty where the caller may see nothing. Raises BucketChangedError."""
    described, waiting = [""] * len(versions), enumerate(versions)

    async def describe_some() -> None:
        for index, (key, version_id) in waiting:
            with call.about(key, call.headers) as own:
                described[index] = await _described(own, bucket, version_id)

    await run_all([describe_some] * min(AT_ONCE, len(versions)))
    return described


async def _described(call: Call, bucket: Bucket, version_id: str) -> str:
    found = await _found(call, "GetObject", bucket, version_id)
    text = element("UserMetadata", fields(**_headers(bucket, call.target.key, found))) if found else ""
    if found is None or found.record.tags:
        found = await _found(call, "GetObjectTagging", bucket, version_id)
    if found and found.record.tags:
        text += fields(UserTags=urlencode(found.record.tags, quote_via=quote))
    return text


async def _found(call: Call, action: str, bucket: Bucket, version_id: str) -> FoundVersion | None:
    """None: it is refused, or has gone since it was listed."""
    permit = Permit(call, action, bucket.name, call.target.key, version_id)
    try:
        return await permit.find() if await permit.is_allowed_in(bucket) else None
    except S3Error, AccessDeniedError:
        return None


def _headers(bucket: Bucket, key: str, found: FoundVersion) -> dict[str, str]:
    """Spelled as MinIO does: its clients look them up with this case."""
    headers = {"content-type": content_type(key, found.record)}
    headers |= {
        name.title(): text for name, text in encryption_header(bucket, found.reply.attributes.share).items()
    }
    for name, text in found.record.headers.items():
        if is_stored(name) and _XML_NAME.fullmatch(name):
            spelled, value = as_minio_spells(name, text)
            headers[spelled] = _NOT_IN_XML.sub(" ", value)
    return headers


def page_limit(call: Call, name: str) -> int:
    """The parameter with the most entries of a page."""
    return min(PAGE_MAX, integer(call.query.get(name) or str(PAGE_MAX), name))


async def fetch_page(permit: Permit, request: pb.ListObjectsRequest, limit: int) -> pb.ListObjectsReply:
    """`limit` entries, or all that are left. The master may need several bounded steps for them."""
    request.limit = limit
    page = await permit.ask(m.METADATA_LIST_OBJECTS, request)
    while page.next_start and (left := limit - len(page.keys) - len(page.items) - len(page.prefixes)):
        request.start, request.after_id, request.limit = page.next_start, page.next_after_id, left
        page.next_start, page.next_after_id = b"", ""
        page.MergeFrom(await permit.ask(m.METADATA_LIST_OBJECTS, request))
    return page if limit else pb.ListObjectsReply()


def _converted(texts: list[str], convert: Callable[[str], str]) -> list[str]:
    joined = "".join(texts)
    return texts if convert(joined) == joined else list(map(convert, texts))


class _Listing:
    """What the three kinds of listings have in common."""

    page: pb.ListObjectsReply

    def __init__(self, call: Call, permit: Permit, limit_name: str) -> None:
        self._call, self._permit, query = call, permit, call.query
        self.has_metadata = query.get("metadata") == "true"
        self.prefix, self._delimiter = query.get("prefix", ""), query.get("delimiter", "")
        self.limit = page_limit(call, limit_name)
        self._encoding = query.get("encoding-type") or None
        if self._encoding not in (None, "url"):
            raise S3Error.of("InvalidArgument", "encoding-type can only be url")

    async def fetch(self, kind: ListingKind, marker: str, after_id: str = "") -> None:
        """Get the page behind a key, or behind one of its versions or uploads."""
        prefix, delimiter, key = self.prefix.encode(), self._delimiter.encode(), marker.encode()
        start = key if after_id else start_after(key, prefix, delimiter)
        request = pb.ListObjectsRequest(
            kind=kind, prefix=prefix, delimiter=delimiter, start=start, after_id=after_id
        )
        self.page = await fetch_page(self._permit, request, self.limit)

    def encoded(self, text: str | None) -> str | None:
        return quote(text) if text and self._encoding else text

    def next_markers(self) -> tuple[str | None, str | None]:
        """The key and the id of the last entry, if more follow."""
        page = self.page
        if not page.next_start:
            return None, None
        if page.items and (not page.prefixes or page.items[-1].key > page.prefixes[-1]):
            return page.items[-1].key, page.items[-1].id
        return max(page.prefixes[-1:] + page.keys[-1:]), None

    def owner(self, account: str, tag: str = "Owner") -> str:
        return account_element(account or self._permit.bucket.owner, tag)

    async def metadata(self, versions: list[tuple[str, str]]) -> list[str]:
        """What `metadata=true` adds to each key and version id."""
        return await metadata_elements(self._call, self._permit.bucket, versions)

    async def contents(self, *, has_owner: bool) -> list[str]:
        """The objects. A page has 1,000, so they are formatted directly."""
        page = self.page
        keys, etags = (
            _converted(page.keys[:], quote if self._encoding else escape),
            _converted(page.etags[:], escape),
        )
        times = map(iso_time, map(seconds_of, page.mtimes_ns[:]))
        more = list(map(self.owner, page.owners[:])) if has_owner else [""] * len(keys)
        if self.has_metadata:
            more = list(map(add, more, await self.metadata([(key, "") for key in page.keys])))
        classes = page.storage_classes[:] or page.reduced[:] or [0] * len(keys)
        return [
            f'<Contents><Key>{key}</Key><LastModified>{time}</LastModified><ETag>"{etag}"</ETag>'
            f"<Size>{size}</Size><StorageClass>{STORAGE_CLASSES[number]}</StorageClass>{rest}</Contents>"
            for key, time, etag, size, number, rest in zip(
                keys, times, etags, page.sizes_bytes[:], classes, more, strict=True
            )
        ]

    def document(self, tag: str, items: list[str], **values: str | int | None) -> bytes:
        return document(
            tag,
            *items,
            *[element("CommonPrefixes", Prefix=self.encoded(each)) for each in self.page.prefixes],
            **{"Prefix": self.encoded(self.prefix)} | values,
            Delimiter=self.encoded(self._delimiter or None),
            EncodingType=self._encoding,
            IsTruncated=bool(self.page.next_start),
        )


def _marker_in(token: str) -> str:
    try:
        return b64decode(token, b"-_", validate=True).decode()
    except ValueError:
        raise S3Error.of("InvalidArgument", "the continuation token is not one of this server's") from None


async def list_objects(call: Call) -> None:
    """ListObjects and ListObjectsV2."""
    listing, query = _Listing(call, await allow(call, "ListBucket"), "max-keys"), call.query
    is_v2, token = query.get("list-type") == "2", query.get("continuation-token")
    marker = query.get("start-after" if is_v2 else "marker", "")
    await listing.fetch(ListingKind.OBJECTS, _marker_in(token) if is_v2 and token else marker)
    page, (last, _) = listing.page, listing.next_markers()
    has_owner = not is_v2 or query.get("fetch-owner", "").lower() == "true"
    items = await listing.contents(has_owner=has_owner)
    values: dict[str, str | int | None] = {"Name": call.target.bucket, "MaxKeys": listing.limit}
    if is_v2:
        values |= {
            "KeyCount": len(items) + len(page.prefixes),
            "StartAfter": listing.encoded(marker or None),
            "ContinuationToken": token,
            "NextContinuationToken": last and urlsafe_b64encode(last.encode()).decode(),
        }
    else:  # SDKs do not decode the prefix of this version
        values |= {
            "Marker": listing.encoded(marker),
            "NextMarker": listing.encoded(last),
            "Prefix": listing.prefix,
        }
    await call.respond(listing.document("ListBucketResult", items, **values))


async def list_versions(call: Call) -> None:
    """ListObjectVersions."""
    listing = _Listing(call, await allow(call, "ListBucketVersions"), "max-keys")
    marker, after_id = (
        call.query.get("key-marker", ""),
        checked_version(call.query.get("version-id-marker") or None),
    )
    await listing.fetch(ListingKind.VERSIONS, marker, after_id)
    last, last_id = listing.next_markers()
    versions = [(each.key, each.id) for each in listing.page.items]
    described = await listing.metadata(versions) if listing.has_metadata else [""] * len(versions)
    items = [
        element(
            "DeleteMarker" if each.is_marker else "Version",
            listing.owner(each.owner),
            metadata,
            ""
            if each.is_marker
            else fields(ETag=f'"{each.etag}"', Size=each.size_bytes, StorageClass=_class_of(each)),
            Key=listing.encoded(each.key),
            LastModified=iso_time(seconds_of(each.mtime_ns)),
            VersionId=each.id,
            IsLatest=each.is_latest,
        )
        for each, metadata in zip(listing.page.items, described, strict=True)
    ]
    body = listing.document(
        "ListVersionsResult",
        items,
        Name=call.target.bucket,
        MaxKeys=listing.limit,
        KeyMarker=listing.encoded(marker),
        VersionIdMarker=after_id,
        NextKeyMarker=listing.encoded(last),
        NextVersionIdMarker=last_id,
    )
    await call.respond(body)


async def list_uploads(call: Call) -> None:
    """ListMultipartUploads."""
    listing = _Listing(call, await allow(call, "ListBucketMultipartUploads"), "max-uploads")
    marker, after_id = call.query.get("key-marker", ""), call.query.get("upload-id-marker", "")
    await listing.fetch(ListingKind.UPLOADS, marker, after_id)
    last, last_id = listing.next_markers()
    items = [
        element(
            "Upload",
            listing.owner(each.owner, "Initiator"),
            listing.owner(each.owner),
            Key=listing.encoded(each.key),
            UploadId=each.id,
            StorageClass=_class_of(each),
            Initiated=iso_time(seconds_of(each.mtime_ns)),
        )
        for each in listing.page.items
    ]
    body = listing.document(
        "ListMultipartUploadsResult",
        items,
        Bucket=call.target.bucket,
        MaxUploads=listing.limit,
        KeyMarker=listing.encoded(marker),
        UploadIdMarker=after_id,
        NextKeyMarker=listing.encoded(last),
        NextUploadIdMarker=last_id,
    )
    await call.respond(body)


def _class_of(item: pb.ListedObject) -> str:
    return STORAGE_CLASSES[item.storage_class or item.is_reduced]  # an older master sends only the second
