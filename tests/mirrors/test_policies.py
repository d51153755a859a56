"""Policies keep their meaning where a bucket has another name: at a mirror with a prefix, and in copies."""

import json
import subprocess
from contextlib import ExitStack

import pytest

from tests.mirrors.sites import link_to, status, wait_in_sync
from tests.s3.clusters import s3_cluster
from tests.s3.raw import Raw
from tests.support.clusters.harness import WORMFS, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
KEYS = ("public/k", "secret/k", "other/k")


@pytest.fixture(scope="module")
def sites(short_folder):
    with ExitStack() as stack:
        folder = short_folder()
        a, b = (stack.enter_context(s3_cluster(folder / each)) for each in "ab")
        _, token = stack.enter_context(link_to(b.cluster, "--users", "--prefix", "a-"))
        yield a, b, token
        assert "Traceback" not in a.log() + b.log()


def statement(effect, resource, **more):
    return {"Effect": effect, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{resource}", **more}


def guard(site, bucket, public="public"):
    statements = [
        statement("Allow", f"{bucket}/{public}/*", Principal="*"),
        statement("Deny", f"{bucket}/secret/*", Principal={"AWS": "*"}),
    ]
    Raw(site.endpoint, site.key).ok(f"PUT /{bucket}?policy", json.dumps({"Statement": statements}))


def fill(site, bucket):
    admin = Raw(site.endpoint, site.key)
    admin.ok(f"PUT /{bucket}")
    for key in KEYS:
        admin.ok(f"PUT /{bucket}/{key}", key, x_amz_acl="public-read" if "secret" in key else "private")


def key_with(site, folder, name, *statements):
    (folder / "policy.json").write_text(json.dumps({"Statement": statements}))
    return site.new_key(name, "--policy", folder / "policy.json")


def readable(site, bucket, key=None):
    client = Raw(site.endpoint, key)
    return [each.partition("/")[0] for each in KEYS if client.outcome(f"GET /{bucket}/{each}") == "ok"]


def copy_bucket(site, way, name, copy):
    if way == "clone":
        site.cluster.wormfs("clone", f"/{name}", f"/{copy}")
    elif way == "share":
        site.cluster.wormfs("share remove", name, "--yes")
        site.cluster.wormfs("mv", f"/{name}", f"/{copy}")
    elif way == "rename":
        site.cluster.wormfs("share rename", name, copy)
    else:
        site.cluster.wormfs("snapshot create", name)
        command, options = [WORMFS, "snapshot"], ["--cluster", site.cluster.addresses]
        stream = subprocess.check_output([*command, "send", name, "--path", f"/{name}", *options])
        subprocess.run([*command, "receive", f"/{copy}", "--name", copy, *options], input=stream, check=True)
    if way != "rename":
        site.cluster.wormfs("share create", f"/{copy}")


def test_a_buckets_policy_holds_at_both_sites_in_every_role(sites):
    a, b, token = sites
    fill(a, "photos")
    guard(a, "photos")
    a.cluster.wormfs("mirror add", "photos", "--to", token)
    wait_in_sync(a.cluster, "photos")
    assert readable(b, "a-photos") == readable(a, "photos") == ["public"]

    a.cluster.wormfs("mirror switch", "photos")
    assert readable(b, "a-photos") == ["public"]
    admin = Raw(b.endpoint, b.key)
    shown = admin.ok("GET /a-photos?policy").body
    assert b"arn:aws:s3:::a-photos/secret/*" in shown
    admin.ok("PUT /a-photos?policy", shown.replace(b"/public/", b"/other/"))
    wait_in_sync(b.cluster, "a-photos")
    wait_until(lambda: readable(a, "photos") == ["other"], "the gateway has the new policy")

    a.cluster.wormfs("mirror promote", "photos")
    wait_until(lambda: status(b.cluster, "a-photos").is_writable_twice, "the old source knows")
    b.cluster.wormfs("mirror failback", "a-photos")
    wait_in_sync(a.cluster, "photos")
    assert readable(b, "a-photos") == readable(a, "photos") == ["other"]
    assert "both sites are equal" in a.cluster.wormfs("mirror verify", "photos")


def test_a_mirrored_keys_policy_means_the_buckets_of_its_own_site(sites, tmp_path):
    a, b, token = sites
    fill(a, "docs")
    fill(b, "docs")
    a.new_user("anna")
    a.grant("docs", "anna")
    denial = statement("Deny", "docs/secret/*")
    wide = key_with(a, tmp_path, "anna/wide", statement("Allow", "*"), denial)
    narrow = key_with(a, tmp_path, "anna/narrow", statement("Allow", "docs/other/*"))
    elsewhere = key_with(a, tmp_path, "anna/elsewhere", statement("Allow", "a-docs/*"))
    a.cluster.wormfs("mirror add", "docs", "--to", token, "--users")
    wait_in_sync(a.cluster, "docs")
    for key, expected in (wide, ["public", "other"]), (narrow, ["other"]), (elsewhere, []):
        assert readable(b, "a-docs", key) == readable(a, "docs", key) == expected
    assert b"<Name>a-docs</Name>" in Raw(b.endpoint, narrow).ok("GET /").body
    listed = [json.loads(each.cluster.wormfs("s3-key list", "--json")) for each in (a, b)]
    assert str(listed[0]).count("Statement") == 3
    assert "WormFS" not in str(listed[1])

    b.cluster.wormfs("mirror promote", "a-docs")
    b.grant("docs", "anna")
    own = key_with(b, tmp_path, "anna/own", statement("Allow", "docs/other/*"))
    assert (readable(b, "docs", own), readable(b, "a-docs", own)) == (["other"], [])
    wait_until(lambda: readable(b, "docs", wide) == ["public", "other"], "the gateway knows the grant")
    assert (readable(b, "docs", narrow), readable(b, "a-docs", narrow)) == ([], ["other"])

    b.cluster.wormfs("share revoke", "docs", "user/anna")
    later = key_with(
        b, tmp_path, "anna/later", statement("Allow", "a-docs/*"), statement("Deny", "a-docs/secret/*")
    )
    wait_until(lambda: status(a.cluster, "docs").is_writable_twice, "the old source knows")
    a.cluster.wormfs("mirror failback", "docs")
    wait_in_sync(b.cluster, "a-docs")
    b.cluster.wormfs("mirror switch", "a-docs")
    wait_in_sync(a.cluster, "docs")
    for key, expected in (later, ["public", "other"]), (narrow, ["other"]), (own, []), (elsewhere, []):
        assert readable(a, "docs", key) == readable(b, "a-docs", key) == expected


@pytest.mark.parametrize("way", ["clone", "share", "stream", "rename"])
def test_policies_hold_in_a_copy_under_another_name(sites, tmp_path, way):
    a, name, copy = sites[0], f"by-{way}", f"copy-by-{way}"
    fill(a, name)
    guard(a, name)
    key = key_with(a, tmp_path, f"s3/{way}", statement("Allow", "*"), statement("Deny", f"{name}/other/*"))
    copy_bucket(a, way, name, copy)
    assert readable(a, copy) == readable(a, copy, key) == ["public"]
    assert readable(a, copy, a.key) == ["public", "other"]


def test_a_keys_denial_holds_in_copies_of_a_share_that_s3_has_never_configured(sites, tmp_path):
    a = sites[0]
    a.cluster.wormfs("mkdir", "/plain")
    a.cluster.wormfs("share create", "/plain")
    fill(a, "plain")
    key = key_with(a, tmp_path, "s3/plain", statement("Allow", "*"), statement("Deny", "plain/secret/*"))
    for way in "clone", "stream":
        copy_bucket(a, way, "plain", f"plain-{way}")
        assert readable(a, f"plain-{way}", key) == ["public", "other"]


def test_a_denial_to_copy_from_another_bucket_holds_under_its_new_name(sites):
    a, admin = sites[0], Raw(sites[0].endpoint, sites[0].key)
    fill(a, "drafts")
    admin.ok("PUT /site")
    condition = {"StringLike": {"s3:x-amz-copy-source": "drafts/secret/*"}}
    denial = statement("Deny", "site/*", Action="s3:PutObject", Principal="*", Condition=condition)
    admin.ok("PUT /site?policy", json.dumps({"Statement": [denial]}))
    copy_bucket(a, "rename", "drafts", "old-drafts")
    found = [admin.outcome("PUT /site/k", x_amz_copy_source=f"old-drafts/{key}") for key in KEYS]
    assert found == ["ok", "AccessDenied", "ok"]
