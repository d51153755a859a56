"""A bucket at two sites."""

import datetime
import json
import os
import urllib.request
from contextlib import ExitStack, closing

import pytest
import yaml

from benches.mirror.wan import free_port, wan_to
from tests.mirrors.sites import MIB, status, wait_in_sync
from tests.s3.clusters import s3_cluster
from tests.s3.conftest import _without_the_users_settings  # noqa: F401
from tests.s3.sdk import Upload, connect, get, keys, refused
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


class Buckets:
    def __init__(self, stack, folder):
        self.a = stack.enter_context(s3_cluster(folder / "a"))
        self.b = stack.enter_context(s3_cluster(folder / "b", metrics=True))
        self.at_a, self.at_b = [stack.enter_context(closing(connect(each))) for each in (self.a, self.b)]
        self.wan = stack.enter_context(wan_to(port := free_port()))
        options = "--listen", str(port), "--address", self.wan.address, "--users"
        self._token = self.b.cluster.wormfs("mirror token", *options).strip()

    def add(self, bucket, *options):
        self.a.cluster.wormfs("mirror add", bucket, "--to", self._token, *options)
        self.sync(bucket)

    def sync(self, bucket):
        wait_in_sync(self.a.cluster, bucket)


@pytest.fixture(scope="module")
def buckets(short_folder):
    with ExitStack() as stack:
        made = Buckets(stack, short_folder())
        yield made
        assert "Traceback" not in made.a.log() + made.b.log()


def all_of(boto, bucket):
    """Each version with its headers, tags and bytes."""
    listed = boto.list_object_versions(Bucket=bucket)
    found = [boto.list_objects_v2(Bucket=bucket).get("Contents"), listed.get("DeleteMarkers")]
    for version in listed.get("Versions", []):
        names = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        reply = boto.get_object(**names, ChecksumMode="ENABLED")
        reply |= {"Body": reply["Body"].read(), "ResponseMetadata": None}
        found.append((version, reply, boto.get_object_tagging(**names)["TagSet"]))
    return found


def test_versions_etags_and_the_configuration_go_along(buckets):
    a, b, names = buckets.at_a, buckets.at_b, {"Bucket": "versions"}
    a.create_bucket(**names)
    a.put_bucket_versioning(**names, VersioningConfiguration={"Status": "Enabled"})
    a.put_bucket_tagging(**names, Tagging={"TagSet": [{"Key": "team", "Value": "red"}]})
    first = a.put_object(
        **names, Key="d/k", Body=b"one", Metadata={"m": "1"}, ContentType="text/x", Tagging="t=1"
    )
    a.put_object(**names, Key="d/k", Body=os.urandom(MIB))
    a.put_object(**names, Key="gone", Body=b"old")
    a.delete_object(**names, Key="gone")
    Upload(a, "versions", "parts").send(os.urandom(5 * MIB), b"end").complete()
    buckets.add("versions")
    assert all_of(b, "versions") == all_of(a, "versions")
    assert b.get_bucket_versioning(**names)["Status"] == "Enabled"
    assert b.get_bucket_tagging(**names)["TagSet"] == [{"Key": "team", "Value": "red"}]
    for change in (
        lambda: b.put_object(**names, Key="d/k", Body=b"no"),
        lambda: b.put_object(**names, Key="large", Body=bytes(3 * MIB)),
        lambda: b.delete_object(**names, Key="parts"),
        lambda: b.delete_bucket_tagging(**names),
        lambda: b.create_multipart_upload(**names, Key="new"),
    ):
        with refused("AccessDenied"):
            change()

    a.delete_object(**names, Key="d/k", VersionId=first["VersionId"])
    a.put_object(**names, Key="parts", Body=b"newer")
    a.put_object_tagging(**names, Key="d/k", Tagging={"TagSet": [{"Key": "t", "Value": "2"}]})
    a.delete_bucket_tagging(**names)
    buckets.sync("versions")
    assert all_of(b, "versions") == all_of(a, "versions")
    with refused("NoSuchTagSet"):
        b.get_bucket_tagging(**names)

    before = all_of(a, "versions")
    buckets.a.cluster.wormfs("mirror switch", "versions")
    assert all_of(b, "versions") == before
    b.put_object(**names, Key="d/k", Body=b"at the second site")
    wait_in_sync(buckets.b.cluster, "versions")
    assert get(a, "versions", "d/k") == b"at the second site"
    assert all_of(b, "versions") == all_of(a, "versions")


