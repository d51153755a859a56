"""The etcd that set-up brings is free of two bugs that 3.5.16 has."""

import json
import os
import re
import subprocess

import pytest

from tests.support.clusters.etcd_members import EtcdMembers
from tests.support.clusters.small_disks import take_bytes
from tests.unit.etcd.test_etcd_member import Node, free_endpoints, living, settings, until_voting
from wormfs.etcd.member.changes import add_member

pytestmark = [pytest.mark.process, pytest.mark.long, pytest.mark.unsampled]


async def test_the_promotion_of_a_learner_reaches_the_database(tmp_path):
    endpoints = free_endpoints(2)
    first, second = settings(tmp_path, endpoints[:1]), settings(tmp_path, endpoints, 1)
    async with living(Node(first)):
        await add_member(second)
        async with living(Node(second)):
            await until_voting(first, 2)
    database = (tmp_path / "m0/data/member/snap/db").read_bytes()
    members = [json.loads(each) for each in re.findall(rb'{"id":\d+,"peerURLs"[ -z]+}', database)]
    assert len({each["id"] for each in members if not each.get("isLearner")}) == 2


@pytest.mark.skipif(os.geteuid() != 0, reason="only root mounts")
def test_a_member_survives_defragmenting_on_a_full_disk(tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=140m", "etcd", tmp_path], check=True)
    try:
        with EtcdMembers(tmp_path) as members:
            members.api("kv/put", key="YQ==", value="YWJj" * 300_000)
            members.api("maintenance/defragment")
            ballast = take_bytes(tmp_path, leave_bytes=256 << 10)
            with pytest.raises(AssertionError, match="no space left"):
                members.api("maintenance/defragment")
            assert len(members.api("kv/range", key="YQ==")["kvs"][0]["value"]) == 1_200_000
            ballast.unlink()  # a delete rewrites the value's page, and etcd exits when that does not fit
            members.api("kv/deleterange", key="YQ==")
            members.api("maintenance/defragment")
            assert "kvs" not in members.api("kv/range", key="YQ==")
    finally:
        subprocess.run(["umount", tmp_path], check=True)
