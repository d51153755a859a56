"""Pairing, and a link that fails."""

import json
import os
import re
import socket
import time
from contextlib import suppress

import pytest

from benches.mirror.wan import free_port
from tests.cluster.trees import describe
from tests.mirrors.sites import MIB, Sites, link_to, refusal, status, wait_in_sync, write
from tests.support.clusters.harness import run, wait_until
from tests.support.clusters.small_disks import cluster_on_small_disks, take_bytes
from wormfs.workers.mirroring.tokens import parse_token, token_text

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


def test_a_bad_request_gets_one_line_and_leaves_nothing(sites):
    sites.share("taken")
    (sites.at_b / "taken").mkdir()
    for cluster, arguments, text in [
        (sites.a, ["add", "taken", "--to", sites.token[:-9]], "not complete"),
        (sites.a, ["add", "taken", "--to", "nobody"], "no peer"),
        (sites.a, ["add", "missing", "--to", sites.token], "no share"),
        (sites.a, ["add", "--to", sites.token], "--all"),
        (sites.a, ["add", "taken", "--to", sites.token, "--bandwidth", "1KB/s"], "16 KiB"),
        (sites.a, ["add", "taken", "--to", sites.token], "a directory taken already"),
        (sites.a, ["promote", "taken"], "no mirror"),
        (sites.b, ["add", "--all", "--to", sites.token], "this cluster has made the token"),
        (sites.b, ["token", "--listen", sites.wan.address], "cannot listen"),
        (sites.b, ["token", "--listen", "99999"], "65535"),
        (sites.b, ["token", "--path", "/missing"], "no such file"),
        (sites.b, ["token", "--prefix", "a/b"], "prefix"),
    ]:
        assert text in refusal(cluster, "mirror", *arguments)
    assert json.loads(sites.a.wormfs("mirror list", "--json"))["peers"] == []
    secret = sites.token[40:80]
    assert not [
        each for each in sites.a.folder.rglob("*") if each.is_file() and secret.encode() in each.read_bytes()
    ]


@pytest.mark.unsampled
def test_a_wrong_secret_and_a_stranger_are_refused(sites):
    sites.share("forged")
    forged = parse_token(sites.token)
    forged.secret = bytes(32)
    with socket.create_connection(("127.0.0.1", int(sites.wan.address.split(":")[1]))) as stranger:
        stranger.sendall(b"GET / HTTP/1.0\r\n\r\n")
    assert "does not know the token" in refusal(
        sites.a, "mirror", "add", "forged", "--to", token_text(forged)
    )
    assert not (sites.at_b / "forged").exists()


def test_the_bandwidth_limit_holds(sites):
    here, _ = sites.share("slow")
    write(here / "file", os.urandom(8 * MIB))
    began_s = time.monotonic()
    sites.add("slow", "--bandwidth", "4MiB/s")
    sites.sync("slow")
    assert time.monotonic() - began_s > 1.7
    sites.a.wormfs("mirror set", "slow", "--bandwidth", "0")


def test_verify_fails_while_the_target_lacks_newer_changes(sites):
    here, _ = sites.share("late")
    sites.add("late", "--max-lag", "2s", "--bandwidth", "200KiB/s")
    sites.sync("late")
    written_ns = time.time_ns()
    write(here / "file", os.urandom(8 * MIB))
    wait_until(lambda: status(sites.a, "late").is_late, "the mirror is late")
    done = run("mirror", "verify", "late", "--json", "--cluster", sites.a.addresses)
    found = json.loads(done.stdout)
    assert (done.returncode, found["differences"]) == (1, [])
    assert re.fullmatch("the mirror of late is .* behind", found["problem"])
    assert abs(found["as_of_ns"] - written_ns) < 3e9
    sites.a.wormfs("mirror set", "late", "--bandwidth", "0", "--max-lag", "5m")
    sites.sync("late")
    sites.verify("late")


def test_an_absent_target_raises_an_alert_and_fills_nothing(sites):
    here, there = sites.share("absent")
    write(here / "old", os.urandom(8 * MIB))
    write(here / "stays", b"bytes")
    sites.add("absent", "--max-lag", "2s", "--keep", "4MiB")
    sites.sync("absent")
    sites.wan.cut()
    (here / "old").unlink()

    def alerts():
        done = run("status", "--json", "--cluster", sites.a.addresses)
        return [(each["alert"], each["subject"]) for each in json.loads(done.stdout)["problems"]]

    wait_until(lambda: ("MirrorBehind", "mirror of absent") in alerts(), "the alert")
    wait_until(lambda: "discarded 8.0 MiB" in status(sites.a, "absent").problem, "the limit", 60)
    assert sorted(os.listdir(there)) == ["old", "stays"]
    sites.wan.mend()
    sites.sync("absent")
    assert describe(there) == describe(here)
    assert ("MirrorBehind", "mirror of absent") not in alerts()


