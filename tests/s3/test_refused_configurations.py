"""What would be stored and then ignored is refused, and `status` names what an older release has stored."""

import json
import os

import pytest

from tests.s3.clusters import s3_cluster
from tests.s3.raw import Raw
from tests.support.clusters.harness import run, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def s3(short_folder):
    with s3_cluster(short_folder() / "c") as made:
        yield made
        assert "Traceback" not in made.log()


@pytest.fixture(scope="module")
def admin(s3):
    return Raw(s3.endpoint, s3.key)


def denial(resource, action="s3:GetObject", **more):
    return json.dumps(
        {"Statement": [{"Effect": "Deny", "Action": action, "Resource": f"arn:aws:s3:::{resource}"} | more]}
    )


def xml(*path):
    """Nested elements, with the last argument in the innermost."""
    return path[0] if len(path) == 1 else f"<{path[0]}>{xml(*path[1:])}</{path[0]}>"


def rule(text):
    return xml("LifecycleConfiguration", "Rule", xml("Status", "Enabled") + text)


def test_each_kind_of_configuration_is_checked(admin):
    admin.ok("PUT /checked", x_amz_bucket_object_lock_enabled="true")
    admin.ok("PUT /checked/k", "text")
    default = xml("DefaultRetention", xml("Mode", "GOVERNANCE") + xml("Days", "1"))
    cors = xml("AllowedMethod", "GET") + xml("AllowedOrigin", "")
    owners = [xml("Rule", "ObjectOwnership", each) for each in ("ObjectWriter", "BucketOwnerEnforced")]
    encryption = xml("ApplyServerSideEncryptionByDefault", "SSEAlgorithm", "AES257")
    cases = [
        ("?policy", denial("other/*", Principal="*"), "MalformedPolicy"),
        ("?policy", denial("checked/*", "s3:GetObjekt", Principal="*"), "MalformedPolicy"),
        ("?policy", denial("checked", Principal="*"), "MalformedPolicy"),
        ("?policy", denial("checked/*", Principal={"AWS": "arn:aws:iam:::role/reader"}), "MalformedPolicy"),
        ("?acl", xml("AccessControlPolicy", "AccessControlList", "Grants", ""), "MalformedACLError"),
        ("/k?acl", xml("AccessControlPolicy", "AccessList", ""), "MalformedACLError"),
        ("?lifecycle", rule(xml("Expiration", "")), "MalformedXML"),
        ("?cors", xml("CORSConfiguration", "CORSRule", cors), "InvalidRequest"),
        ("?notification", xml("NotificationConfiguration", "QueueConfigurations", ""), "MalformedXML"),
        (
            "?object-lock",
            xml("ObjectLockConfiguration", xml("ObjectLockEnabled", "Enabled") + default),
            "MalformedXML",
        ),
        ("/k?legal-hold", xml("LegalHold", xml("Status", "OFF") + xml("Status", "ON")), "MalformedXML"),
        ("?versioning", xml("VersioningConfiguration", xml("Status", "Enabled") * 2), "MalformedXML"),
        ("?tagging", xml("Tagging", "TagSet", "tag", xml("Key", "a") + xml("Value", "b")), "MalformedXML"),
        ("/k?tagging", xml("Tagging", "TagSet", "a=b"), "MalformedXML"),
        ("?encryption", xml("ServerSideEncryptionConfiguration", "Rule", encryption), "MalformedXML"),
        ("?publicAccessBlock", xml("PublicAccessBlockConfiguration", "true"), "MalformedXML"),
        ("?ownershipControls", xml("OwnershipControls", "".join(owners)), "MalformedXML"),
    ]
    found = [(target, body, admin.outcome(f"PUT /checked{target}", body)) for target, body, _ in cases]
    assert found == cases
    grants = xml("AccessControlPolicy", "AccessControlList", "")
    assert admin.outcome("PUT /checked?acl", grants, x_amz_acl="public-read") == "UnexpectedContent"
    for name in "policy", "lifecycle", "cors", "tagging", "publicAccessBlock", "ownershipControls":
        assert admin.send(f"GET /checked?{name}").status == 404


