"""Every command and S3 call that would change a target is refused, or lasts."""

import json
import shlex

import pytest
from botocore.exceptions import ClientError

from tests.mirrors.test_s3 import buckets  # noqa: F401
from tests.s3.conftest import _without_the_users_settings  # noqa: F401
from tests.support.clusters.harness import run
from wormfs.core.auth.access import Permission
from wormfs.node.admin.operations import _all_operations
from wormfs.s3.api.routes import ROUTES

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

REFUSED = {
    "SetQuota": ["quota set /copy/d --bytes 1GiB", "quota remove /copy/d"],
    "SetRule": ["retention set /copy --for 1d --mode governance", "retention remove /copy/ruled"],
    "ChangeLock": ["retention hold /copy/d/file", "retention hold --recursive /copy/d"],
    "SetPolicy": ["policy set /copy/d 1+2", "policy remove /copy/d"],
    "SetSettings": ["settings set /copy/d compression=zstd", "settings set /copy/d/file dedup=on"],
    "Restore": ["snapshot restore own /d --share copy", "snapshot restore whole /copy/d"],
    "Clone": ["clone /outside /copy/clone"],
    "Undelete": ["undelete /deleted --to /copy/back"],
    "CreateShare": ["share create /copy/d"],
    "RemoveShare": ["share remove copy"],
    "SetMirror": ["mirror set copy --no-users", "mirror set copy --resend"],
    "AddMirror": ["mirror add copy --to dev"],
    "CreateMirrorToken": ["mirror token --path /copy"],
    "files": ["mkdir /copy/new", "rm /copy/d/file", "mv /copy/d /copy/e", "cp /outside /copy/new"],
}
LASTING = {  # a command, the one that shows its effect, and a word of that
    "SetPolicy": ("policy set /copy 1+2", "policy get /copy", "1+2"),
    "SetSettings": ("settings set /copy compression=zstd", "settings get /copy", "zstd"),
    "SetTrash": ("trash set 9d --share copy", "trash status", "copy"),
    "CreateSnapshot": ("snapshot create later --share copy", "snapshot list --share copy", "later"),
    "SetSchedule": ("snapshot schedule daily=3 --share copy", "share list --json", "daily=3"),
    "SetLimit": ("snapshot limit 321 --share copy", "snapshot list --share copy", "limit: 321"),
    "SetMirror": ("mirror set copy --max-lag 777s", "mirror list --json", "777"),
    "GrantShare": ("share grant copy user/anna --read-only", "share list", "user/anna (read only)"),
    "RevokeShare": ("share revoke copy user/bert", "share list", "user/anna (read only)\n"),
    "CreateKey": ("api-key create anna/local --share copy", "api-key list", "anna/local"),
    "CreateS3Key": ("s3-key create anna/local-s3", "s3-key list", "anna/local-s3"),
}
OTHERS = {
    "only read": "Search ListBuckets Locate ListLocks Diff ListTrash GetUsage VerifyMirror FindShare",
    "change the mirror itself": "RemoveMirror PromoteMirror SwitchMirror FailBackMirror RenameShare",
    "are not mirrored": "CreateToken StartJob CancelJobs RotateKey DeleteSnapshot EmptyTrash CreateBucket",
    "belongs to hosting": "SetPayer",
    "are like others here": "DeleteBucket EncryptBucket CreateOwnKey CreateOwnS3Key Adopt",
}
_KEY, _TAGS = {"Key": "d/file"}, {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}
_STATEMENT = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::copy/x"}
_RULE = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
S3_CALLS = {
    "PutBucketEncryption": {
        "ServerSideEncryptionConfiguration": {
            "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
        }
    },
    "PutBucketVersioning": {"VersioningConfiguration": {"Status": "Enabled"}},
    "PutBucketTagging": _TAGS,
    "PutBucketPolicy": {"Policy": json.dumps({"Statement": [_STATEMENT]})},
    "PutBucketCors": {
        "CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
    },
    "PutBucketLifecycleConfiguration": {"LifecycleConfiguration": {"Rules": [_RULE]}},
    "PutPublicAccessBlock": {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}},
    "PutBucketOwnershipControls": {
        "OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    },
    "PutBucketAcl": {"ACL": "public-read"},
    "PutObjectLockConfiguration": {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}},
    "PutObject": _KEY,
    "CopyObject": {"Key": "new", "CopySource": "copy/d/file"},
    "PutObjectAcl": _KEY | {"ACL": "public-read"},
    "PutObjectTagging": _KEY | _TAGS,
    "PutObjectLegalHold": _KEY | {"LegalHold": {"Status": "ON"}},
    "PutObjectRetention": _KEY | {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": "2040-01-01"}},
    "CreateMultipartUpload": _KEY,
    "DeleteObject": _KEY,
    "DeleteObjectTagging": _KEY,
    "DeleteBucket": {},
    "DeleteBucketTagging": {},
    "DeleteBucketPolicy": {},
    "DeleteBucketCors": {},
    "DeleteBucketLifecycle": {},
    "DeletePublicAccessBlock": {},
    "DeleteBucketOwnershipControls": {},
}
OTHER_S3_CALLS = {
    *("CreateBucket", "DeleteBucketEncryption"),  # these change no bucket that exists
    "PutBucketNotificationConfiguration",  # it needs a webhook, and is then stored as a policy is
    "PutBucketLifecycle",  # boto's newer name is above
    *("PostObject", "DeleteObjects"),  # as PutObject and DeleteObject
    *(
        "UploadPart",
        "UploadPartCopy",
        "CompleteMultipartUpload",
        "AbortMultipartUpload",
    ),  # they need an upload
}


