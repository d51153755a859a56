"""Transfers that cannot be completed, and the end of a pairing."""

import json
import os

import pytest

from benches.mirror.wan import free_port
from tests.cluster.trees import describe
from tests.mirrors.sites import MIB, refusal, status, write
from tests.support.clusters.harness import wait_until
from tests.support.clusters.live_files import chunks_under

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


def peers_of(cluster):
    return json.loads(cluster.wormfs("mirror list", "--json"))["peers"]


def test_the_mirror_goes_on_when_a_lost_file_is_removed(sites):
    here, there = sites.share("damaged")
    sites.add("damaged")
    sites.sync("damaged")
    sites.wan.cut()
    write(here / "lost", os.urandom(8 * MIB))
    for chunk in chunks_under(sites.a.folder, "node-1/disk-*"):
        chunk.unlink()
    sites.wan.mend()
    wait_until(lambda: status(sites.a, "damaged").problem.startswith("lost: "), "the transfer fails")
    (here / "lost").unlink()
    write(here / "later", b"arrives")
    sites.sync("damaged")
    assert describe(there) == describe(here)


def test_a_token_is_revoked_by_its_text_which_reaches_no_record(sites):
    token = sites.b.wormfs("mirror token", "--listen", str(free_port())).strip()
    (unused,) = [each["id"] for each in peers_of(sites.b) if not each["name"]]
    (sites.at_b / "own").mkdir()
    sites.b.wormfs("share create", "/own")
    assert "no cluster is paired" in refusal(sites.b, "mirror", "add", "own", "--to", unused)
    assert token not in sites.b.wormfs("mirror unpair", token) + sites.b.wormfs("audit")
    assert unused not in [each["id"] for each in peers_of(sites.b)]


def test_a_share_that_the_other_site_refuses_is_not_dropped_from_all_shares(sites):
    (sites.at_b / "clash").mkdir()
    sites.a.wormfs("mirror add", "--all", "--to", sites.token)
    sites.share("clash")
    assert "does not work yet" in refusal(sites.a, "mirror", "add", "clash", "--to", sites.token)
    assert "clash already" in status(sites.a, "clash").problem
    sites.a.wormfs("mirror remove", "clash")
    assert "gets all shares but 1" in sites.a.wormfs("mirror list")
    sites.a.wormfs("mirror unpair", sites.token, "--only-new-shares")
    assert "gets all shares" not in sites.a.wormfs("mirror list")


def test_a_target_site_cuts_off_its_source_and_keeps_what_it_has(sites):
    here, there = sites.share("cut")
    write(here / "file", b"good")
    sites.add("cut")
    sites.sync("cut")
    sites.b.wormfs("mirror unpair", peers_of(sites.b)[0]["id"])
    write(here / "file", b"evil")
    wait_until(lambda: status(sites.a, "cut").problem, "the source is refused")
    assert (status(sites.b, "cut").state, peers_of(sites.b)) == ("ended", [])
    sites.b.wormfs("mirror promote", "cut")
    assert (status(sites.b, "cut").state, status(sites.b, "cut").problem) == ("ended", "")
    sites.b.wormfs("mirror remove", "cut")
    assert (there / "file").read_bytes() == b"good"
    write(there / "file", b"writable")
