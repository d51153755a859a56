"""Policies in a bucket that has another name than they were written for."""

import json

import pytest

from tests.unit.core.objects.bucket import Bucket
from wormfs.core import events as ev
from wormfs.core.auth.rights import ApiKey
from wormfs.core.objects.access import AccessReason, BucketAccess, Requester
from wormfs.core.objects.bucket_names import (
    NAMES_MAX,
    bounded_names,
    decide_follow_rename,
    named_record,
    names_in,
    under_present_name,
)
from wormfs.core.objects.buckets import decide_renew_share, documents_of
from wormfs.core.objects.policy import COPY_SOURCE, BucketNames, KeyPolicy, ShareAliases, with_aliases
from wormfs.core.objects.records import BUCKET_XATTR, DOCUMENT_XATTRS, BucketRecord
from wormfs.core.shares.renaming import former_names
from wormfs.metadata.operations.objects import CONFIGURE_BUCKET

KEYS = ("public/a.jpg", "secret/a.jpg", "secret/b.txt")
MEMBER, GUEST = Requester("anna", may_read=True, may_write=True), Requester()


def statement(effect, resource, field="Resource", **more):
    return {"Effect": effect, "Action": "s3:*", field: f"arn:aws:s3:::{resource}", **more}


def policy(*statements):
    return json.dumps({"Statement": [each | {"Principal": "*"} for each in statements]}).encode()


def allowed(access, who):
    return [key for key in KEYS if access.decide(who, "GetObject", key, dict) is not AccessReason.DENIED]


STATEMENTS = [
    statement(effect, resource, field)
    for effect in ("Allow", "Deny")
    for field in ("Resource", "NotResource")
    for resource in (
        "photos/secret/*",
        "pho*/secret/*",
        "phot?s/secret/*",
        "photos*",
        "ph*.jpg",
        "*/secret/*",
    )
]


@pytest.mark.parametrize(
    "given", [*STATEMENTS, statement("Allow", "copy/*"), statement("Allow", "c*")], ids=str
)
def test_a_copy_decides_as_its_original(given):
    documents = {"policy": policy(given)}
    original = BucketAccess("photos", documents)
    copy = BucketAccess(BucketNames("copy", in_policy="photos"), documents)
    for who in MEMBER, GUEST:
        assert allowed(copy, who) == allowed(original, who)


@pytest.mark.parametrize("given", STATEMENTS, ids=str)
def test_a_copy_that_does_not_know_its_original_allows_no_more(given):
    original, copy = (BucketAccess(name, {"policy": policy(given)}) for name in ("photos", "copy"))
    for who in MEMBER, GUEST:
        assert set(allowed(copy, who)) <= set(allowed(original, who))


def test_such_a_copy_denies_only_what_the_policy_names():
    access = BucketAccess("copy", {"policy": policy(statement("Deny", "photos/secret/*"))})
    assert allowed(access, MEMBER) == ["public/a.jpg"]


def test_a_stored_policy_for_several_buckets_denies_only_what_it_says_of_this_one():
    given = policy(statement("Deny", "archive/*"), statement("Deny", "photos/secret/*"))
    for names in "photos", BucketNames("copy", in_policy="photos"):
        assert allowed(BucketAccess(names, {"policy": given}), MEMBER) == ["public/a.jpg"]


@pytest.mark.parametrize(("operator", "prefix"), [("StringLike", "secret"), ("StringNotLike", "public")])
def test_a_condition_on_the_source_of_a_copy_follows(operator, prefix):
    given = policy(statement("Deny", "photos/*", Condition={operator: {COPY_SOURCE: f"photos/{prefix}/*"}}))
    names = BucketNames("copy", in_policy="photos")
    for access in (
        BucketAccess(names, {"policy": given}),
        BucketAccess("copy", {"policy": under_present_name(given, names)}),
    ):
        found = [access.decide(MEMBER, "PutObject", "k", {COPY_SOURCE: f"copy/{key}"}.copy) for key in KEYS]
        assert found == [AccessReason.MEMBER, AccessReason.DENIED, AccessReason.DENIED]


def readable(statements, names, aliases=None):
    text = json.dumps({"Statement": statements})
    found = KeyPolicy(with_aliases(text, aliases) if aliases else text)
    return [key for key in KEYS if found.allows("anna", "GetObject", names, key, {})]


