"""Objects keep their bytes and their rights where S3 meets mounts, snapshots, restores and removed shares."""

import errno
import json
import os
import stat
import subprocess
from contextlib import closing, suppress
from random import randbytes

import pytest
from botocore.exceptions import ClientError

from tests.s3.clusters import s3_cluster
from tests.s3.sdk import Upload, connect, get, refused
from tests.support.clusters.harness import run
from tests.support.clusters.small_disks import keep_trash_on_full_disks
from tests.support.files.acls import ACCESS, ANNA, BERT, access_of, acl, acting_as, may_read

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]
LOCK = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": "2100-01-01T00:00:00Z"}
NOT_BERT = acl(f"u::rw,u:{BERT}:,g::r,m::r,o::r")


@pytest.fixture(scope="module")
def s3(short_folder):
    with s3_cluster(short_folder() / "c") as made:
        made.cluster.mount()
        yield made
        made.cluster.fsck()
        assert "Traceback" not in made.log()


@pytest.fixture
def root(s3, bucket):
    return s3.cluster.mounts[0] / bucket


@pytest.fixture(scope="module")
def bert(s3):
    with closing(connect(s3, key=s3.new_user("bert", uid=BERT))) as client:
        yield client


@pytest.fixture
def versioned(boto, bucket):
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def lock_bucket(boto, bucket):
    boto.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )


def put(boto, bucket, key, body, **more):
    return boto.put_object(Bucket=bucket, Key=key, Body=body, **more).get("VersionId")


def contents(boto, bucket):
    """The bytes of each version, the newest first."""
    listed = boto.list_object_versions(Bucket=bucket).get("Versions", [])
    found = {
        each["VersionId"]: get(boto, bucket, each["Key"], VersionId=each["VersionId"]) for each in listed
    }
    assert len(found) == len(listed)
    return found


def restore(s3, bucket):
    """Sealed files make it exit with 1."""
    with suppress(AssertionError):
        s3.cluster.wormfs("snapshot restore", bucket, f"/{bucket}")


def overwrite(path, data):
    """In place, and with the old mtime."""
    before = path.stat()
    with path.open("r+b") as file:
        file.write(data)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.usefixtures("versioned")
@pytest.mark.parametrize("way", ["restore", "undelete", "cp"])
def test_a_copy_of_a_locked_version_does_not_take_its_id(s3, boto, bucket, root, way):
    lock_bucket(boto, bucket)
    locked = put(boto, bucket, "k", b"pay 100", **LOCK)
    s3.cluster.wormfs("snapshot create", bucket)
    put(boto, bucket, "k", b"pay 200")
    (root / "k").unlink()
    if way == "restore":
        restore(s3, bucket)
    elif way == "undelete":
        s3.cluster.wormfs("undelete", f"/{bucket}/k")
    else:
        subprocess.run(["cp", "-a", root / ".snapshots" / bucket / "k", root], check=True)
    assert list(contents(boto, bucket).values()) == [b"pay 100"] * 2
    overwrite(root / "k", b"pay 999")
    found = boto.get_object(Bucket=bucket, Key="k", VersionId=locked)
    assert (found["Body"].read(), found["ObjectLockMode"]) == (b"pay 100", "COMPLIANCE")
    before = contents(boto, bucket)
    newest = put(boto, bucket, "k", b"pay 300")
    assert list(contents(boto, bucket).items()) == [(newest, b"pay 300"), *before.items()]


@pytest.mark.usefixtures("versioned")
@pytest.mark.parametrize("size_bytes", [10, 300_000, 2_200_000])
def test_an_id_survives_chmod_and_cp_but_no_write(boto, bucket, root, size_bytes):
    data = randbytes(size_bytes)
    seen = {put(boto, bucket, "k", data): data}
    (root / "k").chmod(0o600)
    subprocess.run(["cp", "-a", root / "k", root / "copy"], check=True)
    (root / "copy").rename(root / "k")
    assert contents(boto, bucket) == seen
    for mark in (b"first", b"again"):
        overwrite(root / "k", mark)
        ((version, found),) = contents(boto, bucket).items()
        assert found == mark + data[5:]
        for old in seen:
            with refused("NoSuchVersion"):
                get(boto, bucket, "k", VersionId=old)
        seen[version] = found


