"""S3 and a mount on the same files: contents, quotas, policies, encryption, versions and retention."""

import errno
import json
import mmap
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import choice, randbytes

import pytest

from tests.cluster.test_snapshot_streams import piped
from tests.monitoring.watched import ask, fetch, metrics_address
from tests.s3.clusters import s3_cluster
from tests.s3.raw import Raw, receive
from tests.s3.sdk import MIB, Upload, connect, etag_of, get, keys, refused
from tests.support.clusters.harness import wait_until
from tests.support.clusters.live_files import files_under
from wormfs.rpc import methods as m

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]
each_layout = pytest.mark.parametrize(
    "size_bytes", [1000, 300_000, 2_200_000], ids=["inline", "pack", "stripe"]
)


@pytest.fixture(scope="module")
def s3(short_folder):
    with s3_cluster(short_folder() / "c", policy=(4, 2), metrics=True, lifecycle_day="2s") as made:
        made.cluster.mount()
        yield made
        made.cluster.fsck()
        assert "Traceback" not in made.log()


@pytest.fixture
def root(s3, bucket):
    """The bucket's directory on the mount."""
    return s3.cluster.mounts[0] / bucket


def _json(s3, command, *arguments):
    return json.loads(s3.cluster.wormfs(command, "--json", *arguments))


def _node_files(s3):
    return files_under(s3.cluster.folder / "node-1")


def _chunks(s3):
    return {each for each in _node_files(s3) if "chunks" in each.parts}


def _enable_versions(boto, bucket):
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def _versions(boto, bucket):
    return [each["VersionId"] for each in boto.list_object_versions(Bucket=bucket).get("Versions", [])]


def _set_lifecycle(boto, bucket, prefix, **actions):
    rule = {"Status": "Enabled", "Filter": {"Prefix": prefix}, **actions}
    boto.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})


def _check_sealed(path, data):
    for change in (
        path.unlink,
        lambda: path.write_bytes(b"new"),
        lambda: path.chmod(0o666),
        lambda: path.rename(path.with_name("moved")),
        lambda: path.parent.rename(path.parent.with_name("moved")),
        lambda: os.removexattr(path, "trusted.s3.object"),
    ):
        with pytest.raises(PermissionError) as caught:
            change()
        assert caught.value.errno == errno.EPERM
    assert path.read_bytes() == data


def test_completion_and_copies_make_no_chunks(s3, boto, bucket, root):
    """It comes first: background work on the files of other tests may make chunks."""
    parts = [randbytes(each) for each in (5 * MIB, 5 * MIB + 4321, MIB + 1)]
    data, upload = b"".join(parts), Upload(boto, bucket, "joined").send(*parts)
    before, source = _chunks(s3), f"{bucket}/joined"
    assert sum(each.stat().st_size for each in before) >= 1.5 * len(data)
    upload.complete()
    boto.copy_object(Bucket=bucket, Key="copy", CopySource=source)
    Upload(boto, bucket, "parts").copy(source, CopySourceRange=f"bytes=77-{6 * MIB}").copy(source).complete()
    assert _chunks(s3) <= before
    boto.delete_object(Bucket=bucket, Key="joined")
    for key, wanted in ("copy", data), ("parts", data[77 : 6 * MIB + 1] + data):
        assert get(boto, bucket, key) == (root / key).read_bytes() == wanted
        boto.delete_object(Bucket=bucket, Key=key)
    assert os.listdir(root) == []