@pytest.fixture
def small(short_folder, cluster):
    """Two sites. The source has three disks of 400 MiB, and the empty share `full`."""
    target = cluster(nodes=1, disks=3, policy="2+1")
    on_small_disks = cluster_on_small_disks(short_folder(), nodes=1, sizes_mib=lambda _: [400] * 3)
    with on_small_disks as source, link_to(target) as (wan, token):
        sites = Sites(source, target, source.up().mount(), target.mount(), wan, token)
        sites.share("full")
        yield sites


def leave_free(source, size_mib):
    return [take_bytes(source.disk(1, number), leave_bytes=size_mib * MIB) for number in (1, 2, 3)]


def write_over(path, data, count):
    with path.open("r+b", buffering=0) as file:
        for _ in range(count):
            file.write(data)
        os.fsync(file)


@pytest.mark.unsampled
def test_a_writer_that_outruns_the_discard_of_old_data_waits_for_it(small):
    source, top, data = small.a, small.at_a / "full", os.urandom(MIB)
    write(top / "file", os.urandom(300 * MIB))
    small.add("full")
    wait_in_sync(source, "full", 120)
    leave_free(source, 150)
    small.wan.cut()
    write_over(top / "file", data, 300)
    assert "discarded" in status(source, "full").problem
    assert (source.remount(top.parent) / "full" / "file").read_bytes() == data * 300


@pytest.mark.unsampled
def test_a_writer_that_fills_the_source_between_two_rounds_waits_for_the_next(small):
    source, top, data = small.a, small.at_a / "full", os.urandom(MIB)
    write(top / "file", os.urandom(200 * MIB))
    source.wormfs("mirror add", "full", "--to", small.token, "--every", "1h", "--max-lag", "2h")
    wait_in_sync(source, "full", 120)
    leave_free(source, 100)
    write_over(top / "file", data, 200)
    logged = (source.folder / "node-1" / "log").read_text()
    assert not re.search("its leases are gone|discards", logged)
    wait_in_sync(source, "full", 120)
    assert (small.at_b / "full" / "file").read_bytes() == data * 200


@pytest.mark.unsampled
def test_a_switch_is_cancelled_while_a_mount_has_no_space_for_its_dirty_data(small):
    source, top, data = small.a, small.at_a / "full", os.urandom(3 * MIB)
    small.add("full")
    with (top / "file").open("wb", buffering=0) as file:
        wait_in_sync(source, "full")
        ballast = leave_free(source, 30)
        wait_until(lambda: not os.statvfs(top).f_bavail, "the master sees full disks")
        file.write(data)
        done = run("mirror", "switch", "full", "--cluster", source.addresses)
        assert (done.returncode, "could not flush" in done.stderr) == (1, True), done
        for path in ballast:
            path.unlink()
        wait_until(lambda: os.statvfs(top).f_bavail, "the master sees free space")
        with suppress(OSError):  # the error of the failed flush
            os.fsync(file)
        os.fsync(file)
        source.wormfs("mirror switch", "full")
    assert (small.at_b / "full" / "file").read_bytes() == data


def test_the_target_can_open_the_connection_and_get_all_shares(sites, cluster):
    source, port = cluster(nodes=1, disks=3, policy="2+1"), free_port()
    (sites.at_b / "branch").mkdir()
    token = sites.b.wormfs(
        "mirror token", "--connect", f"127.0.0.1:{port}", "--path", "/branch", "--prefix", "b-"
    ).strip()
    mount = source.mount()
    for name in ("first", "later"):
        (mount / name).mkdir()
        write(mount / name / "file", name.encode())
        source.wormfs("share create", f"/{name}")
        if name == "first":
            source.wormfs("mirror add", "--all", "--to", token)
    wait_until(lambda: status(source, "later").role == "source", "the new share has a mirror")
    for name in ("first", "later"):
        wait_in_sync(source, name)
        assert (sites.at_b / f"branch/b-{name}/file").read_bytes() == name.encode()
    source.wormfs("share remove", "first")
    source.wormfs("mirror remove", "later")
    wait_until(lambda: status(sites.b, "b-later").state == "ended", "the target knows")
    assert json.loads(source.wormfs("mirror list", "--json"))["mirrors"] == []
