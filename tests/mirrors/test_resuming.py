"""A mirror that is removed and added again, and shares that are made during or after a disaster."""

import json
import os
import pty
import subprocess
from dataclasses import replace

import pytest

from tests.cluster.trees import describe
from tests.mirrors.sites import MIB, link_to, refusal, snapshots_of, status, wait_in_sync, write
from tests.support.clusters.harness import WORMFS, wait_until
from wormfs.workers.mirroring.tokens import parse_token

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


def removed_at(cluster):
    return [each["share"] for each in json.loads(cluster.wormfs("mirror list", "--json"))["removed"]]


def remove_at_a_terminal(cluster, share, typed):
    ours, theirs = pty.openpty()
    with open(ours, "w") as keyboard, open(theirs) as terminal:
        print(typed, file=keyboard, flush=True)
        command = [WORMFS, "mirror", "remove", share, "--cluster", cluster.addresses]
        return subprocess.run(command, stdin=terminal, capture_output=True, text=True, check=False)


def test_a_mirror_that_is_added_again_goes_on_from_the_last_common_state(sites):
    here, there = sites.share("again")
    write(here / "large", os.urandom(8 * MIB))
    write(here / "gone", b"old")
    sites.add("again")
    sites.sync("again")
    asked = remove_at_a_terminal(sites.a, "again", "no")
    assert (asked.returncode != 0, "Type yes" in asked.stderr) == (True, True)
    assert status(sites.a, "again").role == "source"
    sites.a.wormfs("mirror remove", "again")
    assert (status(sites.a, "again").role, removed_at(sites.a)) == ("", ["again"])
    assert "has no mirror" in refusal(sites.a, "mirror", "verify", "again")
    (here / "gone").unlink()
    write(here / "new", b"written without a mirror")
    wait_until(lambda: status(sites.b, "again").state == "ended", "the target knows")
    assert sorted(os.listdir(there)) == ["gone", "large"]

    before = sites.wan.moved_bytes
    sites.add("again")
    sites.sync("again")
    assert describe(there) == describe(here)
    assert sites.wan.moved_bytes - before < MIB
    assert (status(sites.b, "again").state != "ended", removed_at(sites.a)) == (True, [])

    sites.a.wormfs("mirror remove", "again")
    sites.a.wormfs("mirror remove", "again", "--discard")
    assert removed_at(sites.a) == []
    write(here / "new", b"is sent with all the rest")
    sites.add("again")
    sites.sync("again")
    assert describe(there) == describe(here)
    assert any(each.startswith("before-resend") for each in snapshots_of(sites.b, "again"))


def test_a_removed_mirror_keeps_no_more_old_data_than_its_limit(sites):
    here, _ = sites.share("bounded")
    write(here / "large", os.urandom(4 * MIB))
    sites.add("bounded", "--keep", "1MiB")
    sites.sync("bounded")
    sites.a.wormfs("mirror remove", "bounded")
    assert "bounded" in removed_at(sites.a)
    write(here / "large", os.urandom(4 * MIB))
    wait_until(lambda: "bounded" not in removed_at(sites.a), "the old data is discarded")
    sites.a.wormfs("share remove", "bounded")


@pytest.mark.unsampled
def test_a_target_that_was_made_writable_follows_again_only_if_its_admin_says_so(sites):
    here, there = sites.share("freed")
    write(here / "large", os.urandom(4 * MIB))
    sites.add("freed")
    sites.sync("freed")
    sites.a.wormfs("mirror remove", "freed")
    sites.b.wormfs("mirror remove", "freed", "--yes")
    write(there / "own", b"of the second site")
    sites.add("freed")
    assert "`wormfs mirror failback freed` there" in status(sites.a, "freed").warning
    assert "removed" in refusal(sites.a, "mirror", "failback", "freed")
    assert (there / "own").exists()

    before = sites.wan.moved_bytes
    sites.b.wormfs("mirror failback", "freed")
    sites.sync("freed")
    assert describe(there) == describe(here)
    assert sites.wan.moved_bytes - before < MIB


def test_a_share_that_is_made_again_gets_a_mirror_beside_the_renamed_target(sites):
    here, there = sites.share("photos")
    write(here / "file", b"old")
    sites.add("photos")
    sites.sync("photos")
    sites.b.wormfs("snapshot create", "kept", "--share", "photos")
    sites.a.wormfs("share remove", "photos")
    write(here / "file", b"new")
    sites.a.wormfs("share create", "/photos")
    assert "`wormfs share rename photos " in refusal(sites.a, "mirror", "add", "photos", "--to", sites.token)
    sites.b.wormfs("share rename", "photos", "photos-old")
    sites.add("photos")
    sites.sync("photos")
    old = sites.at_b / "photos-old"
    found = [(each / "file").read_bytes() for each in (there, old, old / ".snapshots/kept")]
    assert found == [b"new", b"old", b"old"]


