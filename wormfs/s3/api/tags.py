"""The tags of objects."""

from urllib.parse import urlencode

from wormfs.core.objects.documents import tags_in
from wormfs.rpc.v1.objects_pb2 import ObjectTags, UpdateObjectRequest
from wormfs.s3.call import Call
from wormfs.s3.permit import allow
from wormfs.s3.replies import document, element


async def get_tags(call: Call) -> None:
    """GetObjectTagging."""
    record = (await (await allow(call, "GetObjectTagging")).find()).record
    if record.version:
        call.reply_headers["x-amz-version-id"] = record.version
    tags = [element("Tag", Key=key, Value=value) for key, value in record.tags.items()]
    await call.respond(document("Tagging", element("TagSet", *tags)))


async def put_tags(call: Call) -> None:
    """PutObjectTagging."""
    tags = tags_in(await call.configuration("Tagging"))
    call.headers = call.headers | {"x-amz-tagging": urlencode(tags)}  # for the conditions of policies
    await (await allow(call, "PutObjectTagging")).update(UpdateObjectRequest(tags=ObjectTags(tags=tags)))
    await call.respond()


async def delete_tags(call: Call) -> None:
    """DeleteObjectTagging."""
    await (await allow(call, "DeleteObjectTagging")).update(UpdateObjectRequest(tags=ObjectTags()))
    await call.respond(status=204)
