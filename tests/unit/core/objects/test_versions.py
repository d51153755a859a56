"""Versions, conditions, uploads and lifecycle rules."""

import random
import stat
from contextlib import nullcontext

import pytest

from tests.unit.core.objects.bucket import Bucket
from wormfs.core.errors import ConditionError, RetainedError, S3Error
from wormfs.core.events import XattrSet
from wormfs.core.namespace.own_names import SUPERSEDED_NAME
from wormfs.core.objects.lifecycle import DAY_NS, Expiry, parse_lifecycle
from wormfs.core.objects.listing import ListingKind, Query, list_page
from wormfs.core.objects.records import RECORD_XATTR
from wormfs.core.objects.versions import decide_set_aside
from wormfs.core.retention.rules import decide_set_hold
from wormfs.metadata.operations import objects

KEYS = ["a", "a/b", "a/b/", "a.txt", "/", "l" * 250, "l" * 250 + "/x", "l" * 600]


@pytest.mark.parametrize("seed", range(6))
def test_versions_behave_as_a_stack_for_each_key(seed, rounds):
    chance, bucket, versioning = random.Random(seed), Bucket(), ""
    model = {key: [] for key in sorted(KEYS)}  # (id, data), the newest first

    def push(key, version, data):
        assert (version not in ("", "null")) == (versioning == "Enabled")
        model[key] = [
            (version or "null", data),
            *[each for each in model[key] if each[0] != (version or "null")],
        ]

    for step in range(rounds(120, 1500)):
        key, dice = chance.choice(KEYS), chance.random()
        bucket.at = bucket.at._replace(time_ns=chance.randrange(10**18, 10**18 + 999))  # the clock jumps
        if dice < 0.1:
            versioning = chance.choice(["Enabled", "Enabled", "Suspended"])
            bucket.run(objects.CONFIGURE_BUCKET, versioning=versioning)
        elif dice < 0.6:
            push(key, bucket.put(key, b"%d" % step), b"%d" % step)
        elif dice < 0.75 and versioning:
            push(key, bucket.delete(key), None)
        else:
            known = [(name, each) for name in model for each in model[name]]
            doomed = chance.sample(known, min(len(known), chance.choice([1, 1, 5])))
            deletions = [{"key": name.encode(), "version": each[0]} for name, each in doomed]
            bucket.run(objects.DELETE_OBJECTS, deletions=deletions)
            for name, each in doomed:
                model[name].remove(each)
        listed = bucket.listed(kind=ListingKind.VERSIONS, limit=chance.choice([1, 3, 1000]))
        assert [(each.key, each.id, each.is_marker, each.is_latest) for each in listed] == [
            (name, version, data is None, not at)
            for name in model
            for at, (version, data) in enumerate(model[name])
        ]
        assert not any("-" in each.etag for each in listed)
        assert [(version, bucket.get(key, version)) for version, _ in model[key]] == model[key]
        assert bucket.all_keys() == [name for name in model if model[name] and model[name][0][1]]
    for page in bucket.pages(kind=ListingKind.VERSIONS, limit=2):  # as tools empty a bucket
        for each in page.items:
            bucket.delete(each.key, each.id)
    assert (bucket.paths(), bucket.problems()) == ([], [])


def test_no_file_from_a_mount_is_lost_when_versions_replace_it():
    bucket = Bucket("Enabled")
    for _ in range(2):
        bucket.node(b"a")
        bucket.delete("a")
    listed = bucket.listed(kind=ListingKind.VERSIONS)
    assert [each.is_marker for each in listed] == [True, False, True, False]
    assert len({each.id for each in listed}) == 4


def test_a_file_from_a_mount_beside_a_null_version_hides_no_other_version():
    bucket = Bucket()
    bucket.put("a", b"null")
    bucket.run(objects.CONFIGURE_BUCKET, versioning="Enabled")
    bucket.delete("a")
    bucket.node(b"a")
    ids = [each.id for each in bucket.listed(kind=ListingKind.VERSIONS)]
    assert len(set(ids)) == 3
    assert [each.id for each in bucket.listed(kind=ListingKind.VERSIONS, limit=1)] == ids
    assert [bucket.get("a", each) for each in ids] == [b"", None, b"null"]


def test_a_failed_condition_leaves_the_object_and_the_upload():
    bucket = Bucket()
    bucket.put("a", b"old", condition={"none_match": ["*"]})
    upload = bucket.put("a", b"", begins_upload=True)
    for _ in range(2):
        bucket.put("a", upload=upload, part=1)
    for condition in ({"none_match": ["*"]}, {"match": ["other"]}):
        with pytest.raises(ConditionError):
            bucket.put("a", b"new", upload=upload, condition=condition)
    assert (bucket.get("a"), [each.id for each in bucket.listed(kind=ListingKind.UPLOADS)]) == (
        b"old",
        [upload],
    )
    bucket.put("a", b"new", upload=upload, condition={"match": [bucket.listed()[0].etag]})
    assert (bucket.get("a"), bucket.paths(), bucket.problems()) == (b"new", ["a"], [])
    with pytest.raises(S3Error, match="NoSuchUpload"):
        bucket.put("a", upload=upload, part=2)