def test_object_lock_holds_after_a_promotion(buckets):
    a, b, names = buckets.at_a, buckets.at_b, {"Bucket": "locked", "Key": "k"}
    a.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
    version = a.put_object(**names, Body=b"kept", **lock)["VersionId"]
    buckets.add("locked")
    buckets.wan.cut()
    a.put_object(**names, Body=b"newer", ObjectLockLegalHoldStatus="ON")
    a.put_object(Bucket="locked", Key="last", Body=os.urandom(6 * MIB))
    buckets.wan.mend(for_bytes=4 * MIB)
    wait_until(lambda: not buckets.wan.is_up, "the transfer is cut after the move of the old version")
    buckets.wan.mend()
    buckets.sync("locked")
    assert all_of(b, "locked") == all_of(a, "locked")
    buckets.b.cluster.wormfs("mirror promote", "locked")
    with refused("AccessDenied"):
        b.delete_object(**names, VersionId=version, BypassGovernanceRetention=True)
    assert get(b, "locked", "k", VersionId=version) == b"kept"
    assert keys(b, "locked") == ["k", "last"]
    assert ".wormfs-superseded" not in buckets.b.cluster.wormfs("ls", "-a", "/locked")  # no second copy


def fail_back(buckets, bucket, change):
    """The first site loses a change that it makes after the second one was promoted."""
    buckets.b.cluster.wormfs("mirror promote", bucket)
    change()
    wait_until(lambda: status(buckets.a.cluster, bucket).is_writable_twice, "the old source knows")
    buckets.a.cluster.wormfs("mirror failback", bucket)
    wait_in_sync(buckets.b.cluster, bucket)
    assert "both sites are equal" in buckets.b.cluster.wormfs("mirror verify", bucket)


