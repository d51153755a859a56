"""CopyObject and UploadPartCopy. The copy shares the source's stripes where it can (fs/joining.py)."""

import re
from contextlib import suppress
from functools import partial
from hashlib import md5
from typing import NamedTuple

from wormfs.core.errors import ConditionError, S3Error
from wormfs.core.objects.keys import check_key
from wormfs.core.objects.records import STORAGE_CLASS, ObjectRecord
from wormfs.fs.joining import Slice, append_copy
from wormfs.fs.objects import check_unchanged, read_object
from wormfs.rpc.v1.objects_pb2 import PutObjectRequest
from wormfs.s3.api.headers import ENCRYPTION, class_header, is_modified
from wormfs.s3.api.reading import retry_if_changed
from wormfs.s3.api.uploads import PART_MAX_BYTES, new_part
from wormfs.s3.api.writing import allow_write, commit, new_file, new_record, new_request
from wormfs.s3.call import Call, checked_version, denied
from wormfs.s3.checksums import HEADER, Digests, checksum_fields, known_algorithm, stored_checksum
from wormfs.s3.permit import FoundVersion, Permit
from wormfs.s3.replies import document, iso_time, seconds_of
from wormfs.s3.target import decoded

_RANGE = re.compile(r"bytes=([0-9]{1,19})-([0-9]{1,19})")


class _Source(NamedTuple):
    permit: Permit
    found: FoundVersion
    span: range


def _named_source(call: Call) -> tuple[str, str, str | None]:
    """Its bucket, key and version id, unchecked."""
    path, has_version, version_id = call.headers["x-amz-copy-source"].partition("?versionId=")
    bucket, _, key = decoded(path).removeprefix("/").partition("/")
    return bucket, key, version_id if has_version else None


async def _allow_copy(call: Call) -> Permit:
    """As `allow_write`. A policy's condition may know the source's bucket by a former name."""
    with suppress(S3Error):  # `_source` reports it, to those who may write
        call.source_names = (await call.services.bucket(_named_source(call)[0], fresh=False)).names.former
    return await allow_write(call)


async def _source(call: Call) -> _Source:
    bucket, key, version_id = _named_source(call)
    if not bucket or not key:
        raise S3Error.of("InvalidArgument", "x-amz-copy-source is BUCKET/KEY")
    check_key(key.encode())
    permit = Permit(call, "GetObject", bucket, key, checked_version(version_id))
    await permit.check()
    if call.headers.get("x-amz-source-expected-bucket-owner", permit.bucket.owner) != permit.bucket.owner:
        raise denied("the source's bucket has another owner")
    found = await permit.find()
    if not is_modified(found, call.headers, "x-amz-copy-source-"):
        raise ConditionError("the source does not meet the request's condition")
    if found.record.version:
        call.reply_headers["x-amz-copy-source-version-id"] = found.record.version
    return _Source(permit, found, range(found.size_bytes))


def _copies(call: Call, header: str) -> bool:
    directive = call.headers.get(header, "COPY")
    if directive not in ("COPY", "REPLACE"):
        raise S3Error.of("InvalidArgument", f"{header} is COPY or REPLACE")
    return directive == "COPY"


async def copy_object(call: Call) -> None:
    """CopyObject."""
    await retry_if_changed(call, partial(_copy_object, call))


async def _copy_object(call: Call) -> None:
    permit = await _allow_copy(call)
    source, record = await _source(call), await new_record(call, permit)
    algorithm = known_algorithm(call.headers.get(f"{HEADER}algorithm", ""))
    if "x-amz-copy-source-range" in call.headers:
        raise S3Error.of("InvalidArgument", "only a part can be a copy of a range")
    if _copies(call, "x-amz-metadata-directive"):
        named = source.permit.bucket.name, source.permit.key, source.permit.version_id
        changes_storage = STORAGE_CLASS in call.headers or ENCRYPTION in call.headers
        if named == (permit.bucket.name, permit.key, "") and not (algorithm or changes_storage):
            raise S3Error.of("InvalidRequest", "a copy onto itself must replace the metadata")
        copied = {name: text for name, text in source.found.record.headers.items() if name != STORAGE_CLASS}
        record = record._replace(headers=copied | class_header(call.headers))
    if _copies(call, "x-amz-tagging-directive"):
        record = record._replace(tags=source.found.record.tags)
    await call.respond_slowly(
        partial(_copy, call, permit, new_request(call, permit), record, source, algorithm)
    )


async def copy_part(call: Call) -> None:
    """UploadPartCopy."""
    await retry_if_changed(call, partial(_copy_part, call))


async def _copy_part(call: Call) -> None:
    permit = await _allow_copy(call)
    (request, algorithm), source = await new_part(call, permit), await _source(call)
    if "x-amz-copy-source-range" in call.headers:
        found = _RANGE.fullmatch(call.headers["x-amz-copy-source-range"])
        if found is None or int(found[1]) > int(found[2]):
            raise S3Error.of("InvalidArgument", "x-amz-copy-source-range is bytes=FIRST-LAST")
        if int(found[2]) not in source.span:
            raise S3Error.of("InvalidRange", f"the source has {len(source.span)} bytes")
        source = source._replace(span=range(int(found[1]), int(found[2]) + 1))
    if len(source.span) > PART_MAX_BYTES:
        raise S3Error.of("EntityTooLarge", "a part has at most 5 GiB")
    await call.respond_slowly(partial(_copy, call, permit, request, ObjectRecord(), source, algorithm))


async def _etag_and_checksum(source: _Source, algorithm: str) -> tuple[str, str]:
    """The bytes are read only for a checksum that the source lacks."""
    permit, (reply, record), span = source
    is_whole = len(span) == reply.attributes.size_bytes
    checksum = record.checksum if is_whole and "-" not in record.checksum else ""
    if algorithm and not checksum.startswith(f"{algorithm}:"):
        digests = Digests(("MD5", algorithm))
        await read_object(permit.client, reply, span, lambda data: digests.add(bytes(data)))
        found = await digests.finish()
        return found["MD5"].hex(), stored_checksum(algorithm, found[algorithm])
    if is_whole:
        return record.etag, checksum
    return md5(f"{record.etag} {span}".encode(), usedforsecurity=False).hexdigest() + "-1", ""


async def _copy(
    call: Call,
    permit: Permit,
    request: PutObjectRequest,
    record: ObjectRecord,
    source: _Source,
    algorithm: str,
) -> bytes:
    etag, checksum = await _etag_and_checksum(source, algorithm)
    reader, before, span = source.permit.client, source.found.reply.attributes, source.span
    async with new_file(permit, request) as handle:
        if span:
            await append_copy(reader, Slice(before.inode, span.start, len(span)), permit.client, handle)
            check_unchanged(before, (await reader.getattr(before.inode)).attributes)
        request.size_bytes = len(span)
        outcome = await commit(call, permit, request, record._replace(etag=etag, checksum=checksum))
    return document(
        "CopyPartResult" if request.part else "CopyObjectResult",
        LastModified=iso_time(seconds_of(outcome.time_ns)),
        ETag=f'"{etag}"',
        **checksum_fields(checksum, with_type=not request.part),
    )
