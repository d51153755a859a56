"""What a transfer leaves at the target, through real mounts and commands."""

import os
import stat

import pytest

from tests.cluster.test_snapshot_streams import piped
from tests.cluster.trees import describe
from tests.mirrors.sites import MIB, write
from tests.support.clusters.harness import run, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]
FAR = 1 << 50


def test_half_a_transfer_shows_in_no_snapshot_and_leaves_nothing_after_a_promotion(sites):
    here, there = sites.share("private")
    here.chmod(0o700)
    (here / "limited").mkdir()
    write(here / "limited/small", b"small")
    write(here / "long", os.urandom(6 * MIB))
    sites.a.wormfs("quota set", "/private/limited", "--bytes", "1GiB")
    sites.b.wormfs("trash set", "24h")
    sites.wan.mend(for_bytes=3 * MIB)
    sites.add("private")
    wait_until(lambda: not sites.wan.is_up, "half of the first copy")
    sites.b.wormfs("snapshot create", "first")
    for top in there, sites.at_b / ".snapshots/first/private":
        assert (stat.S_IMODE(top.stat().st_mode), os.listdir(top)) == (0o700, [])

    sites.wan.mend()
    sites.sync("private")
    shown = describe(here)
    sites.wan.cut()
    (here / "limited").rename(here / "a-renamed")
    (here / "long").unlink()
    write(here / "z-long", os.urandom(6 * MIB))
    sites.wan.mend(for_bytes=3 * MIB)
    wait_until(lambda: not sites.wan.is_up, "half of the transfer")
    sites.b.wormfs("snapshot create", "second")
    refused = run("snapshot", "restore", "second", "/private", "--cluster", sites.b.addresses)
    assert "the share private is the target of a mirror: promote it first" in refused.stderr
    assert "before-restore" not in sites.b.wormfs("snapshot list")
    sites.b.wormfs("mirror promote", "private")
    sites.wan.mend()
    assert describe(there) == describe(there / ".snapshots/second") == shown
    assert "/private/limited" in sites.b.wormfs("quota list")
    assert run("undelete", "/private", "--from", "trash", "--cluster", sites.b.addresses).returncode == 1
    sites.b.wormfs("snapshot restore", "second", "/private")
    assert describe(there) == shown
    sites.b.fsck()


def test_add_warns_if_only_a_directory_above_the_share_keeps_users_out(sites):
    (sites.at_a / "hr").mkdir(mode=0o700)
    said = {}
    for name, mode in ("pay", 0o755), ("closed", 0o700):
        (sites.at_a / "hr" / name).mkdir(mode=mode)
        sites.a.wormfs("share create", f"/hr/{name}")
        done = run("mirror", "add", name, "--to", sites.token, "--cluster", sites.a.addresses)
        said[name] = done.returncode, "/hr keeps users out of the share" in done.stderr
    assert said == {"pay": (0, True), "closed": (0, False)}


def test_a_sparse_file_and_any_name_pass_through_mirrors_copies_and_streams(sites):
    here, there = sites.share("sparse")
    (here / ".wormfs-superseded").mkdir()
    write(here / ".wormfs-superseded/mine", b"mine")
    with (here / "file").open("wb") as file:
        os.pwrite(file.fileno(), b"data", FAR)
    sites.add("sparse")
    for name, since in ("one", ()), ("two", ("--since", "one")):
        sites.sync("sparse")
        sites.a.wormfs("snapshot create", name)
        stream = piped(sites.a, "send", "--path", "/sparse", *since, name).stdout
        assert piped(sites.b, "receive", "/received", stream=stream).stderr == b""
        if not since:
            (here / "file").rename(here / "renamed")
            sites.a.wormfs("cp", "/sparse/renamed", "/sparse/copy")
    sites.verify("sparse")
    for top in there, sites.at_b / "received":
        assert (top / ".wormfs-superseded/mine").read_bytes() == b"mine"
        for name in "renamed", "copy":
            with (top / name).open("rb") as file:
                assert os.pread(file.fileno(), 8, FAR - 1) == b"\0data"