def test_the_history_of_a_key_follows_although_its_null_version_is_locked(buckets):
    a, names = buckets.at_a, {"Bucket": "null", "Key": "k"}
    a.create_bucket(Bucket="null")
    a.put_object(**names, Body=b"before versioning")
    a.put_bucket_versioning(Bucket="null", VersioningConfiguration={"Status": "Enabled"})
    a.put_object(**names, Body=b"second")
    a.put_object_lock_configuration(Bucket="null", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    a.put_object_legal_hold(**names, VersionId="null", LegalHold={"Status": "ON"})
    buckets.add("null")
    a.put_object(**names, Body=b"third")
    buckets.sync("null")
    assert "both sites are equal" in buckets.a.cluster.wormfs("mirror verify", "null")
    fail_back(buckets, "null", lambda: a.put_object(**names, Body=b"lost"))
    assert get(a, "null", "k", VersionId="null") == b"before versioning"


def test_a_failback_takes_back_the_configuration_of_a_bucket(buckets):
    a, names = buckets.at_a, {"Bucket": "late-lock"}
    a.create_bucket(**names)
    a.put_bucket_versioning(**names, VersioningConfiguration={"Status": "Enabled"})
    buckets.add("late-lock")

    def change():
        a.put_object_lock_configuration(**names, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
        a.put_bucket_tagging(**names, Tagging={"TagSet": [{"Key": "lost", "Value": "yes"}]})

    fail_back(buckets, "late-lock", change)
    buckets.b.cluster.wormfs("mirror switch", "late-lock")
    with refused("ObjectLockConfigurationNotFoundError"):
        a.get_object_lock_configuration(**names)
    with refused("NoSuchTagSet"):
        a.get_bucket_tagging(**names)


def test_a_failback_takes_back_the_clone_of_a_bucket(buckets):
    a, cluster = buckets.at_a, buckets.a.cluster
    for bucket in "model", "cloned":
        a.create_bucket(Bucket=bucket)
    a.put_object(Bucket="cloned", Key="d/k", Body=b"kept")
    buckets.add("cloned")

    def change():
        a.delete_object(Bucket="cloned", Key="d/k")
        cluster.wormfs("clone", "/model", "/cloned/d")

    fail_back(buckets, "cloned", change)
    assert get(a, "cloned", "d/k") == b"kept"


def test_users_come_and_go_with_their_keys_and_get_nothing_else(buckets):
    buckets.at_a.create_bucket(Bucket="team")
    buckets.at_b.create_bucket(Bucket="other")
    key = buckets.a.new_user("anna", role="viewer")
    buckets.a.grant("team", "anna")
    with closing(connect(buckets.a, key=key)) as at_a, closing(connect(buckets.b, key=key)) as at_b:
        at_a.put_object(Bucket="team", Key="k", Body=b"hers")
        buckets.add("team", "--users")
        assert get(at_b, "team", "k") == b"hers"
        assert [each["Name"] for each in at_b.list_buckets()["Buckets"]] == ["team"]
        assert key.secret_key not in buckets.a.log() + buckets.b.log() + buckets.b.cluster.wormfs("audit")
        buckets.at_a.create_bucket(Bucket="without-users")
        buckets.add("without-users")
        buckets.b.grant("without-users", "anna")
        buckets.sync("without-users")
        assert [each["Name"] for each in at_b.list_buckets()["Buckets"]] == ["team", "without-users"]
        buckets.b.cluster.wormfs("share revoke", "without-users", "user/anna")
        buckets.a.cluster.wormfs("user remove", "anna", "--yes")
        buckets.sync("team")
        assert "anna" not in buckets.b.cluster.wormfs("user list")


def test_the_source_never_takes_over_a_user_of_the_target(buckets):
    a, b = buckets.a, buckets.b
    buckets.at_a.create_bucket(Bucket="crew")
    a.new_user("bert")
    a.grant("crew", "bert")
    buckets.add("crew", "--users")
    a.cluster.wormfs("mirror set", "crew", "--every", "1h")
    b.cluster.wormfs("user remove", "bert", "--yes")
    own = b.new_user("bert")
    buckets.sync("crew")
    assert "has a user of that name" in status(a.cluster, "crew").warning
    with closing(connect(b, key=own)) as boto:
        assert boto.list_buckets()["Buckets"] == []


def test_a_mirrored_bucket_cannot_become_another_share(buckets):
    buckets.at_a.create_bucket(Bucket="empty")
    buckets.add("empty")
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    with refused("InvalidBucketState"):
        buckets.at_a.put_bucket_encryption(Bucket="empty", ServerSideEncryptionConfiguration=rules)


def test_the_target_has_the_lag_in_its_metrics_and_raises_the_alert(buckets):
    buckets.at_a.create_bucket(Bucket="watched")
    buckets.add("watched")
    b = buckets.b.cluster
    address = yaml.safe_load((b.folder / "node-1/node.yaml").read_text())["metrics"]["listen"]

    def lag_s():
        with urllib.request.urlopen(f"http://{address}/metrics") as reply:
            lines = reply.read().decode().splitlines()
        prefix = "wormfs_mirror_lag_seconds{"
        return max(
            (float(e.split()[-1]) for e in lines if e.startswith(prefix) and "watched" in e), default=-1
        )

    wait_until(lambda: 0 <= lag_s() < 15, "a short lag")
    b.wormfs("mirror set", "watched", "--max-lag", "15s")
    buckets.a.cluster.stop(1, kill=True)
    wait_until(lambda: lag_s() > 15, "a long lag", 60)
    assert [
        each["share"] for each in json.loads(b.wormfs("mirror list", "--json"))["mirrors"] if each["is_late"]
    ]
    assert "watched" in b.wormfs("status")
