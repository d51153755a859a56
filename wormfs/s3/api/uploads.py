"""Multipart uploads. Each part is a hidden file, and the completed object shares their stripes."""

from functools import partial
from hashlib import md5
from itertools import pairwise
from typing import NamedTuple
from xml.etree.ElementTree import Element

import trio

from wormfs.client.leases.reservations import CLOSES_WAIT_S
from wormfs.core.errors import S3Error, StaleError
from wormfs.core.objects.changes import PARTS_MAX
from wormfs.core.objects.documents import integer, malformed, required
from wormfs.core.objects.listing import ListingKind, part_name
from wormfs.core.objects.records import ObjectRecord, pack_record, unpack_record
from wormfs.fs.joining import Slice, append_slices
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import objects_pb2 as pb
from wormfs.s3 import checksums
from wormfs.s3.api.headers import ENCRYPTION, encryption_header, is_cold, stored_headers, write_condition
from wormfs.s3.api.listing import fetch_page, page_limit
from wormfs.s3.api.locks import LOCK_HEADERS, requested_lock
from wormfs.s3.api.parts import pack_parts, part_number
from wormfs.s3.api.writing import (
    allow_write,
    check_encryption,
    check_has_length,
    commit,
    new_file,
    new_record,
    store,
)
from wormfs.s3.call import LIST_MAX_BYTES, Call
from wormfs.s3.checksums import COMPOSITE, FULL_OBJECT, HEADER, checksum_fields
from wormfs.s3.permit import Permit, allow
from wormfs.s3.replies import account_element, document, element, iso_time, seconds_of

PART_MIN_BYTES = 5 << 20
PART_MAX_BYTES = 5 << 30


class _Chosen(NamedTuple):
    """A part that CompleteMultipartUpload names."""

    number: int
    etag: str
    checksums: dict[str, str]


async def create_upload(call: Call) -> None:
    """CreateMultipartUpload."""
    permit, headers = await allow_write(call), call.headers
    requested_lock(headers, permit)
    record = await new_record(call, permit)
    algorithm = checksums.known_algorithm(headers.get(f"{HEADER}algorithm", ""))
    kinds = [COMPOSITE] * (algorithm not in ("", "CRC64NVME")) + [FULL_OBJECT] * (algorithm in checksums.CRCS)
    kind = headers.get(f"{HEADER}type", "".join(kinds[:1])).upper()
    if (kind or algorithm) and kind not in kinds:
        raise S3Error.of("InvalidRequest", "this checksum type does not go with this algorithm")
    record = record._replace(
        checksum=algorithm and f"{algorithm}:{kind}",
        headers={
            **record.headers,
            **{name: headers[name] for name in (*LOCK_HEADERS, ENCRYPTION) if name in headers},
        },
    )
    request = pb.PutObjectRequest(key=permit.key.encode(), record=pack_record(record), begins_upload=True)
    made = await permit.ask(m.METADATA_PUT_OBJECT, request)
    call.reply_headers |= encryption_header(permit.bucket, permit.bucket.share)
    if algorithm:
        call.reply_headers |= {f"{HEADER}algorithm": algorithm, f"{HEADER}type": kind}
    await call.respond(
        document("InitiateMultipartUploadResult", Bucket=permit.bucket.name, Key=permit.key, UploadId=made.id)
    )


async def _upload_record(call: Call, permit: Permit) -> ObjectRecord:
    request = pb.FindObjectRequest(key=permit.key.encode(), upload=call.upload_id)
    return unpack_record((await permit.ask(m.METADATA_FIND_OBJECT, request)).record)


async def new_part(call: Call, permit: Permit) -> tuple[pb.PutObjectRequest, str]:
    """The command for a part, and the checksum algorithm of its upload."""
    number = part_number(call.query.get("partNumber", ""))
    upload = await _upload_record(call, permit)
    check_encryption(upload.headers, permit.bucket)
    algorithm = checksums.known_algorithm(upload.checksum.partition(":")[0])
    request = pb.PutObjectRequest(key=permit.key.encode(), upload=call.upload_id, part=number)
    request.is_cold = is_cold(upload.headers)
    return request, algorithm


async def upload_part(call: Call) -> None:
    """UploadPart."""
    permit = await allow_write(call)
    check_has_length(call)
    request, algorithm = await new_part(call, permit)
    await store(call, permit, request, ObjectRecord(), call.payload(PART_MAX_BYTES, algorithm))
    with trio.move_on_after(CLOSES_WAIT_S):  # while it is open, a part would weigh on the quota twice
        await permit.client.inodes.reports.wait_closes_told()
    await call.respond()


async def _parts(call: Call, permit: Permit, after: int, limit: int) -> pb.ListObjectsReply:
    request = pb.ListObjectsRequest(
        kind=ListingKind.PARTS,
        prefix=permit.key.encode(),
        upload=call.upload_id,
        after_id=part_name(after).decode(),
    )
    return await fetch_page(permit, request, limit)


async def list_parts(call: Call) -> None:
    """ListParts."""
    permit, limit = await allow(call, "ListMultipartUploadParts"), page_limit(call, "max-parts")
    after = min(PARTS_MAX, integer(call.query.get("part-number-marker") or "0", "part-number-marker"))
    record, page = await _upload_record(call, permit), await _parts(call, permit, after, limit)
    parts = [
        element(
            "Part",
            PartNumber=int(each.id),
            LastModified=iso_time(seconds_of(each.mtime_ns)),
            ETag=f'"{each.etag}"',
            Size=each.size_bytes,
            **checksum_fields(each.checksum),
        )
        for each in page.items
    ]
    algorithm, _, kind = record.checksum.partition(":")
    body = document(
        "ListPartsResult",
        account_element(record.owner, "Initiator"),
        account_element(record.owner),
        *parts,
        Bucket=permit.bucket.name,
        Key=permit.key,
        UploadId=call.upload_id,
        StorageClass=record.storage_class,
        PartNumberMarker=after,
        NextPartNumberMarker=int(page.items[-1].id) if page.items else after,
        MaxParts=limit,
        IsTruncated=bool(page.next_start),
        ChecksumAlgorithm=algorithm or None,
        ChecksumType=kind or None,
    )
    await call.respond(body)