@pytest.mark.parametrize("given", STATEMENTS, ids=str)
def test_a_keys_policy_holds_in_a_mirror_and_gives_a_clone_no_more(given):
    statements = [given] if given["Effect"] == "Allow" else [given, statement("Allow", "*")]
    original = readable(statements, "photos")
    assert readable(statements, BucketNames("a-photos", 7), ShareAliases({7: ("photos",)}, True)) == original
    assert set(readable(statements, BucketNames("copy", 7, ("photos",)))) <= set(original)


def test_a_mirrored_key_gets_nothing_by_the_name_of_an_unrelated_bucket():
    aliases, unrelated = ShareAliases({7: ("photos",)}, is_mirrored=True), BucketNames("photos", 8)
    assert readable([statement("Allow", "photos/*")], unrelated, aliases) == []
    assert readable([statement("Allow", "*")], unrelated, aliases) == list(KEYS)


@pytest.mark.parametrize("is_of_old_release", [False, True])
def test_policies_follow_two_renames(is_of_old_release):
    bucket, given = Bucket(), policy(statement("Allow", "bucket/public/*"))
    if is_of_old_release:
        bucket.apply(
            ev.XattrRemoved(bucket.root, BUCKET_XATTR),
            ev.XattrSet(bucket.root, DOCUMENT_XATTRS["policy"], given),
        )
    else:
        bucket.run(CONFIGURE_BUCKET, documents={"policy": given})
    text = json.dumps({"Statement": [statement("Allow", "bucket/*"), statement("Deny", "bucket/*.txt")]})
    bucket.apply(ev.ApiKeySet(ApiKey("anna/app", "", 1, 2, policy=text)))
    for name in "second", "third":
        (share,) = bucket.state.shares.all.values()
        followed = decide_follow_rename(bucket.state, bucket.next(), share)
        bucket.apply(*followed.events, ev.ShareRenamed(share.number, name))
    (share,) = bucket.state.shares.all.values()
    names = names_in(named_record(bucket.state, share), share.name, share.number)
    assert allowed(BucketAccess(names, documents_of(bucket.state, share)), GUEST) == ["public/a.jpg"]
    key = KeyPolicy(bucket.state.access.table.api_keys["anna/app"].policy)
    assert [each for each in KEYS if key.allows("anna", "GetObject", names, each, {})] == list(KEYS[:2])
    assert json.loads(key.text) == json.loads(text)
    assert under_present_name(given, names).count(b":::third/public/*") == 1


def test_a_renamed_bucket_keeps_its_names_when_it_is_encrypted():
    bucket, text = Bucket(), json.dumps({"Statement": [statement("Allow", "bucket/*")]})
    (share,) = bucket.state.shares.all.values()
    bucket.apply(ev.ApiKeySet(ApiKey("anna/app", "", 1, 2, share=share.number, policy=text)))
    for name in "second", "third":
        followed = decide_follow_rename(bucket.state, bucket.next(), share)
        bucket.apply(*followed.events, ev.ShareRenamed(share.number, name))
        (share,) = bucket.state.shares.all.values()
    bucket.apply(*decide_renew_share(bucket.state, bucket.next(), share, ()).events)
    (new,) = bucket.state.shares.all.values()
    key = bucket.state.access.table.api_keys["anna/app"]
    assert KeyPolicy(key.policy).allows("anna", "GetObject", BucketNames(new.name, new.number), "k", {})
    assert (new.name, key.share) == ("third", new.number)
    assert former_names(bucket.state, new.number) == ["bucket", "second"]


def test_a_long_chain_of_copies_keeps_the_first_name_and_the_latest():
    names = bounded_names([f"copy-{number}" for number in range(500)])
    assert (len(names), names[0], names[-1]) == (NAMES_MAX, "copy-0", "copy-499")


def test_a_share_that_only_stays_for_its_snapshots_keeps_its_denials_and_admits_no_guests():
    given = policy(statement("Allow", "photos/*"), statement("Deny", "photos/secret/*"))
    names = names_in(BucketRecord(names="photos", policy_name="photos"), "removed-7", 7)
    access = BucketAccess(names, {"policy": given})
    assert (allowed(access, MEMBER), allowed(access, GUEST)) == (["public/a.jpg"], [])
