"""Which policies and documents are refused, and which of those that real tools write are not."""

import json

import pytest

from wormfs.core.errors import InvalidError, S3Error
from wormfs.core.objects import configuration_checks as checks
from wormfs.core.objects.policy_checks import check_bucket_policy, new_key_policy


def statement(actions, resources, effect="Deny", **more):
    fields = {"Effect": effect, "Action": [f"s3:{each}" for each in actions.split()]}
    fields["Resource"] = [f"arn:aws:s3:::{each}" for each in resources.split()]
    for name in "Action", "Resource":
        if more.pop(f"not_{name.lower()}", False):
            fields[f"Not{name}"] = fields.pop(name)
    return fields | more


def when(operator, key, value, actions="GetObject ListBucket PutObject"):
    return statement(actions, "b b/*", Condition={operator: {key: value}})


def bucket_policy(*statements, **more):
    listed = [{"Principal": {"AWS": ["*"]}} | each for each in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": listed} | more).encode()


def key_policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


ACCEPTED = [
    statement("GetBucketLocation ListBucketMultipartUploads", "b", "Allow"),  # these three: `mc anonymous`
    statement("ListBucket", "b", "Allow", Condition={"StringEquals": {"s3:prefix": ["up"]}}),
    statement(
        "AbortMultipartUpload DeleteObject GetObject ListMultipartUploadParts PutObject", "b/up*", "Allow"
    ),
    statement("GetObject ListBucket", "b b/*"),
    statement("GetObject ListBucket", "b*"),
    statement("GetObject ListBucket", "*"),
    statement("getobject Put*", "?/${aws:username}/*"),
    statement("GetObject", "*.jpg"),
    statement("*", "b"),
    statement("ReplicateObject RestoreObject GetObjectTorrent", "b/*"),
    statement("PutBucketWebsite GetReplicationConfiguration GetAccessPoint", "b"),
    statement("GetObject", "b/*", not_action=True),
    statement("GetObject", "b/public/*", not_resource=True),
    when("Bool", "aws:SecureTransport", False),
    when("StringEquals", "aws:SecureTransport", False),
    when("NotIpAddress", "aws:SourceIp", ["192.0.2.0/24", "2001:db8::/64"]),
    when("StringNotEquals", "s3:x-amz-server-side-encryption", "AES256"),
    when("Null", "s3:x-amz-server-side-encryption-aws-kms-key-id", "true"),
    when("StringEquals", "s3:x-amz-acl", "public-read"),
    when("StringLikeIfExists", "s3:ExistingObjectTag/team", "a*"),
    when("Null", "s3:x-amz-copy-source", "false", "GetObject"),  # a copy reads its source
    when("Null", "s3:x-amz-copy-source-range", "false"),
    when("Null", "s3:x-amz-write-offset-bytes", "false"),
]
NEVER_APPLY = [
    statement("GetObjekt", "b/*"),
    statement("GetObject Gte*", "b/*"),
    statement("DeleteObjekt", "b/*", "Allow", not_action=True),
    statement("*", "b b/*", not_action=True),
    statement("GetObject", "b"),
    statement("GetObject", "b", "Allow"),
    statement("GetObject", "b/"),
    statement("ListBucket PutObject", "b"),
    statement("ListBucket", "b/secret/*"),
    statement("ListAllMyBuckets", "b"),
    statement("GetObject", "/*"),
    statement("GetObject", "*", not_resource=True),
    when("StringEqual", "aws:username", "anna"),
    when("StringEquals", "aws:usrname", "anna"),
    when("StringEquals", "s3:x-amz-alc", "public-read"),
    when("StringEquals", "s3:ExistingObjectTag/", "red"),
    when("StringLike", "s3:prefix", "secret/*", "GetObject"),
    when("StringEquals", "s3:x-amz-acl", "private", "GetObject"),
    when("Bool", "aws:SecureTransport", "no"),
    when("StringEquals", "aws:SecureTransport", "False"),
    when("Null", "aws:Referer", "yes"),
    when("IpAddress", "aws:Referer", "10.0.0.0/8"),
    when("StringEquals", "aws:SourceIp", "10.0.0.0/8"),
]
ONLY_FOR_KEYS = [
    statement("GetObject", "other/*"),
    statement("GetObject", "b/* bb/*"),
    statement("GetObject", "c*"),
    statement("GetObject", "other/*", "Allow", not_resource=True),
    statement("GetObject", "b/*", not_resource=True),
    statement("ListBucket", "b/*"),
    statement("ListBucket ListAllMyBuckets AbortMultipartUpload", "b", "Allow"),
    statement("ListAllMyBuckets", "*"),
]


@pytest.mark.parametrize("given", ACCEPTED, ids=str)
def test_a_policy_that_works_is_accepted(given):
    assert len(check_bucket_policy(bucket_policy(given, Id="named"), "b")) == 1
    assert json.loads(new_key_policy(key_policy(given), bucket="b"))["Statement"] == [given]


@pytest.mark.parametrize("given", NEVER_APPLY, ids=str)
def test_a_statement_that_could_never_apply_is_refused(given):
    with pytest.raises(S3Error, match=r"^MalformedPolicy: "):
        check_bucket_policy(bucket_policy(ACCEPTED[0], given), "b")
    with pytest.raises(InvalidError, match="no policy for a key"):
        new_key_policy(key_policy(ACCEPTED[0], given))


@pytest.mark.parametrize("given", ONLY_FOR_KEYS, ids=str)
def test_a_key_may_name_other_buckets_as_at_minio(given):
    with pytest.raises(S3Error, match=r"^MalformedPolicy: statement 1: "):
        check_bucket_policy(bucket_policy(given), "b")
    assert json.loads(new_key_policy(key_policy(given, {"Effect": "Allow", "Action": "admin:*"})))


@pytest.mark.parametrize(
    ("document", "code"),
    [
        (bucket_policy(Statements=[]), "MalformedPolicy"),
        (bucket_policy(Version="2021-10-17"), "MalformedPolicy"),
        (bucket_policy(ACCEPTED[3]).replace(b'"Effect"', b'"Effect": "Allow", "Effect"'), "MalformedPolicy"),
        (bucket_policy(ACCEPTED[3] | {"Principal": {"User": "anna"}}), "MalformedPolicy"),
        (
            bucket_policy(ACCEPTED[3] | {"Principal": {"Service": "logging.s3.amazonaws.com"}}),
            "NotImplemented",
        ),
        (bucket_policy(when("DateLessThan", "aws:CurrentTime", "2030-01-01")), "NotImplemented"),
        (bucket_policy(when("ForAnyValue:StringEquals", "aws:username", "anna")), "NotImplemented"),
        (bucket_policy(when("StringEquals", "aws:PrincipalOrgID", "o-1")), "NotImplemented"),
    ],
)
def test_a_mistake_is_told_from_a_missing_feature(document, code):
    with pytest.raises(S3Error, match=f"^{code}: "):
        check_bucket_policy(document, "b")


def test_a_principal_can_be_a_user():
    def check(principal, effect="Deny"):
        check_bucket_policy(bucket_policy(ACCEPTED[3] | {"Principal": principal, "Effect": effect}), "b")

    root = "arn:aws:iam::111122223333:root"
    check({"AWS": ["*", "anna", "arn:aws:iam::111122223333:user/anna"]})
    check({"AWS": [root, "bert#removed"]}, "Allow")
    for named in {"AWS": "ann*"}, {"AWS": "arn:aws:iam:::group/staff"}, {"AWS": root}, {}:
        with pytest.raises(S3Error, match="is no user"):
            check(named)


def xml(tag, *children):
    return f"<{tag}>{''.join(children)}</{tag}>"


def lifecycle(*parts):
    return xml("LifecycleConfiguration", xml("Rule", xml("Status", "Enabled"), *parts)).encode()


EXPIRE = xml("Expiration", xml("Days", "30"))
MARKERS = xml("Expiration", xml("ExpiredObjectDeleteMarker", "true"))
TAGGED = xml("Filter", xml("Tag", xml("Key", "a"), xml("Value", "b")))
LARGE = xml("ObjectSizeGreaterThan", "9")


def transition(days):
    return xml("Transition", xml("Days", days), xml("StorageClass", "STANDARD_IA"))


@pytest.mark.parametrize(
    ("parts", "code"),
    [
        ((EXPIRE, EXPIRE), "MalformedXML"),
        ((EXPIRE, xml("Filter", "logs/")), "MalformedXML"),
        ((EXPIRE, xml("Filter", xml("Suffix", ".tmp"))), "MalformedXML"),
        ((xml("NoncurrentVersionExpiration", xml("NewerNoncurrentVersions", "3")),), "MalformedXML"),
        ((xml("AbortIncompleteMultipartUpload"),), "MalformedXML"),
        ((EXPIRE, xml("Filter", xml("And", LARGE, xml("ObjectSizeLessThan", "10")))), "InvalidRequest"),
        ((MARKERS, TAGGED), "InvalidRequest"),
        ((MARKERS, xml("Filter", LARGE)), "InvalidRequest"),
        ((EXPIRE, transition("30")), "InvalidArgument"),
        ((EXPIRE, xml("DelMarkerExpiration", xml("Days", "1"))), "NotImplemented"),
    ],
)
def test_a_lifecycle_rule_with_an_idle_part_is_refused(parts, code):
    checks.check_lifecycle(lifecycle(EXPIRE, TAGGED, transition("29")))
    with pytest.raises(S3Error, match=f"^{code}: "):
        checks.check_lifecycle(lifecycle(*parts))
