"""Users who go along with a bucket, through the commands of the disaster drill."""

from contextlib import ExitStack, closing

import pytest
from botocore.exceptions import ClientError

from tests.mirrors.sites import status, wait_in_sync
from tests.mirrors.test_s3 import Buckets
from tests.s3.conftest import _without_the_users_settings  # noqa: F401
from tests.s3.sdk import connect, get
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def can_read(site, key):
    with closing(connect(site, key=key)) as boto:
        try:
            return get(boto, "office", "k") == b"data"
        except ClientError:
            return False


@pytest.mark.parametrize("consent", ["switch", pytest.param("set", marks=pytest.mark.unsampled)])
def test_what_either_site_revokes_during_the_drill_stays_revoked_at_both(short_folder, consent):
    with ExitStack() as stack:
        buckets = Buckets(stack, short_folder())
        a, b = buckets.a, buckets.b
        buckets.at_a.create_bucket(Bucket="office")
        buckets.at_a.put_object(Bucket="office", Key="k", Body=b"data")
        keys = {name: a.new_user(name, role="viewer") for name in ("anna", "bert")}
        a.cluster.wormfs("share grant", "office", "user/anna", "user/bert")
        keys |= {name: a.new_key(f"bert/{name}") for name in ("leaked", "late")}
        buckets.add("office", "--users")
        assert all(can_read(b, key) for key in keys.values())

        b.new_user("chief", role="admin")
        b.cluster.wormfs("share grant", "office", "user/chief")
        buckets.wan.cut()
        a.cluster.wormfs("s3-key revoke", "bert/late")
        b.cluster.wormfs("mirror promote", "office")
        b.cluster.wormfs("user remove", "anna", "--yes")
        b.cluster.wormfs("s3-key revoke", "bert/leaked")
        keys["new"] = b.new_key("bert/new")
        buckets.wan.mend()
        wait_until(lambda: status(a.cluster, "office").is_writable_twice, "the old source knows")
        a.cluster.wormfs("mirror failback", "office")
        wait_in_sync(b.cluster, "office")
        assert [name for name, key in keys.items() if can_read(a, key)] == ["bert"]
        assert "wormfs mirror set office --users" in b.cluster.wormfs("mirror list")
        if consent == "set":
            b.cluster.wormfs("mirror set", "office", "--users")
            wait_until(lambda: can_read(a, keys["new"]), "the new key arrives")
            wait_until(lambda: not status(b.cluster, "office").warning, "the warning ends")
        b.cluster.wormfs("mirror switch", "office")
        buckets.sync("office")

        assert "chief" not in a.cluster.wormfs("user list")
        for site in a, b:
            assert [name for name, key in keys.items() if can_read(site, key)] == ["bert", "new"]
            assert "anna" not in site.cluster.wormfs("user list")
            assert not status(site.cluster, "office").warning