def test_a_renamed_target_with_locks_keeps_its_path_and_the_new_mirror_gets_another(sites):
    here, there = sites.share("held")
    write(here / "locked", b"evidence")
    sites.a.wormfs("retention hold", "/held/locked")
    for name in ("held-first", "held-second"):
        write(here / "file", name.encode())
        sites.add("held")
        sites.sync("held")
        sites.b.wormfs("snapshot create", "kept", "--share", "held")
        sites.a.wormfs("share remove", "held")
        sites.a.wormfs("share create", "/held")
        assert "`wormfs share rename held " in refusal(sites.a, "mirror", "add", "held", "--to", sites.token)
        sites.b.wormfs("share rename", "held", name)
    write(here / "file", b"new")
    sites.add("held")
    sites.sync("held")
    sites.b.wormfs("share rename", "held", "held-live")
    write(here / "file", b"newer")
    sites.sync("held")

    second, third = sites.at_b / "held~2", sites.at_b / "held~3"
    places = (there, there / ".snapshots/kept", second, second / ".snapshots/kept", third)
    found = [(each / "file").read_bytes() for each in places]
    assert found == [b"held-first", b"held-first", b"held-second", b"held-second", b"newer"]
    for path in ("/held/locked", "/held~2/locked", "/held~3/locked"):
        assert json.loads(sites.b.wormfs("retention show", path, "--json"))["lock"]["legal_hold"]
    sites.b.wormfs("mirror remove", "held-first", "--yes")
    with pytest.raises(PermissionError):
        there.rename(sites.at_b / "hidden")
    assert (there / "locked").read_bytes() == b"evidence"


@pytest.mark.unsampled
def test_a_mirror_goes_on_when_either_site_renames_its_share(sites):
    here, _ = sites.share("named")
    sites.add("named")
    sites.a.wormfs("share rename", "named", "here")
    sites.b.wormfs("share rename", "named", "there")
    write(here / "file", b"arrives")
    sites.sync("here")
    sites.a.wormfs("mirror switch", "here")
    write(sites.at_b / "there/file", b"comes back")
    wait_in_sync(sites.b, "there")
    assert (here / "file").read_bytes() == b"comes back"


@pytest.fixture
def paired_anew(sites):
    """The other tests change roles, after which their first site takes new shares."""
    with link_to(sites.b) as (wan, token):
        yield replace(sites, wan=wan, token=token)


def test_a_share_that_was_made_at_the_promoted_site_is_mirrored_back(paired_anew):
    sites, peer = paired_anew, parse_token(paired_anew.token).id
    sites.share("first")
    sites.add("first")
    sites.sync("first")
    sites.b.wormfs("mirror promote", "first")
    (sites.at_b / "later").mkdir()
    sites.b.wormfs("share create", "/later")
    write(sites.at_b / "later/file", b"made at the second site")
    assert "takes no new mirrors" in refusal(sites.b, "mirror", "add", "later", "--to", peer)
    sites.a.wormfs("mirror failback", "first")
    sites.b.wormfs("mirror add", "later", "--to", peer)
    wait_in_sync(sites.b, "later")
    sites.b.wormfs("mirror switch", "later")
    assert (sites.at_a / "later/file").read_bytes() == b"made at the second site"
    write(sites.at_a / "later/file", b"and goes on at the first")
    sites.sync("later")
    assert describe(sites.at_b / "later") == describe(sites.at_a / "later")


def test_a_new_name_never_moves_a_directory_at_the_first_site(paired_anew):
    sites = paired_anew
    here, _ = sites.share("home")
    write(here / "file", b"stays")
    sites.add("home")
    sites.sync("home")
    sites.a.wormfs("mirror switch", "home")
    sites.a.wormfs("share rename", "home", "as-target")
    assert (here / "file").read_bytes() == b"stays"
    sites.a.wormfs("mv", "/home", "/away")  # as the refusal of another mirror with that name advises
    sites.a.wormfs("mv", "/away", "/home")
    sites.a.wormfs("share rename", "as-target", "home")
    wait_in_sync(sites.b, "home")
    sites.b.wormfs("mirror switch", "home")
    sites.a.wormfs("mirror remove", "home")
    sites.a.wormfs("share rename", "home", "without-mirror")
    assert (here / "file").read_bytes() == b"stays"
