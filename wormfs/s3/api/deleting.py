"""DeleteObject, DeleteObjects and AbortMultipartUpload."""

from contextlib import suppress
from xml.etree.ElementTree import Element

from wormfs.core.errors import BucketChangedError, S3Error
from wormfs.core.objects.documents import boolean, date_ns, integer, malformed, required
from wormfs.core.objects.keys import check_key
from wormfs.metadata.operations.objects import DELETIONS_MAX
from wormfs.rpc import methods as m
from wormfs.rpc.errors_wire import from_reply, to_reply
from wormfs.rpc.v1 import objects_pb2 as pb
from wormfs.s3.api.headers import entity_tags
from wormfs.s3.api.locks import bypasses_governance
from wormfs.s3.call import LIST_MAX_BYTES, Call, checked_version, denied
from wormfs.s3.permit import Permit, allow, check_expected_owner
from wormfs.s3.replies import document, element, failure_of
from wormfs.s3.signatures import parse_http_date

KEYS_MAX = 1000
ANONYMOUS_MAX_BYTES = 256 << 10
"""The keys are in memory before any right is checked, and anybody can open many connections."""


def _condition(etag: str | None, size: str | None, modified: str | None) -> pb.ObjectCondition:
    condition = pb.ObjectCondition(match=entity_tags(etag))
    if size is not None:
        condition.size_bytes = integer(size, "the size")
    if modified is not None:
        condition.mtime_s = parse_http_date(modified) or date_ns(modified, "the modification time") // 10**9
    return condition


async def _delete_one(call: Call, permit: Permit, deletion: pb.ObjectDeletion) -> None:
    deletion.key = permit.key.encode()
    request = pb.DeleteObjectsRequest(
        deletions=[deletion], bypass_governance=bypasses_governance(call, permit)
    )
    (outcome,) = (await permit.ask(m.METADATA_DELETE_OBJECTS, request)).outcomes
    if outcome.HasField("error"):
        raise from_reply(outcome.error)
    if outcome.id:
        call.reply_headers["x-amz-version-id"] = outcome.id
    if outcome.is_marker:
        call.reply_headers["x-amz-delete-marker"] = "true"
    await call.respond(status=204)


async def delete_object(call: Call) -> None:
    """DeleteObject."""
    permit = await allow(call, "DeleteObject")
    names = "if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time"
    condition = _condition(*map(call.headers.get, names))
    condition.change = permit.seen_change
    await _delete_one(call, permit, pb.ObjectDeletion(version=permit.version_id, condition=condition))


async def abort_upload(call: Call) -> None:
    """AbortMultipartUpload."""
    await _delete_one(
        call, await allow(call, "AbortMultipartUpload"), pb.ObjectDeletion(upload=call.upload_id)
    )


async def delete_objects(call: Call) -> None:
    """DeleteObjects. Each key is allowed or refused by itself."""
    await call.services.bucket(call.target.bucket, fresh=False)
    root = await call.xml("Delete", limit_bytes=LIST_MAX_BYTES if call.caller else ANONYMOUS_MAX_BYTES)
    objects, is_quiet = root.findall("Object"), boolean(root.findtext("Quiet"))
    if not 0 < len(objects) <= KEYS_MAX:
        raise malformed(f"name 1 to {KEYS_MAX} objects")
    keys = [required(each, "Key") for each in objects]
    outcomes: dict[Element, pb.ObjectOutcome] = {}
    while left := [each for each in objects if each not in outcomes]:
        with suppress(BucketChangedError):
            await _delete_some(call, left[:DELETIONS_MAX], outcomes)
    results = []
    for key, each in zip(keys, objects, strict=True):
        outcome, named = outcomes[each], {"Key": key, "VersionId": each.findtext("VersionId") or None}
        if outcome.HasField("error"):
            _, code, message = failure_of(from_reply(outcome.error))
            results.append(element("Error", **named, Code=code, Message=message))
        elif outcome.is_marker and not is_quiet:
            results.append(element("Deleted", **named, DeleteMarker=True, DeleteMarkerVersionId=outcome.id))
        elif not is_quiet:
            results.append(element("Deleted", **named))
    await call.respond(document("DeleteResult", *results))


async def _delete_some(call: Call, objects: list[Element], outcomes: dict[Element, pb.ObjectOutcome]) -> None:
    """Add outcomes, at least one. Raises BucketChangedError."""
    await call.refresh_rights()
    bucket = await call.services.bucket(call.target.bucket, fresh=True)
    check_expected_owner(call, bucket)
    request, sent = pb.DeleteObjectsRequest(bypass_governance=True), dict[Element, Permit]()
    for each in objects:
        try:
            key, version_id = required(each, "Key"), checked_version(each.findtext("VersionId") or None)
            check_key(key.encode())
            condition = _condition(*map(each.findtext, ("ETag", "Size", "LastModifiedTime")))
        except S3Error as error:
            outcomes[each] = pb.ObjectOutcome(error=to_reply(error))
            continue
        permit = Permit(call, "DeleteObject", bucket.name, key, version_id)
        if await permit.is_allowed_in(bucket):
            sent[each], condition.change = permit, permit.seen_change
            request.deletions.add(key=key.encode(), version=version_id, condition=condition)
            request.bypass_governance &= bypasses_governance(call, permit)
        else:
            outcomes[each] = pb.ObjectOutcome(error=to_reply(denied()))
    if sent:  # a caller is a member for all keys, or a guest for all
        reply = await next(iter(sent.values())).ask(m.METADATA_DELETE_OBJECTS, request, retries=False)
        outcomes.update(zip(sent, reply.outcomes, strict=False))