@pytest.mark.usefixtures("versioned")
@pytest.mark.parametrize("is_own", [False, True])
def test_a_restore_names_the_rights_that_it_leaves(s3, boto, bucket, root, is_own):
    """An intruder may have made the bucket public."""
    share, top = (("--share", bucket), "/") if is_own else ((), f"/{bucket}/")
    put(boto, bucket, "k", b"old")
    s3.cluster.wormfs("snapshot create", bucket, *share)

    def warnings(path):
        done = run("snapshot", "restore", bucket, path, *share, "--cluster", s3.cluster.addresses)
        assert done.returncode == 0, done.stderr
        return done.stderr

    assert warnings(top) == ""
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": f"arn:aws:s3:::{bucket}/*",
    }
    boto.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
    assert warnings(top).startswith(f"wormfs: the bucket {bucket} keeps its present policy, ")
    assert warnings(f"{top}k") == ""


def test_a_restore_leaves_the_configuration_of_a_bucket(s3, boto, bucket, root):
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": f"arn:aws:s3:::{bucket}/*",
    }
    boto.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
    boto.put_bucket_acl(Bucket=bucket, ACL="public-read")
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    put(boto, bucket, "k", b"old")
    os.setxattr(root, "user.note", b"old")
    unlocked = os.getxattr(root, "trusted.s3.bucket")
    s3.cluster.wormfs("snapshot create", bucket)
    boto.delete_bucket_policy(Bucket=bucket)
    boto.put_bucket_acl(Bucket=bucket, ACL="private")
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    lock_bucket(boto, bucket)
    put(boto, bucket, "k", b"new")
    os.setxattr(root, "user.note", b"new")
    s3.cluster.wormfs("snapshot restore", bucket, f"/{bucket}")
    assert (get(boto, bucket, "k"), os.getxattr(root, "user.note")) == (b"old", b"old")
    for change in (
        lambda: os.setxattr(root, "trusted.s3.bucket", unlocked),
        lambda: os.removexattr(root, "trusted.s3.bucket"),
    ):
        with pytest.raises(PermissionError) as caught:
            change()
        assert caught.value.errno == errno.EPERM
    with refused("NoSuchBucketPolicy"):
        boto.get_bucket_policy(Bucket=bucket)
    assert len(boto.get_bucket_acl(Bucket=bucket)["Grants"]) == 1
    assert boto.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    assert boto.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"]


@pytest.mark.usefixtures("versioned")
def test_a_restore_reports_a_locked_version_but_not_the_directories_above_it(s3, boto, bucket):
    lock_bucket(boto, bucket)
    put(boto, bucket, "d/k", b"pay 100", **LOCK)
    s3.cluster.wormfs("snapshot create", bucket)
    put(boto, bucket, "d/k", b"pay 200")
    with pytest.raises(AssertionError, match="sealed") as caught:
        s3.cluster.wormfs("snapshot restore", bucket, f"/{bucket}")
    assert "has entries" not in str(caught.value)


def test_copying_a_snapshot_through_a_mount_leaves_the_configuration(s3, boto, bucket, root):
    boto.put_bucket_acl(Bucket=bucket, ACL="public-read")
    put(boto, bucket, "k", b"old", Metadata={"note": "old"})
    s3.cluster.wormfs("snapshot create", bucket)
    boto.put_bucket_acl(Bucket=bucket, ACL="private")
    boto.delete_object(Bucket=bucket, Key="k")
    set_versioning(boto, bucket, "Enabled")
    subprocess.run(["cp", "-a", f"{root}/.snapshots/{bucket}/.", root], check=True)
    assert boto.head_object(Bucket=bucket, Key="k")["Metadata"] == {"note": "old"}
    assert len(boto.get_bucket_acl(Bucket=bucket)["Grants"]) == 1
    assert boto.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    assert os.listxattr(root) == []  # so `rsync -X` removes none


def test_share_create_says_that_the_copy_of_a_public_bucket_is_public(s3, boto, bucket):
    boto.put_bucket_acl(Bucket=bucket, ACL="public-read")
    s3.cluster.wormfs("clone", f"/{bucket}", "/published")
    assert "PUBLIC over S3" in s3.cluster.wormfs("share create", "/published")
    boto.put_bucket_acl(Bucket=bucket, ACL="private")
    shares = {
        each["name"]: each["is_public"] for each in json.loads(s3.cluster.wormfs("share list", "--json"))
    }
    assert (shares[bucket], shares["published"]) == (False, True)


def set_versioning(boto, bucket, status):
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def hold(boto, bucket, version):
    boto.put_object_legal_hold(Bucket=bucket, Key="k", VersionId=version, LegalHold={"Status": "ON"})


@pytest.mark.parametrize("is_made_again", [False, True])
def test_a_restore_leaves_the_configuration_of_a_removed_share(s3, boto, bucket, is_made_again):
    boto.put_bucket_acl(Bucket=bucket, ACL="public-read")
    s3.cluster.wormfs("snapshot create", bucket)
    if is_made_again:
        boto.delete_bucket(Bucket=bucket)
        boto.create_bucket(Bucket=bucket)
    boto.put_bucket_acl(Bucket=bucket, ACL="private")
    set_versioning(boto, bucket, "Enabled")
    s3.cluster.wormfs("share remove", bucket)
    s3.cluster.wormfs("snapshot restore", bucket, f"/{bucket}")
    s3.cluster.wormfs("share create", f"/{bucket}")
    assert len(boto.get_bucket_acl(Bucket=bucket)["Grants"]) == 1
    assert boto.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"


def test_a_restore_brings_back_etags_and_checksums(s3, boto, bucket, root):
    def heads():
        found = {key: boto.head_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED") for key in keys}
        return {key: (head["ETag"], head.get("ChecksumCRC32")) for key, head in found.items()}

    keys = ["small", "empty", "parts"]
    for key, body in ("small", b"hello"), ("empty", b""), ("edited", b"by S3"):
        put(boto, bucket, key, body)
    Upload(boto, bucket, "parts").send(randbytes(5 << 20), b"end").complete()
    outdated = boto.head_object(Bucket=bucket, Key="edited")["ETag"]
    (root / "edited").write_bytes(b"by a mount")
    before = heads()
    s3.cluster.wormfs("snapshot create", bucket)
    for key in *keys, "edited":
        put(boto, bucket, key, b"encrypted by ransomware")
    restore(s3, bucket)
    assert heads() == before
    assert boto.head_object(Bucket=bucket, Key="edited")["ETag"] != outdated


@pytest.mark.usefixtures("versioned")
def test_a_locked_null_version_stays_the_only_one_after_a_restore(s3, boto, bucket):
    for body in (b"old", b"pay 100"):
        set_versioning(boto, bucket, "Suspended")
        put(boto, bucket, "k", body)
        set_versioning(boto, bucket, "Enabled")
        put(boto, bucket, "k", b"newer")
        if body == b"old":
            s3.cluster.wormfs("snapshot create", bucket)
    lock_bucket(boto, bucket)
    hold(boto, bucket, "null")
    restore(s3, bucket)
    found = contents(boto, bucket)
    assert found["null"] == b"pay 100"
    assert b"old" in found.values()


@pytest.mark.usefixtures("versioned")
def test_a_restored_copy_cannot_take_the_id_of_a_locked_version_by_a_lock(s3, boto, bucket):
    lock_bucket(boto, bucket)
    locked, newer = put(boto, bucket, "k", b"pay 100", **LOCK), put(boto, bucket, "k", b"newer")
    s3.cluster.wormfs("snapshot create", bucket)
    boto.delete_object(Bucket=bucket, Key="k", VersionId=newer)
    restore(s3, bucket)
    (copy,) = contents(boto, bucket).keys() - {locked}
    with refused("InvalidRequest"):
        hold(boto, bucket, copy)
    assert contents(boto, bucket) == {locked: b"pay 100", copy: b"pay 100"}


@pytest.mark.parametrize(("mode", "uid"), [(0o700, ANNA), (0o700, 0), (0o755, ANNA)])
def test_a_directory_keeps_its_mode_and_owner_without_keys(boto, bucket, root, mode, uid):
    for key in ("hr/a", "plain/a"):
        put(boto, bucket, key, b"a")
    os.chown(root / "hr", uid, uid)
    (root / "hr").chmod(mode)
    for key in ("hr/a", "plain/a"):
        boto.delete_object(Bucket=bucket, Key=key)
    assert os.listdir(root) == ["hr"]
    assert boto.list_objects_v2(Bucket=bucket, Delimiter="/")["KeyCount"] == 0
    put(boto, bucket, "hr/b", b"b")
    found = (root / "hr").stat()
    assert (stat.S_IMODE(found.st_mode), found.st_uid) == (mode, uid)


def test_a_directory_that_a_user_made_by_a_put_goes_with_its_keys(boto, bert, bucket, root):
    root.chmod(0o777)
    put(bert, bucket, "a/b/c", b"c")
    boto.delete_object(Bucket=bucket, Key="a/b/c")
    assert os.listdir(root) == []


@pytest.mark.usefixtures("versioned")
@pytest.mark.parametrize("then", ["nothing", "put", "delete", "delete and put", "unlink"])
def test_an_acl_also_closes_the_older_versions(boto, bert, bucket, root, then):
    root.chmod(0o777)
    old, closed = (put(boto, bucket, "k", body) for body in (b"secret", b"secret, too"))
    assert get(bert, bucket, "k", VersionId=old) == b"secret"
    os.setxattr(root / "k", ACCESS, NOT_BERT)
    if "delete" in then:
        bert.delete_object(Bucket=bucket, Key="k")
    if "put" in then:
        put(boto, bucket, "k", b"third")
    if then == "unlink":
        (root / "k").unlink()
    else:
        with refused("AccessDenied"):
            bert.delete_object(Bucket=bucket, Key="k", VersionId=closed)
    with refused("AccessDenied"):
        get(bert, bucket, "k", VersionId=old)
    with refused("AccessDenied"):
        bert.copy_object(Bucket=bucket, Key="mine", CopySource=f"{bucket}/k?versionId={old}")
    assert get(boto, bucket, "k", VersionId=old) == b"secret"


@pytest.mark.usefixtures("versioned")
@pytest.mark.parametrize("way", ["unlink", "rename", "directory", "suspended", "suspended twice"])
def test_whoever_removes_a_closed_version_does_not_open_the_older_ones(boto, bert, bucket, root, way):
    root.chmod(0o777)
    (root / "d").mkdir()
    (root / "d").chmod(0o777)
    old = put(boto, bucket, "d/k", b"secret")
    if "suspended" in way:
        set_versioning(boto, bucket, "Suspended")
    put(boto, bucket, "d/k", b"secret, too")
    os.setxattr(root / "d/k", ACCESS, NOT_BERT)
    if way == "suspended twice":  # the null version is an older one, too
        set_versioning(boto, bucket, "Enabled")
        bert.delete_object(Bucket=bucket, Key="d/k")
        set_versioning(boto, bucket, "Suspended")
    put(bert, bucket, "mine", b"mine")
    with acting_as(BERT):
        if way == "unlink":
            (root / "d/k").unlink()
        elif way == "rename":
            (root / "mine").rename(root / "d/k")
        elif way == "directory":
            (root / "d").rename(root / "away")

    def delete_newest():
        listed = bert.list_object_versions(Bucket=bucket, Prefix="d/k")
        (newest,) = (
            each for each in listed["Versions"] + listed.get("DeleteMarkers", []) if each["IsLatest"]
        )
        bert.delete_object(Bucket=bucket, Key="d/k", VersionId=newest["VersionId"])

    for step in (
        lambda: None,
        lambda: bert.delete_object(Bucket=bucket, Key="d/k"),
        delete_newest,
        lambda: put(bert, bucket, "d/k", b"mine"),
        delete_newest,
    ):
        step()
        with refused("AccessDenied"):
            get(bert, bucket, "d/k", VersionId=old)
    assert get(boto, bucket, "d/k", VersionId=old) == b"secret"
    set_versioning(boto, bucket, "Enabled")
    later, _ = (put(boto, bucket, "d/k", body) for body in (b"open", b"open, too"))
    assert get(bert, bucket, "d/k", VersionId=later) == b"open"


@pytest.mark.usefixtures("versioned")
def test_older_versions_stay_open_after_writes_undeletes_and_restores(s3, boto, bert, bucket, root):
    old, *newer = (put(boto, bucket, "k", body) for body in (b"old", b"second", b"third"))
    s3.cluster.wormfs("snapshot create", bucket)
    for step in (
        lambda: ((root / "k").unlink(), s3.cluster.wormfs("undelete", f"/{bucket}/k")),
        lambda: boto.delete_object(Bucket=bucket, Key="k", VersionId=newer[1]),
        lambda: restore(s3, bucket),
        lambda: overwrite(root / "k", b"THIRD"),
        lambda: boto.delete_object(Bucket=bucket, Key="k"),
        lambda: put(boto, bucket, "k", b"fourth"),
    ):
        step()
        assert get(bert, bucket, "k", VersionId=old) == b"old"


@pytest.mark.usefixtures("versioned")
@pytest.mark.unsampled
def test_many_newer_versions_do_not_open_an_older_one(boto, bert, bucket, root):
    root.chmod(0o777)
    old, _ = (put(boto, bucket, "k", body) for body in (b"secret", b"secret, too"))
    os.setxattr(root / "k", ACCESS, NOT_BERT)
    bert.delete_object(Bucket=bucket, Key="k")
    first, *_ = (put(bert, bucket, "k", b"mine") for _ in range(1002))
    with refused("AccessDenied"):
        get(bert, bucket, "k", VersionId=old)
    assert get(bert, bucket, "k", VersionId=first) == b"mine"


@pytest.mark.usefixtures("versioned")
@pytest.mark.parametrize("is_prepared", [False, True])
def test_the_owner_of_a_bucket_reads_no_closed_version_through_a_mount(boto, bucket, root, is_prepared):
    os.chown(root, BERT, BERT)
    history = root / ".wormfs-s3/versions/hr/@s3-file=k"
    if is_prepared:
        with acting_as(BERT):
            history.mkdir(parents=True)
    old, _ = (put(boto, bucket, "hr/k", body) for body in (b"secret", b"secret, too"))
    os.chown(root / "hr", ANNA, ANNA)
    (root / "hr").chmod(0o700)
    assert not may_read(history / old, BERT)
    held = os.open(history, os.O_RDONLY)  # as he may have done before the PUTs
    try:
        assert (may_read(old, 0, dir_fd=held), may_read(old, BERT, dir_fd=held)) == (True, False)
    finally:
        os.close(held)


@pytest.mark.usefixtures("versioned")
def test_a_bucket_over_its_quota_lets_objects_be_deleted(s3, boto, bucket):
    put(boto, bucket, "d/k", b"k")
    s3.cluster.wormfs("quota set", f"/{bucket}", "--files", "1")
    assert boto.delete_object(Bucket=bucket, Key="d/k")["DeleteMarker"]
    with refused("QuotaExceeded"):
        boto.delete_object(Bucket=bucket, Key="d/k")


def test_a_write_that_a_quota_refuses_is_not_read_from_the_page_cache(s3, bucket, root):
    (root / "k").write_bytes(b"a" * 3000)
    s3.cluster.wormfs("quota set", f"/{bucket}", "--bytes", "1")
    with (root / "k").open("r+b", buffering=0) as file:
        file.read()
        with pytest.raises(OSError, match="quota"):
            os.pwrite(file.fileno(), b"b" * 5000, 2465)
    assert (root / "k").read_bytes() == b"a" * 3000


def test_a_clone_that_a_quota_refuses_names_only_the_quota(s3, boto, bucket):
    put(boto, bucket, "k", b"kk")
    s3.cluster.wormfs("quota set", f"/{bucket}", "--bytes", "1")
    with pytest.raises(AssertionError, match="the quota of") as caught:
        s3.cluster.wormfs("clone", f"/{bucket}/k", f"/{bucket}/copy")
    assert "no such file" not in str(caught.value)


def _encrypted_and_removed(s3, boto, name):
    (s3.cluster.mounts[0] / name).mkdir()
    s3.cluster.wormfs("share create", f"/{name}", "--encrypted")
    objects = {f"d/{size}": randbytes(size) for size in (1000, 192_000, 2_200_000)}
    for key, data in objects.items():
        put(boto, name, key, data)
    s3.cluster.wormfs("snapshot create", name)
    s3.cluster.wormfs("share remove", name)
    return objects


def test_a_share_that_is_made_again_is_encrypted_again(s3, boto):
    objects = _encrypted_and_removed(s3, boto, "again")
    key = s3.new_user("app")
    for _ in range(2):
        assert "; encrypted" in s3.cluster.wormfs("share create", "/again")
        s3.grant("again", "app")
        with closing(connect(s3, key=key)) as app:
            objects[f"new-{len(objects)}"] = data = randbytes(192_000)
            put(app, "again", f"new-{len(objects) - 1}", data)
            s3.cluster.wormfs("pack", "/again")
            assert {name: get(app, "again", name) for name in objects} == objects
        (s3.cluster.mounts[0] / "again/d/1000").unlink()
        s3.cluster.wormfs("snapshot restore", "again", "/again/d")
        assert (s3.cluster.mounts[0] / "again/d/1000").read_bytes() == objects["d/1000"]
        s3.cluster.wormfs("share remove", "again")
    assert not [name for name, data in objects.items() if s3.has_on_a_disk(data)]


def test_encrypted_and_plain_files_do_not_become_one_share(s3, boto):
    objects = _encrypted_and_removed(s3, boto, "mixed")
    (s3.cluster.mounts[0] / "mixed/plain").write_bytes(b"plain")
    with pytest.raises(AssertionError, match=r"/mixed/d/\d+ is encrypted, and /mixed/plain is not"):
        s3.cluster.wormfs("share create", "/mixed")
    with pytest.raises(ClientError, match="NoSuchBucket"):
        get(boto, "mixed", "plain")
    s3.cluster.wormfs("share create", "/mixed/d", "--name", "part")
    assert get(boto, "part", "192000") == objects["d/192000"]


@pytest.mark.parametrize("size_bytes", [10, 300_000, 2_200_000])
def test_an_upload_over_a_file_needs_the_right_to_write_it_and_keeps_its_owner(
    bert, bucket, root, size_bytes
):
    root.chmod(0o777)
    (path := root / "k").write_bytes(b"old")
    os.chown(path, ANNA, ANNA)
    data = randbytes(size_bytes)
    put(bert, bucket, "mine", data)
    uploads = (
        lambda: put(bert, bucket, "k", data),
        lambda: bert.copy_object(Bucket=bucket, Key="k", CopySource=f"{bucket}/mine"),
        lambda: Upload(bert, bucket, "k").send(data).complete(),
    )
    for upload in uploads:
        with refused("AccessDenied"):
            upload()
    assert path.read_bytes() == b"old"
    os.setxattr(path, ACCESS, acl(f"u::rw,u:{BERT}:w,g::r,m::rw,o::"))
    before = access_of(path)
    for upload in uploads:
        upload()
        assert (access_of(path), path.read_bytes()) == (before, data)


def test_a_gateway_notices_that_a_bucket_is_another_share_now(s3, boto):
    (s3.cluster.mounts[0] / "renewed").mkdir()
    s3.cluster.wormfs("share create", "/renewed")
    put(boto, "renewed", "plain", plain := randbytes(192_000))
    assert s3.has_on_a_disk(plain)
    boto.delete_object(Bucket="renewed", Key="plain")
    s3.cluster.wormfs("share remove", "renewed")
    s3.cluster.wormfs("share create", "/renewed", "--encrypted")
    assert json.loads(os.getxattr(s3.cluster.mounts[0] / "renewed", "trusted.s3.bucket"))["revision"]
    put(boto, "renewed", "k", data := randbytes(192_000))
    assert get(boto, "renewed", "k") == data
    assert not s3.has_on_a_disk(data)


def test_deleted_objects_come_back_from_the_trash_but_no_part_and_no_older_version(s3, boto, bucket):
    def asked(command, *arguments):
        return json.loads(s3.cluster.wormfs(command, *arguments, "--share", bucket, "--json"))

    asked("trash set", "1h")
    keep_trash_on_full_disks(s3.cluster)
    put(boto, bucket, "a/k", b"first")
    put(boto, bucket, "a/k", b"second", Metadata={"colour": "red"})
    boto.delete_object(Bucket=bucket, Key="a/k")
    upload = {"Bucket": bucket, "Key": "long"}
    upload["UploadId"] = boto.create_multipart_upload(**upload)["UploadId"]
    boto.upload_part(**upload, PartNumber=1, Body=b"part")
    boto.abort_multipart_upload(**upload)
    assert asked("undelete", "/a")["paths"][0]["restored"] == 2
    found = boto.get_object(Bucket=bucket, Key="a/k")
    assert (found["Body"].read(), found["Metadata"]) == (b"second", {"colour": "red"})
    boto.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put(boto, bucket, "a/k", b"third")
    boto.delete_object(Bucket=bucket, Key="a/k", VersionId="null")
    assert [each["size_bytes"] for each in asked("trash list")["entries"]] == [len(b"first")]
    assert asked("trash empty", "--yes") == {"removed": 1}