def test_a_version_that_s3_has_locked_here_cannot_be_set_aside():
    bucket = Bucket("Enabled")
    bucket.run(objects.CONFIGURE_BUCKET, object_lock={"mode": 2, "period_s": 100})
    bucket.put("a")
    with pytest.raises(RetainedError):
        decide_set_aside(bucket.state, bucket.next(), top=bucket.root, parent=bucket.root, name=b"a")


@pytest.mark.parametrize("mode", [0o700, 0o750, 0o777])
def test_a_received_version_is_set_aside_only_where_no_user_can_read_it(mode):
    bucket = Bucket("Enabled")
    bucket.run(objects.CONFIGURE_BUCKET, object_lock={"mode": 2, "period_s": 100})
    bucket.put("a")
    record = bucket.state.inodes.xattr(bucket.state.names.get(bucket.root, b"a"), RECORD_XATTR)
    bucket.apply(XattrSet(bucket.node(b"received"), RECORD_XATTR, record))
    holder = bucket.node(SUPERSEDED_NAME, stat.S_IFDIR | mode)
    with pytest.raises(RetainedError, match="only root may enter") if mode != 0o700 else nullcontext():
        place = {"top": bucket.root, "parent": bucket.root, "name": b"received"}
        bucket.apply(*decide_set_aside(bucket.state, bucket.next(), **place).events)
    assert len(bucket.state.names.page(holder, b"", 10)) == (mode == 0o700)


def rules(text):
    return parse_lifecycle(
        f"<LifecycleConfiguration><Rule><Status>Enabled</Status>{text}</Rule></LifecycleConfiguration>".encode()
    )


EXPIRE = "<Expiration><Days>3</Days></Expiration>"
COLD = "<StorageClass>STANDARD_IA</StorageClass>"
NONCURRENT = (
    "<NoncurrentVersionExpiration><NoncurrentDays>{}</NoncurrentDays>{}</NoncurrentVersionExpiration>"
)


@pytest.mark.parametrize("limit", [1, 100])
@pytest.mark.parametrize(
    ("rule", "day", "expired"),
    [
        (EXPIRE, 2, []),
        (f"<Transition><Days>1</Days>{COLD}</Transition>", 99, []),
        (f"<Transition><Days>1</Days>{COLD}</Transition>{EXPIRE}", 2, []),
        (NONCURRENT.replace("Expiration", "Transition").format(1, COLD), 99, []),
        (EXPIRE, 4, ["lone:0", "tagged"]),
        (EXPIRE + "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>", 99, ["tagged"]),
        (EXPIRE + "<Filter><Prefix>a</Prefix></Filter>", 99, ["a"]),
        (EXPIRE + "<Filter><ObjectSizeGreaterThan>3</ObjectSizeGreaterThan></Filter>", 99, ["a"]),
        (
            "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
            0,
            ["lone:0"],
        ),
        (NONCURRENT.format(5, ""), 30, ["a:2", "a:1", "hidden:1"]),
        (NONCURRENT.format(1, "<NewerNoncurrentVersions>2</NewerNoncurrentVersions>"), 99, ["a:1"]),
    ],
)
def test_what_a_lifecycle_rule_expires(rule, day, expired, limit):
    bucket = Bucket("Enabled")
    began_ns = bucket.at.time_ns
    bucket.put("tagged", tags={"k": "v"})
    bucket.put("hidden")
    bucket.delete("hidden")
    bucket.delete("lone")
    for size in range(1, 5):  # on the days 0, 10, 20 and 30
        bucket.put("a", bytes(size))
        bucket.at = bucket.at._replace(time_ns=began_ns + 10 * size * DAY_NS)
    expiry, query, found = (
        Expiry(rules(rule), began_ns + day * DAY_NS, DAY_NS),
        Query(ListingKind.VERSIONS, start=b"\0", limit=limit),
        [],
    )
    while query.start:
        page = list_page(bucket.tree(), query)
        for each in expiry.versions(page.items, is_last=not page.next_start):
            found.append(each.key.decode() + (f":{each.row.size_bytes}" if each.id else ""))
            bucket.delete(each.key.decode(), each.id)
        query = query._replace(start=page.next_start, after_id=page.next_after_id)
    assert found == expired


@pytest.mark.parametrize(
    "rule",
    [
        "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>",
        EXPIRE + "<Filter><Suffix>.tmp</Suffix></Filter>",
    ],
)
def test_a_rule_that_would_do_something_else_is_refused(rule):
    with pytest.raises(S3Error, match="NotImplemented"):
        rules(rule)


def test_a_sealed_file_does_not_keep_the_key_below_its_name_from_being_deleted():
    bucket = Bucket()
    bucket.put("a/b")
    bucket.put("a", b"held")
    bucket.mount(decide_set_hold, inode=bucket.tree().current(b"a").row.inode, on=True)
    bucket.delete("a/b")
    assert (bucket.all_keys(), bucket.get("a"), bucket.problems()) == (["a"], b"held", [])