def test_an_encrypted_share_has_no_plain_bytes_on_disks(s3, boto, bucket, root):
    private = root.with_name("private")
    private.mkdir()
    s3.cluster.wormfs("share create", "/private", "--encrypted")
    objects = {"small": randbytes(1000), "blocks": randbytes(60_000), "large": randbytes(5 * MIB)}
    objects["pack"] = randbytes(MIB + 1)
    for key, data in objects.items():
        boto.put_object(Bucket="private", Key=key, Body=data)
    Upload(boto, "private", "joined").copy("private/large").send(objects["small"]).complete()
    objects["joined"] = objects["large"] + objects["small"]
    plain = {"plain-small": randbytes(1000), "plain-large": randbytes(MIB)}
    for key, data in plain.items():
        boto.put_object(Bucket=bucket, Key=key, Body=data)
        boto.copy_object(Bucket="private", Key=key, CopySource=f"{bucket}/{key}")
    found = set()
    for path in _node_files(s3):
        with suppress(FileNotFoundError):
            stored = path.read_bytes()
            found |= {key for key, data in (objects | plain).items() if data[100:132] in stored}
    assert found == set(plain)
    for key, data in (objects | plain).items():
        assert get(boto, "private", key) == (private / key).read_bytes() == data
        assert get(boto, "private", key, Range="bytes=500-20000") == data[500:20001]


@pytest.mark.parametrize("size_bytes", [0, 1000, 300_000, 5 * MIB])
def test_each_side_sees_the_others_change_at_once(boto, bucket, root, size_bytes):
    path = root / "a/b/file"
    assert not path.exists()
    for data in randbytes(size_bytes), randbytes(size_bytes):
        boto.put_object(Bucket=bucket, Key="a/b/file", Body=data)
        assert path.read_bytes() == data
    with path.open("ab", buffering=0) as file:
        file.write(b"not flushed")
        assert get(boto, bucket, "a/b/file") == data + b"not flushed"
    (root / "a.txt").write_bytes(data)
    assert keys(boto, bucket) == ["a.txt", "a/b/file"]
    assert get(boto, bucket, "a.txt") == data
    etag = boto.head_object(Bucket=bucket, Key="a.txt")["ETag"]
    assert re.fullmatch(rf'"{(root / "a.txt").stat().st_ino:032x}-\d+"', etag)
    (root / "a.txt").unlink()
    with refused("NoSuchKey"):
        get(boto, bucket, "a.txt")
    boto.delete_object(Bucket=bucket, Key="a/b/file")
    assert os.listdir(root) == []


def test_reads_and_copies_get_whole_objects_while_both_sides_replace_them(boto, bucket, root, rounds):
    bodies = [randbytes(each) for each in (1000, 70_000, 80_000, 90_000)]

    def put():
        boto.put_object(Bucket=bucket, Key="k", Body=choice(bodies))

    def rename():
        (root / "new").write_bytes(choice(bodies))
        (root / "new").rename(root / "k")

    def read(key):
        assert bodies.count(get(boto, bucket, "k"))
        boto.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/k")
        assert bodies.count(get(boto, bucket, key))
        boto.delete_object(Bucket=bucket, Key=key)

    put()
    with ThreadPoolExecutor(6) as pool:
        for number in range(rounds(12, 1000)):
            tasks = [pool.submit(read, f"d/e/{each}") for each in range(5)]
            for task in [*tasks, pool.submit(put if number % 4 else rename)]:
                task.result()
    assert os.listdir(root) == ["k"]


@each_layout
@pytest.mark.parametrize("how", ["write", "truncate", "mmap"])
def test_any_write_voids_the_md5_even_with_the_old_mtime(boto, bucket, root, size_bytes, how):
    data, path, names = b"x" * size_bytes, root / "k", {"Bucket": bucket, "Key": "k"}
    boto.put_object(**names, Body=data, Metadata={"color": "red"})
    before = path.stat()
    assert path.read_bytes() == data
    assert boto.head_object(**names)["ETag"] == etag_of(data)
    with path.open("r+b", buffering=0) as file:
        if how == "write":
            os.pwrite(file.fileno(), b"\0", size_bytes - 1)
        elif how == "truncate":
            file.truncate(size_bytes - 1)
            file.truncate(size_bytes)
        else:
            with mmap.mmap(file.fileno(), 0) as mapped:
                mapped[-1] = 0
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    with refused("PreconditionFailed"):
        boto.put_object(**names, IfMatch=etag_of(data))
    reply = boto.get_object(**names, ChecksumMode="ENABLED")
    assert (reply["Body"].read(), reply["Metadata"]) == (data[:-1] + b"\0", {"color": "red"})
    assert "-" in reply["ETag"]
    assert boto.list_objects_v2(Bucket=bucket)["Contents"][0]["ETag"] == reply["ETag"]
    boto.put_object(**names, IfMatch=reply["ETag"])