def _chosen_parts(root: Element) -> list[_Chosen]:
    chosen = [
        _Chosen(
            part_number(required(each, "PartNumber")),
            required(each, "ETag").strip().strip('"'),
            {child.tag: child.text for child in each if child.tag.startswith("Checksum") and child.text},
        )
        for each in root.findall("Part")
    ]
    if not chosen:
        raise malformed("an upload needs at least one part")
    if any(one.number > other.number for one, other in pairwise(chosen)):
        raise S3Error.of("InvalidPartOrder", "the parts must be in ascending order")
    return list({each.number: each for each in chosen}.values())  # of a part that was sent twice, the last


def _joined_etag(chosen: list[_Chosen]) -> str:
    try:
        digests = b"".join(bytes.fromhex(each.etag.partition("-")[0]) for each in chosen)
    except ValueError:
        return ""
    return f"{md5(digests, usedforsecurity=False).hexdigest()}-{len(chosen)}"


async def complete_upload(call: Call) -> None:
    """CompleteMultipartUpload."""
    permit = await allow_write(call)
    claimed = checksums.claimed_checksum(call.headers)
    call.headers = {
        name: text for name, text in call.headers.items() if not name.startswith(HEADER)
    }  # not the XML's
    chosen = _chosen_parts(await call.xml("CompleteMultipartUpload", limit_bytes=LIST_MAX_BYTES))
    await call.respond_slowly(partial(_complete, call, permit, chosen, claimed))


async def _complete(call: Call, permit: Permit, chosen: list[_Chosen], claimed: str) -> bytes:
    try:
        record = await _join(call, permit, chosen, claimed)
    except S3Error, StaleError:
        # A client whose first try got no answer must hear that it succeeded.
        found = await permit.ask(m.METADATA_FIND_OBJECT, pb.FindObjectRequest(key=permit.key.encode()))
        record = unpack_record(found.record)
        if (record.upload, record.etag) != (call.upload_id, _joined_etag(chosen)):
            raise
        if record.version:
            call.reply_headers["x-amz-version-id"] = record.version
    return document(
        "CompleteMultipartUploadResult",
        Location=call.location,
        Bucket=permit.bucket.name,
        Key=permit.key,
        ETag=f'"{record.etag}"',
        **checksum_fields(record.checksum, with_type=True),
    )


async def _stored_parts(call: Call, permit: Permit, chosen: list[_Chosen]) -> list[pb.ListedObject]:
    stored = {int(each.id): each for each in (await _parts(call, permit, 0, PARTS_MAX)).items}
    for number, etag, sums in chosen:
        part = stored.get(number)
        if part is None or part.etag != etag or not sums.items() <= checksum_fields(part.checksum).items():
            raise S3Error.of("InvalidPart", f"part {number} is missing, or has another ETag or checksum")
    parts = [stored[each.number] for each in chosen]
    if any(each.size_bytes < PART_MIN_BYTES for each in parts[:-1]):
        raise S3Error.of("EntityTooSmall", "each part but the last has at least 5 MiB")
    return parts


async def _join(call: Call, permit: Permit, chosen: list[_Chosen], claimed: str) -> ObjectRecord:
    upload, parts = await _upload_record(call, permit), await _stored_parts(call, permit, chosen)
    check_encryption(upload.headers, permit.bucket)
    algorithm, _, kind = upload.checksum.partition(":")
    if claimed and not algorithm:
        algorithm = claimed.partition(":")[0]
        kind = checksums.checksum_type(claimed) if algorithm in checksums.CRCS else COMPOSITE
    if algorithm and not all(each.checksum.startswith(f"{algorithm}:") for each in parts):
        raise S3Error.of("InvalidRequest", f"not all parts have a {algorithm} checksum")
    digests = [(checksums.digest_of(each.checksum) if algorithm else b"", each.size_bytes) for each in parts]
    checksum = algorithm and checksums.joined_checksum(algorithm, kind, digests)
    if claimed not in ("", checksum, checksum.partition("-")[0]):
        raise S3Error.of("BadDigest", "the parts do not match the object's checksum")
    size_bytes = sum(each.size_bytes for each in parts)
    if call.headers.get("x-amz-mp-object-size", str(size_bytes)) != str(size_bytes):
        raise S3Error.of("InvalidRequest", f"the parts have {size_bytes} bytes, not x-amz-mp-object-size")
    request = pb.PutObjectRequest(
        key=permit.key.encode(),
        upload=call.upload_id,
        size_bytes=size_bytes,
        parts=pack_parts(digests),
        condition=write_condition(call.headers),
        lock=requested_lock(upload.headers, permit),
        is_cold=is_cold(upload.headers),
    )
    record = upload._replace(
        etag=_joined_etag(chosen), checksum=checksum, headers=stored_headers(upload.headers)
    )
    async with new_file(permit, request) as handle:
        await append_slices(permit.client, handle, [Slice(each.file, 0, each.size_bytes) for each in parts])
        await commit(call, permit, request, record)
    return record
