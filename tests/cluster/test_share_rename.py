"""`wormfs share rename`, and all that knows a share by its name."""

import json
import os
from contextlib import closing

import pytest

from tests.mirrors.sites import refusal, snapshots_of, write
from tests.s3.clusters import s3_cluster
from tests.s3.conftest import _without_the_users_settings  # noqa: F401
from tests.s3.sdk import connect, get, refused
from tests.support.clusters.harness import run, run_well

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def site(short_folder):
    with s3_cluster(short_folder()) as made:
        yield made


def policy(effect, resource, **more):
    statement = {"Effect": effect, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{resource}", **more}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def test_grants_keys_and_policies_mean_the_same_bucket_under_its_new_name(site, tmp_path):
    (tmp_path / "policy").write_text(policy("Allow", "photos/open/*"))
    whole = site.new_user("anna")
    with closing(connect(site)) as admin:
        admin.create_bucket(Bucket="photos")
        for key in "open/k", "other/k", "secret/k":
            admin.put_object(Bucket="photos", Key=key, Body=b"data")
        admin.put_bucket_policy(Bucket="photos", Policy=policy("Deny", "photos/secret/*", Principal="*"))
        site.grant("photos", "anna")
        narrow = site.new_key("anna/narrow", "--share", "photos", "--policy", str(tmp_path / "policy"))
        assert "pictures (formerly photos): /photos;" in site.cluster.wormfs(
            "share rename", "photos", "pictures"
        )
        assert [each["Name"] for each in admin.list_buckets()["Buckets"]] == ["pictures"]
    for key, allowed, denied in (whole, "other/k", "secret/k"), (narrow, "open/k", "other/k"):
        with closing(connect(site, key=key)) as boto:
            assert get(boto, "pictures", allowed) == b"data"
            with refused("AccessDenied"):
                get(boto, "pictures", denied)
    assert "new_name=pictures" in site.cluster.wormfs("audit")


def test_commands_and_exports_mean_the_share_that_a_mount_shows_whatever_its_name_is_now(site, tmp_path):
    cluster, export = site.cluster, ("export", "smb", "--dir", tmp_path, "--json")
    cluster.wormfs("mkdir", "/earlier", "/later")
    cluster.wormfs("share create", "/earlier", "--name", "work")
    earlier = cluster.mount("earlier", "--share", "work")
    cluster.wormfs("share rename", "work", "archive")
    assert [each["path"] for each in json.loads(run_well(*export, "archive"))] == [str(earlier)]
    cluster.wormfs("share create", "/later", "--name", "work")
    assert "is not mounted" in run(*export, "work", "--mount", earlier).stderr
    later = cluster.mount("later", "--share", "work")
    for point, share in (earlier, "archive"), (later, "work"):
        write(point / "file", b"old")
        cluster.wormfs("snapshot create", "daily", "--share", share)
        write(point / "file", b"new")
    cluster.wormfs("snapshot restore", "daily", earlier / "file")
    assert [(point / "file").read_bytes() for point in (earlier, later)] == [b"old", b"new"]
    cluster.unmount(earlier), cluster.unmount(later)


def test_a_mount_keeps_its_share_and_a_former_name_lasts_until_another_share_takes_it(site):
    cluster = site.cluster
    cluster.wormfs("mkdir", "/first", "/second")
    cluster.wormfs("share create", "/first", "--name", "team")
    running = cluster.mount("running", "--share", "team")
    write(running / "file", b"first")
    cluster.wormfs("snapshot create", "before", "--share", "team")
    cluster.wormfs("share rename", "team", "old-team")
    assert snapshots_of(cluster, "old-team") == ["before"]
    assert "no share 'team'" in refusal(cluster, "share", "remove", "team")
    write(running / "file", b"changed")
    cluster.wormfs("snapshot restore", "before", running / "file")
    from_fstab = cluster.mount("fstab", "--share", "team")
    assert (from_fstab / "file").read_bytes() == b"first"
    cluster.unmount(from_fstab)

    cluster.wormfs("share create", "/second", "--name", "team")
    cluster.stop(1), cluster.start(1)
    write(running / "later", b"in the first share")
    assert sorted(cluster.wormfs("ls", "/first").split()) == ["file", "later"]
    assert os.listdir(cluster.mount("fstab", "--share", "team")) == []
    assert not any(each["former_names"] for each in json.loads(cluster.wormfs("share list", "--json"))[-2:])
    for name, why in ("old-team", "already"), ("a/b", "cannot name"), ("removed-1", "removed shares"):
        assert why in refusal(cluster, "share", "rename", "team", name)