def test_a_quota_counts_an_upload_once_and_a_copy_again(s3, boto, bucket):
    s3.cluster.wormfs("quota set", "--share", bucket, "--bytes", "100MiB")
    Upload(boto, bucket, "first").send(*[randbytes(10 * MIB)] * 6).complete()
    with refused("QuotaExceeded") as caught:
        boto.copy_object(Bucket=bucket, Key="second", CopySource=f"{bucket}/first")
    assert caught.value.response["Error"]["Message"].startswith("the quota of 100.0 MiB has no space")
    boto.copy_object(Bucket=bucket, Key="first", CopySource=f"{bucket}/first", MetadataDirective="REPLACE")
    assert boto.head_object(Bucket=bucket, Key="first")["ContentLength"] == 60 * MIB
    assert keys(boto, bucket) == ["first"]


def test_metadata_fill_a_bucket_and_deleting_still_works(s3, boto, bucket):
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    s3.cluster.wormfs("quota set", "--share", bucket, "--bytes", "4000")
    empty = {"Bucket": bucket, "Body": b"", "Metadata": {"note": "x" * 1900}}
    for key in "ab":
        boto.put_object(Key=key, **empty)
    with refused("QuotaExceeded"):
        boto.put_object(Key="c", **empty)
    s3.cluster.wormfs("quota set", "--share", bucket, "--bytes", "1")
    with refused("QuotaExceeded"):
        boto.put_object_tagging(Bucket=bucket, Key="a", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    boto.delete_object(Bucket=bucket, Key="a")
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    marker = boto.delete_object(Bucket=bucket, Key="b")["VersionId"]
    for version in (marker, "null"):
        boto.delete_object(Bucket=bucket, Key="b", VersionId=version)
    boto.put_object(Bucket=bucket, Key="plain", Body=b"1")


@each_layout
def test_the_quota_of_a_subdirectory_holds(s3, boto, bucket, root, size_bytes):
    (root / "d").mkdir()
    s3.cluster.wormfs("quota set", f"/{bucket}/d", "--bytes", str(size_bytes * 3 // 2))
    data = randbytes(size_bytes)
    boto.put_object(Bucket=bucket, Key="d/first", Body=data)
    with refused("QuotaExceeded"):
        boto.put_object(Bucket=bucket, Key="d/e/second", Body=data)
    with refused("QuotaExceeded"):
        Upload(boto, bucket, "d/third").send(data).complete()
    assert os.listdir(root / "d") == ["first"]


def test_objects_get_the_policy_of_their_directory(s3, boto, bucket, root):
    (root / "safe").mkdir()
    s3.cluster.wormfs("policy set", f"/{bucket}/safe", "2+3")
    data = randbytes(MIB)
    boto.put_object(Bucket=bucket, Key="outside", Body=data)
    boto.put_object(Bucket=bucket, Key="safe/new/put", Body=data)
    boto.copy_object(Bucket=bucket, Key="safe/copy", CopySource=f"{bucket}/outside")
    Upload(boto, bucket, "safe/joined").send(data).complete()
    for key in "outside", "safe/new/put", "safe/joined", "safe/copy":
        stripes = _json(s3, "locate", f"/{bucket}/{key}")["stripes"]
        assert {len(each["chunks"]) for each in stripes} == {6 if key == "outside" else 5}, key


def test_a_policy_that_changes_during_a_put_holds_for_it(s3, boto, bucket, root):
    data, raw = randbytes(MIB), Raw(s3.endpoint, s3.key)
    with raw.connect() as sock:
        sock.sendall(raw.head(f"PUT /{bucket}/key", len(data), expect="100-continue"))
        assert sock.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"  # the gateway has chosen the old policy
        s3.cluster.wormfs("policy set", f"/{bucket}", "2+3")
        sock.sendall(data)
        assert receive(sock).outcome == "ok"
    assert [len(each["chunks"]) for each in _json(s3, "locate", f"/{bucket}/key")["stripes"]] == [5]
    assert get(boto, bucket, "key") == (root / "key").read_bytes() == data


def test_packs_share_folders_are_compressed_and_go_with_their_objects(s3, boto, bucket, root):
    s3.cluster.wormfs("settings set", f"/{bucket}", "compression=zstd")
    objects, chunks = {str(number): randbytes(100) * 10_000 for number in range(8)}, []
    for key, data in objects.items():
        boto.put_object(Bucket=bucket, Key=key, Body=data)
    for key, data in objects.items():
        (stripe,) = _json(s3, "locate", f"/{bucket}/{key}")["stripes"]
        chunks += [Path(each["path"]) for each in stripe["chunks"]]
        assert get(boto, bucket, key) == (root / key).read_bytes() == data
    assert 1 < len({each.name.partition("-")[0] for each in chunks}) < len(objects)
    assert sum(each.stat().st_size for each in chunks) < MIB
    for key in objects:
        boto.delete_object(Bucket=bucket, Key=key)
    wait_until(lambda: not any(each.exists() for each in chunks), "the packs are collected", 60)


@pytest.mark.parametrize("others", [[], ["0"], ["0", "1", "b"]])
def test_a_key_that_a_mount_has_shadowed_is_listed_once(boto, bucket, root, others):
    for key in "a/b", "a", *others:
        boto.put_object(Bucket=bucket, Key=key, Body=b"old")
    shutil.rmtree(root / "a")
    (root / "a").write_bytes(b"new")
    assert keys(boto, bucket) == sorted(["a", *others])
    assert get(boto, bucket, "a") == b"new"


def test_a_snapshot_brings_objects_back(s3, boto, bucket, root):
    objects = {"d/large": randbytes(MIB), "small": b"old"}
    for key, data in objects.items():
        boto.put_object(Bucket=bucket, Key=key, Body=data, ContentType="a/b")
    s3.cluster.wormfs("snapshot create", "monday")
    boto.put_object(Bucket=bucket, Key="small", Body=b"new")
    boto.delete_object(Bucket=bucket, Key="d/large")
    assert keys(boto, bucket) == ["small"]
    s3.cluster.wormfs("snapshot restore", "monday", f"/{bucket}")
    for key, data in objects.items():
        assert get(boto, bucket, key) == (root / ".snapshots/monday" / key).read_bytes() == data
        assert boto.head_object(Bucket=bucket, Key=key)["ContentType"] == "a/b"


def test_the_audit_names_the_key_and_the_path(s3, bucket):
    with closing(connect(s3, key=s3.new_user("anna", uid=0))) as anna:
        anna.put_object(Bucket=bucket, Key="d/small", Body=b"data")
        anna.put_object(Bucket=bucket, Key="d/large", Body=randbytes(MIB))
        Upload(anna, bucket, "d/joined").send(b"data").complete()
        anna.delete_object(Bucket=bucket, Key="d/small")
    records = _json(s3, "audit", "--path", f"/{bucket}/d")["records"]
    assert all("anna/first" in each["who"] for each in records), records
    changes = {(each["what"], each["path"].removeprefix(f"/{bucket}/d/")) for each in records}
    assert changes >= {("wrote", "small"), ("wrote", "large"), ("wrote", "joined"), ("removed", "small")}


def test_metrics_count_requests_by_operation_and_status(s3, boto, bucket):
    for _ in range(3):
        with refused("NoSuchKey"):
            boto.get_object_tagging(Bucket=bucket, Key="missing")
    address = metrics_address(s3.cluster, 1)
    line = r'wormfs_s3_requests_total\{.*operation="GetObjectTagging",status="404"\} 3\b'
    wait_until(lambda: re.search(line, fetch(address)), "the requests are counted")


def test_top_counts_requests_by_key_and_bucket(s3, bucket):
    with closing(connect(s3, key=s3.new_user("busy", uid=0))) as busy:
        for _ in range(3):
            busy.put_object(Bucket=bucket, Key="k", Body=bytes(MIB))
        with refused("NoSuchBucket"):
            busy.list_objects_v2(Bucket="made-up")

    def counted():
        found = ask(s3.cluster, 1, m.MONITORING_GET_ACTIVITY).s3
        own = [each for each in found if each.s3_key == "busy/first"]
        return {each.share: (each.operations[0].count, each.written_bytes // MIB) for each in own}

    wait_until(lambda: counted() == {bucket: (3, 3), "": (1, 0)}, "the requests are counted")
    found = ask(s3.cluster, 1, m.MONITORING_GET_ACTIVITY).s3
    assert 3 * MIB < sum(each.to_cluster_bytes for each in found if each.s3_key == "busy/first") < 10 * MIB
    top = _json(s3, "top")
    assert "busy/first" in {each["name"] for each in top["s3_keys"]}
    assert bucket in {each["name"] for each in top["shares"]}


@each_layout
def test_the_mount_shows_the_latest_version(boto, bucket, root, size_bytes):
    old, new, names = randbytes(size_bytes), randbytes(size_bytes), {"Bucket": bucket, "Key": "k"}
    (root / "k").write_bytes(old)
    _enable_versions(boto, bucket)
    version = boto.put_object(**names, Body=new)["VersionId"]
    assert (root / "k").read_bytes() == new
    marker = boto.delete_object(**names)["VersionId"]
    assert not (root / "k").exists()
    assert [get(boto, bucket, "k", VersionId=each) for each in _versions(boto, bucket)] == [new, old]
    for removed, shown in (marker, new), (version, old):
        boto.delete_object(**names, VersionId=removed)
        assert (root / "k").read_bytes() == shown
    assert os.listdir(root) == ["k"]


def test_lifecycle_removes_what_is_due_but_not_a_retained_file(s3, boto, bucket, root):
    for key in "kept", "logs/a-retained", "logs/b/put":
        boto.put_object(Bucket=bucket, Key=key, Body=b"data")
    s3.cluster.wormfs("retention set", f"/{bucket}/logs/a-retained", "--for", "1d", "--mode", "governance")
    (root / "logs/written").write_bytes(b"data")
    kept, stale = (Upload(boto, bucket, key).send(b"part") for key in ("kept", "logs/stale"))
    abort = {"DaysAfterInitiation": 1}
    _set_lifecycle(boto, bucket, "logs/", Expiration={"Days": 1}, AbortIncompleteMultipartUpload=abort)
    wait_until(lambda: os.listdir(root / "logs") == ["a-retained"], "the objects have expired")
    wait_until(lambda: len(boto.list_multipart_uploads(Bucket=bucket)["Uploads"]) == 1, "one upload is left")
    assert keys(boto, bucket) == ["kept", "logs/a-retained"]
    with refused("NoSuchUpload"):
        stale.complete()
    kept.complete()
    boto.delete_bucket_lifecycle(Bucket=bucket)


def test_object_lock_holds_against_root_on_a_mount_and_against_lifecycle(s3, boto):
    boto.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    root, data, names = s3.cluster.mounts[0] / "locked", randbytes(MIB), {"Bucket": "locked", "Key": "d/k"}
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(1)}
    locked = boto.put_object(**names, Body=data, **lock)["VersionId"]
    _check_sealed(root / "d/k", data)
    assert "compliance" in s3.cluster.wormfs("retention show", "/locked/d/k")
    with refused("AccessDenied"):
        boto.delete_object(**names, VersionId=locked, BypassGovernanceRetention=True)

    _, latest = (boto.put_object(**names, Body=b"newer")["VersionId"] for _ in range(2))
    _set_lifecycle(boto, "locked", "", NoncurrentVersionExpiration={"NoncurrentDays": 1})
    wait_until(lambda: _versions(boto, "locked") == [latest, locked], "the unlocked version has expired")
    boto.delete_bucket_lifecycle(Bucket="locked")
    _check_sealed(next(root.rglob(locked)), data)
    assert get(boto, "locked", "d/k", VersionId=locked) == data


@pytest.mark.parametrize("has_versions", [False, True])
def test_the_retention_command_holds_against_s3(s3, boto, bucket, root, has_versions):
    names = {"Bucket": bucket, "Key": "k"}
    if has_versions:
        _enable_versions(boto, bucket)
    (root / "k").write_bytes(b"record")
    boto.put_object(Bucket=bucket, Key="other", Body=b"new")
    s3.cluster.wormfs("retention set", f"/{bucket}/k", "--for", "1d", "--mode", "governance")
    for change in (
        lambda: boto.put_object(**names, Body=b"new"),
        lambda: boto.put_object(Bucket=bucket, Key="k/below"),
        lambda: boto.copy_object(**names, CopySource=f"{bucket}/other"),
        lambda: Upload(boto, bucket, "k").send(b"new").complete(),
        lambda: boto.delete_object(**names),
    ):
        with refused("AccessDenied"):
            change()
    assert get(boto, bucket, "k") == (root / "k").read_bytes() == b"record"
    s3.cluster.wormfs("retention lift", f"/{bucket}/k")
    boto.delete_object(**names)
    assert not (root / "k").exists()


@each_layout
def test_an_upload_into_a_directory_with_a_rule_is_sealed(s3, boto, bucket, root, size_bytes):
    (root / "d").mkdir()
    s3.cluster.wormfs("retention set", f"/{bucket}/d", "--for", "1d", "--mode", "compliance", "--yes")
    data = randbytes(size_bytes)
    boto.put_object(Bucket=bucket, Key="d/new/put", Body=data)
    boto.copy_object(Bucket=bucket, Key="d/copy", CopySource=f"{bucket}/d/new/put")
    Upload(boto, bucket, "d/joined").send(data).complete()
    for key in "d/new/put", "d/copy", "d/joined":
        _check_sealed(root / key, data)
        with refused("AccessDenied"):
            boto.delete_object(Bucket=bucket, Key=key, BypassGovernanceRetention=True)
    assert boto.head_object(Bucket=bucket, Key="d/new/put")["ETag"] == etag_of(data)


def test_the_copy_of_a_locked_bucket_follows_new_versions_and_loses_none(s3, boto):
    def replicate(name, *since):
        s3.cluster.wormfs("snapshot create", name)
        stream = piped(s3.cluster, "send", "--path", "/original", *since, name).stdout
        assert piped(s3.cluster, "receive", "/replica", "--name", f"{name}-copy", stream=stream).stderr == b""

    def put(body):
        lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2100-01-01T00:00:00Z"}
        return boto.put_object(Bucket="original", Key="a/b", Body=body, **lock)["VersionId"]

    boto.create_bucket(Bucket="original", ObjectLockEnabledForBucket=True)
    versions = {put(b"first"): b"first"}
    replicate("r1")
    versions[put(b"second")] = b"second"
    replicate("r2", "--since", "r1")
    sealed = s3.cluster.wormfs("retention list", "/replica")
    assert (sealed.count("/replica/"), sealed.count(".wormfs-superseded")) == (3, 1)
    s3.cluster.wormfs("retention lift", "--recursive", "/replica/.wormfs-superseded")
    replicate("r3", "--since", "r2")
    assert ".wormfs-superseded" not in s3.cluster.wormfs("ls", "-a", "/replica")
    s3.cluster.wormfs("share create", "/replica")
    for version, body in versions.items():
        found = boto.get_object(Bucket="replica", Key="a/b", VersionId=version)
        assert (found["Body"].read(), found["ObjectLockMode"]) == (body, "GOVERNANCE")