def wormfs(site, line):
    return run(*shlex.split(line), "--cluster", site.cluster.addresses)


def well(site, *lines):
    for line in lines:
        done = wormfs(site, line)
        assert done.returncode == 0, (line, done.stderr)
    return done.stdout


@pytest.fixture(scope="module")
def target(buckets):  # noqa: F811
    a, b = buckets.a, buckets.b
    buckets.at_a.create_bucket(Bucket="copy", ObjectLockEnabledForBucket=True)
    buckets.at_a.put_object(Bucket="copy", Key="d/file", Body=b"old")
    a.new_user("anna"), a.new_user("bert")
    well(
        a,
        "share grant copy user/anna user/bert",
        "mkdir /copy/ruled",
        "retention set /copy/ruled --for 1d --mode governance",
    )
    well(a, "quota set /copy/d --bytes 2GiB")
    buckets.add("copy", "--users")
    well(b, "trash set 1d", "mkdir /deleted", "cp /copy/d/file /outside", "rm -r /deleted")
    well(b, "snapshot create own --share copy", "snapshot create whole")
    buckets.at_a.put_object(Bucket="copy", Key="d/file", Body=b"new", Tagging="t=1")
    buckets.sync("copy")
    return b


def test_the_tables_have_all_operations_that_name_a_share_or_a_path():
    named = {
        each.method.short_name.partition("/")[2]
        for each in _all_operations().values()
        if each.permission not in (Permission.VIEW, Permission.SERVE)
        and (
            {"path", "share", "target"} & set(each.method.request.DESCRIPTOR.fields_by_name)
            or each.method.name.endswith(("Share", "Bucket"))
        )
    }
    assert named - {*REFUSED, *LASTING, *" ".join(OTHERS.values()).split()} == set()
    changing = {name for route, (name, _) in ROUTES.items() if not route.startswith(("GET", "HEAD"))}
    assert changing - {*S3_CALLS, *OTHER_S3_CALLS} == set()


def test_what_the_source_decides_is_refused(buckets, target):  # noqa: F811
    results = {line: wormfs(target, line) for lines in REFUSED.values() for line in lines}
    unclear = {
        line: each.stdout + each.stderr
        for line, each in results.items()
        if not each.returncode
        or not any(word in each.stdout + each.stderr for word in ("target", "share", "in a snapshot"))
    }
    assert unclear == {}
    accepted, methods = {}, {name: method for method, name in buckets.at_b.meta.method_to_api_mapping.items()}
    for name, fields in S3_CALLS.items():
        try:
            accepted[name] = getattr(buckets.at_b, methods[name])(Bucket="copy", **fields)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (403, 409):
                accepted[name] = error
    assert accepted == {}
    assert "both sites are equal" in well(buckets.a, "mirror verify copy")


def test_what_is_the_targets_own_outlasts_rounds_and_a_resend(buckets, target):  # noqa: F811
    well(target, *[each[0] for each in LASTING.values()])
    buckets.at_a.put_object(Bucket="copy", Key="more", Body=b"new")
    buckets.sync("copy")
    well(buckets.a, "mirror set copy --resend")
    buckets.sync("copy")
    shown = {line: (word, well(target, showing)) for line, showing, word in LASTING.values()}
    assert {line: text for line, (word, text) in shown.items() if word not in text} == {}
