"""Lists, makes and removes buckets."""

from wormfs.core.errors import S3Error
from wormfs.core.objects.access import BucketAccess
from wormfs.core.objects.documents import boolean, check_children, integer, parse_xml
from wormfs.core.objects.policy import BucketNames
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import buckets_pb2 as pb
from wormfs.s3.api.acls import requested_acl
from wormfs.s3.call import Call
from wormfs.s3.permit import allow, check_creating, is_listed
from wormfs.s3.replies import account_element, document, element, escape, iso_time, seconds_of


async def list_buckets(call: Call) -> None:
    """ListBuckets."""
    query, region = call.query, call.services.config.region
    limit = integer(query.get("max-buckets", "10000"), "max-buckets", 1)
    listed = await call.visitor().call(m.BUCKETS_LIST_BUCKETS, pb.ListBucketsRequest())
    after, prefix = query.get("continuation-token", ""), query.get("prefix", "")
    found = [each for each in listed.buckets if each.name > after and each.name.startswith(prefix)]
    found = [each for each in found if is_listed(call, BucketNames(each.name, each.share))]
    buckets = [
        element(
            "Bucket", Name=each.name, CreationDate=iso_time(seconds_of(each.created_ns)), BucketRegion=region
        )
        for each in found[:limit]
    ]
    body = document(
        "ListAllMyBucketsResult",
        account_element(call.account),
        element("Buckets", *buckets),
        ContinuationToken=found[limit - 1].name if len(found) > limit else None,
        Prefix=prefix or None,
    )
    await call.respond(body)


async def create_bucket(call: Call) -> None:
    """CreateBucket. As in AWS's us-east-1, it succeeds for a bucket that the caller has already."""
    visitor, name, documents = call.visitor(), call.target.bucket, {}
    if body := await call.body():
        check_children(parse_xml(body, "CreateBucketConfiguration"), "LocationConstraint")
    if ownership := call.headers.get("x-amz-object-ownership"):
        documents["ownershipControls"] = document(
            "OwnershipControls", element("Rule", ObjectOwnership=ownership)
        )
    if acl := await requested_acl(call, BucketAccess(name, documents), call.account, call.account):
        documents["acl"] = acl.encode()
    object_lock = boolean(call.headers.get("x-amz-bucket-object-lock-enabled"))
    if documents or not await _has_already(call, object_lock=object_lock):
        check_creating(call, name)
        try:
            await visitor.call(
                m.BUCKETS_CREATE_BUCKET, pb.CreateBucketRequest(name=name, object_lock=object_lock)
            )
        except S3Error:
            if documents or not await _has_already(call, object_lock=object_lock):
                raise
    if documents:
        await (await allow(call, "PutBucketAcl", fresh=True)).configure(documents=documents)
    call.reply_headers["Location"] = f"/{name}"
    await call.respond()


async def _has_already(call: Call, *, object_lock: bool) -> bool:
    """rclone and others create their bucket before each upload, also with keys that cannot make one."""
    try:
        bucket = (await allow(call, "CreateBucket", fresh=True)).bucket
    except S3Error:
        return False
    return bucket.record.has_object_lock >= object_lock


async def delete_bucket(call: Call) -> None:
    """DeleteBucket."""
    await allow(call, "DeleteBucket", fresh=True)
    await call.visitor().call(m.BUCKETS_DELETE_BUCKET, pb.BucketRequest(name=call.target.bucket))
    await call.respond(status=204)


async def head_bucket(call: Call) -> None:
    """HeadBucket."""
    call.reply_headers["x-amz-bucket-region"] = call.services.config.region
    await allow(call, "ListBucket", fresh=True)
    await call.respond()


async def get_location(call: Call) -> None:
    """GetBucketLocation."""
    await allow(call, "GetBucketLocation", fresh=True)
    region = call.services.config.region
    await call.respond(document("LocationConstraint", "" if region == "us-east-1" else escape(region)))