def test_a_policy_may_name_a_user_who_is_added_later(s3, admin, bucket):
    def notes():
        return [
            each for each in json.loads(s3.cluster.wormfs("status", "--json"))["warnings"] if bucket in each
        ]

    for key in "k", "secret":
        admin.ok(f"PUT /{bucket}/{key}", "text")
    named = {"Action": "s3:GetObject", "Principal": {"AWS": "arn:aws:iam:::user/later"}}
    statements = [
        named | {"Effect": effect, "Resource": f"arn:aws:s3:::{bucket}/{key}"}
        for effect, key in (("Allow", "*"), ("Deny", "secret"))
    ]
    admin.ok(f"PUT /{bucket}?policy", json.dumps({"Statement": statements}))
    assert "'later' is no user" in "".join(notes())
    user = Raw(s3.endpoint, s3.new_user("later"))
    assert [user.send(f"GET /{bucket}/{key}").status for key in ("k", "secret")] == [200, 403]
    assert notes() == []


def test_the_policy_of_a_key_is_checked(s3, bucket, tmp_path):
    for text, options, why in (
        (denial(f"{bucket}/*", "s3:GetObjekt"), (), "s3:getobjekt"),
        (denial(bucket), (), "fits none"),
        (denial("other/*"), ("--bucket", bucket), "another bucket"),
    ):
        (tmp_path / "policy").write_text(text)
        done = run(
            "s3-key", "create", "--policy", tmp_path / "policy", *options, "--cluster", s3.cluster.addresses
        )
        assert done.returncode in (1, 2)
        assert why in done.stderr
        assert len(done.stderr.splitlines()) == 1


def test_a_denial_of_a_call_by_its_own_name_holds(admin, bucket):
    admin.ok(f"PUT /{bucket}/k", "text")
    actions = ["s3:HeadBucket", "s3:GetObjectAttributes", "s3:DeleteBucketCors"]
    admin.ok(f"PUT /{bucket}?policy", denial(f"{bucket}*", actions, Principal="*"))
    lines = "HEAD /%s", "GET /%s/k?attributes", "DELETE /%s?cors", "GET /%s", "GET /%s/k"
    found = [admin.send(each % bucket, x_amz_object_attributes="ETag").status for each in lines]
    assert found == [403, 403, 403, 200, 200]


def test_an_unknown_storage_class_is_invalid(admin, bucket):
    admin.ok(f"PUT /{bucket}/k", "text")
    fields = {"key": "k", "x-amz-storage-class": "WARM", "file": "text"}
    parts = [
        f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{text}\r\n'
        for name, text in fields.items()
    ]
    transition = rule(xml("Transition", xml("Days", "1") + xml("StorageClass", "WARM")))
    replies = [
        admin.send(f"PUT /{bucket}/new", x_amz_storage_class="WARM"),
        admin.send(f"PUT /{bucket}/new", x_amz_storage_class="standard", x_amz_copy_source=f"{bucket}/k"),
        admin.send(f"POST /{bucket}/new?uploads", x_amz_storage_class="WARM"),
        admin.send(f"PUT /{bucket}?lifecycle", transition),
        Raw(admin.endpoint).send(
            f"POST /{bucket}", "".join(parts) + "--x--\r\n", content_type="multipart/form-data; boundary=x"
        ),
    ]
    assert {(each.status, each.outcome) for each in replies} == {(400, "InvalidStorageClass")}


@pytest.mark.fuse
def test_stored_ones_keep_loading_and_status_names_them(s3, admin):
    def notes():
        return [
            each for each in json.loads(s3.cluster.wormfs("status", "--json"))["warnings"] if "bucket" in each
        ]

    admin.ok("PUT /old")
    for key in "k", "secret/k":
        admin.ok(f"PUT /old/{key}", "text", x_amz_acl="public-read")
    assert notes() == []
    stored = {"policy": denial("original/secret/*", Principal="*"), "lifecycle": rule(xml("Expiration", ""))}
    top = s3.cluster.mount() / "old"
    for name, text in stored.items():
        os.setxattr(top, f"trusted.s3.{name}", text.encode())
        assert admin.ok(f"GET /old?{name}").body == text.encode()
    assert [Raw(s3.endpoint).send(f"GET /old/{key}").status for key in ("k", "secret/k")] == [200, 403]
    lifecycle, policy = notes()
    assert "lifecycle configuration of the bucket old" in lifecycle
    assert "policy of the bucket old" in policy
    assert "secret" not in policy, "viewers see no paths"
    admin.ok("PUT /old?policy", denial("old/secret/*", Principal="*"))
    admin.ok("DELETE /old?lifecycle")
    wait_until(lambda: not notes(), "the notes are gone")
