"""A cluster of the last release is upgraded and downgraded node by node, under mounts of both versions."""

import json
import os
import shutil
import stat
from collections.abc import Callable
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest
import yaml

from tests.cluster.files import scatter
from tests.cluster.trees import describe
from tests.release.installed import NEW, OLD, Release, cluster_in, logged_in
from tests.release.load import Load
from tests.support.clusters.harness import Cluster, wait_until
from tests.support.clusters.small_disks import keep_trash_on_full_disks
from tests.support.files.acls import ACCESS, ANNA, BERT, DEFAULT, FOR_ANNA, STAFF, TEAM, acl, may_read
from wormfs.core.features import ALL_FEATURES, features_of_release

pytestmark = [
    pytest.mark.timeout(800),  # six restarts or more, on two shared cores; each step has its own limit
    pytest.mark.skipif(
        not OLD.folder.exists(), reason="the last release is missing: `git fetch --unshallow`"
    ),
]
BEFORE_FEATURE_TABLE = ("0.3.0", "0.4.0", "0.5.0")


def node_file(cluster: Cluster, node: int) -> Path:
    return cluster.folder / f"node-{node}/node.yaml"


def restart(cluster: Cluster, node: int, release: Release, load: Load) -> None:
    file = node_file(cluster, node)
    settings = yaml.safe_load(file.read_text())
    settings.pop("admin", None)
    if node == 1:
        settings["admin"] = {"listen": "127.0.0.1:7443"}  # each worker has a network of its own
    file.write_text(yaml.safe_dump(settings))
    cluster.stop(node)
    release.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", str(node))
    NEW.ask(cluster, "node", "ready", "--wait", "60")
    load.goes_on()


def master_and_versions(cluster: Cluster, asker: Release) -> tuple[int, dict[int, str]]:
    status = asker.status(cluster)
    versions = {int(node["name"][-1]): node["version"] for node in status["nodes"] if node["online"]}
    return int(status["master"][-1]), versions


def roll(cluster: Cluster, before: Release, after: Release, load: Load) -> None:
    """Replace all three nodes. On the way a master of each version has a node of the other version."""
    master, _ = master_and_versions(cluster, after)
    first, last = {1, 2, 3} - {master}
    restart(cluster, first, after, load)
    restart(cluster, master, after, load)
    while (found := master_and_versions(cluster, before))[0] == last:
        restart(cluster, last, before, load)
    assert found[1] == {first: after.version, master: after.version, last: before.version}
    token = after.ask(cluster, "token", "create")  # an administrator's entry in the log, too
    assert token.split(".")[2] in before.ask(cluster, "token", "list")
    before.ask(cluster, "metadata", "verify")
    restart(cluster, last, after, load)


def etcd_series(cluster: Cluster) -> list[str]:
    listed = NEW.run("wormfs", "members", "list", "--json", "--node-config", node_file(cluster, 1))
    return sorted(member["version"].rpartition(".")[0] for member in json.loads(listed)["members"])


def begin_upgrade_of_etcd_and_go_back(cluster: Cluster, load: Load) -> None:
    """While one member still has 3.4, the others may return to it."""
    assert etcd_series(cluster) == ["3.4"] * 3
    restart(cluster, 1, NEW, load)
    assert etcd_series(cluster) == ["3.4", "3.4", "3.5"]
    restart(cluster, 1, OLD, load)
    assert etcd_series(cluster) == ["3.4"] * 3


def keep_new_etcd(cluster: Cluster) -> None:
    """As docs/deploy/upgrading.md says of the way back: 3.4 refuses the data once all members had 3.5."""
    assert etcd_series(cluster) == ["3.5"] * 3
    for node in (1, 2, 3):
        settings = yaml.safe_load(node_file(cluster, node).read_text())
        settings["metadata"]["binary"] = str(NEW.folder / "bin/etcd")
        node_file(cluster, node).write_text(yaml.safe_dump(settings))


@pytest.mark.parametrize("engine", ["etcd", "embedded"])
def test_upgrade_and_downgrade_under_load(engine: str, short_folder: Callable[[], Path]) -> None:
    assert OLD.version != NEW.version, "count the version in pyproject.toml up: see docs/develop/releasing.md"
    size = ("--nodes", "3", "--disks", "2", "--policy", "4+2", "--engine", engine)
    load, changes_etcd = Load(), engine == "etcd" and OLD.version in ("0.3.0", "0.4.0")
    with cluster_in(short_folder()) as cluster:
        OLD.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        with load.running(OLD.mount(cluster, "old"), NEW.mount(cluster, "new")):
            load.goes_on()
            with logged_in(cluster, OLD) as client:
                old_link = client.post("/api/v1/links", json={"path": "/old-0"}).json()["url"]
            if changes_etcd:
                begin_upgrade_of_etcd_and_go_back(cluster, load)
            roll(cluster, OLD, NEW, load)
            with logged_in(cluster) as client:  # the way back stays open after the web page was used
                assert client.post("/api/v1/links", json={"path": "/old-0"}).json()["number"]
                assert client.get(urlsplit(old_link).path).status_code == 200  # the page has a new port
            if changes_etcd:
                keep_new_etcd(cluster)
            roll(cluster, NEW, OLD, load)
        assert master_and_versions(cluster, OLD)[1] == dict.fromkeys((1, 2, 3), OLD.version)
        load.check(OLD.mount(cluster, "cold"))
        OLD.ask(cluster, "metadata", "verify")
        OLD.ask(cluster, "fsck", "--verify-data")
        assert not [
            line for line in cluster.log_tails(100_000) if "Traceback" in line or "newer program" in line
        ]
    print(
        f"{engine}: {OLD.version} to {NEW.version} and back: {len(load.digests)} files, no error, "
        f"longest wait {load.longest_round_s:.1f} s"
    )


@pytest.mark.skipif(OLD.version != "0.3.0", reason="later releases know overlays: make test-all has 0.3.0")
def test_overlays_wait_for_the_last_older_program(short_folder: Callable[[], Path]) -> None:
    content, random = bytearray(16 << 20), Random(1)

    def makes_overlays() -> bool:
        point = NEW.mount(cluster, "new")
        scatter(point / "table", content, random, 100)
        cluster.unmount(point)
        return "overlay" in NEW.ask(cluster, "locate", "/table")

    with cluster_in(short_folder()) as cluster:
        OLD.run(
            "wormfs", "dev", "up", "--dir", cluster.folder, "--nodes", "2", "--disks", "3", "--policy", "4+2"
        )
        old = OLD.mount(cluster, "old")
        (old / "table").write_bytes(content)
        cluster.unmount(old)
        for node in (1, 2):  # first the master is old, then only the other node
            assert not makes_overlays()
            cluster.stop(node)
            NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", str(node))
            NEW.ask(cluster, "node", "ready", "--wait", "60")
        OLD.mount(cluster, "old")
        assert not makes_overlays()
        assert (old / "table").read_bytes() == content
        cluster.unmount(old)
        assert makes_overlays()
        with pytest.raises(OSError, match="not supported"):
            (OLD.mount(cluster, "old") / "table").read_bytes()
        assert (NEW.mount(cluster, "new") / "table").read_bytes() == content


@pytest.mark.skipif(OLD.version != "0.4.0", reason="later releases know ACLs")
def test_the_last_release_gains_no_access_by_ignoring_acls(short_folder: Callable[[], Path]) -> None:
    with cluster_in(short_folder()) as cluster:
        size = ("--nodes", "2", "--disks", "1", "--policy", "1+1", "--no-admin")
        OLD.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        old, new = OLD.mount(cluster, "old"), NEW.mount(cluster, "new")
        (new / "file").touch()
        os.chown(new / "file", 0, STAFF)
        for node in (1, 2):  # first the master is old, then only the other node
            os.setxattr(new / "file", ACCESS, acl("u::rw,g::r,o::"))  # as `cp -p` sets a mode
            with pytest.raises(OSError, match="not supported"):
                os.setxattr(new / "file", ACCESS, FOR_ANNA)
            assert stat.S_IMODE((old / "file").stat().st_mode) == 0o640
            cluster.stop(node)
            NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", str(node))
            NEW.ask(cluster, "node", "ready", "--wait", "60")
        assert may_read(old / "file", BERT, [STAFF])
        for value in (FOR_ANNA, acl(f"u::rw,u:{BERT}:,g::r,m::r,o::r")):
            os.setxattr(new / "file", ACCESS, value)
            assert may_read(new / "file", ANNA)
            assert not may_read(old / "file", BERT, [STAFF])
            assert not may_read(old / "file", BERT)
        (old / "team").mkdir()
        os.setxattr(new / "team", DEFAULT, TEAM)
        for number in range(20):  # it would get an exclusive lease by now
            (old / f"team/{number}").touch()
            assert stat.S_IMODE((old / f"team/{number}").stat().st_mode) == 0o600
        assert {stat.S_IMODE(each.stat().st_mode) for each in (old / "team").iterdir()} == {0o600}
        assert may_read(new / "team/19", BERT)
        assert "OldClients" in [each["alert"] for each in NEW.status(cluster)["problems"]]


def test_totals_are_right_after_the_last_release_had_the_state(short_folder: Callable[[], Path]) -> None:
    with cluster_in(short_folder()) as cluster:
        size = ("--nodes", "1", "--disks", "6", "--no-admin")
        OLD.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        cluster.stop(1)
        NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", "1")
        key = json.loads(NEW.ask(cluster, "s3-key", "create", "--json"))  # it leaves the way back open
        for number, release in enumerate((OLD, NEW, OLD, NEW)):
            cluster.stop(1)
            release.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", "1")
            if OLD.version in BEFORE_FEATURE_TABLE:  # it would ignore the limit
                with pytest.raises(AssertionError, match="upgrade finalize"):
                    NEW.ask(cluster, "s3-key", "create", "s3/narrow", "--no-manage")
            release.ask(cluster, "mkdir", f"/{number}")
            release.ask(cluster, "put", __file__, f"/{number}/file")
            if release is NEW:
                (totals,) = json.loads(NEW.ask(cluster, "du", "--json"))
                size_bytes = (number + 1) * Path(__file__).stat().st_size
                assert (totals["bytes"], totals["files"]) == (size_bytes, number + 1)
                assert key["access_key"] in NEW.ask(cluster, "s3-key", "list")
                NEW.ask(cluster, "fsck")


@pytest.mark.skipif(OLD.version in BEFORE_FEATURE_TABLE, reason="the next test is for these")
def test_new_features_wait_for_all_nodes_and_for_finalizing(short_folder) -> None:
    known = features_of_release(tuple(map(int, OLD.version.split(".")[:2])))
    with cluster_in(short_folder()) as cluster:
        size = ("--nodes", "2", "--disks", "1", "--policy", "1+1", "--no-admin")
        OLD.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        old = OLD.mount(cluster, "old")
        (old / "note").write_bytes(b"before")
        for node, code in ((1, 1), (2, 0)):
            cluster.stop(node)
            NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", str(node))
            NEW.ask(cluster, "node", "ready", "--wait", "60")
            lines = NEW.ask(cluster, "upgrade", "status").splitlines()
            waiting = " ".join(line for line in lines if "waiting" in line)
            assert [each for each in ALL_FEATURES - known if each not in waiting] == []
            NEW.run("wormfs", "upgrade", "finalize", "--config", cluster.config, codes=(code,))
        with (old / "note").open("ab") as file:
            file.write(b", after")
        cluster.unmount(old)
        cluster.stop(1)
        OLD.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", "1", codes=(3,))
        assert any("upgrade WormFS" in line for line in cluster.log_tails(40))
        NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", "1")
        for name, release in (("old", OLD), ("new", NEW)):
            assert (release.mount(cluster, name) / "note").read_bytes() == b"before, after"


@pytest.mark.skipif(OLD.version not in ("0.4.0", "0.5.0"), reason="they can read packs, and know no zones")
def test_finalizing_keeps_older_mounts_working_and_refuses_older_nodes(short_folder) -> None:
    def replace(node, release, codes=(0,)):
        cluster.stop(node)
        release.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", str(node), codes=codes)

    def zones():
        return [node["zone"] for node in NEW.status(cluster)["nodes"]]

    with cluster_in(short_folder()) as cluster:
        size = ("--nodes", "2", "--disks", "1", "--policy", "1+1", "--no-admin")
        OLD.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        old = OLD.mount(cluster, "old")
        (old / "note").write_bytes(b"before")
        for node in (1, 2):  # first the master is old, then only the other node
            NEW.run("wormfs", "upgrade", "finalize", "--config", cluster.config, codes=(1,))
            asked = ("--config", cluster.config)
            assert "no other server" in NEW.run("wormfs", "node", "ok-to-stop", "node-1", *asked, codes=(1,))
            NEW.run("wormfs", "node", "maintenance", "on", "node-2", "--yes", *asked, codes=(1,))
            NEW.run("wormfs", "config", "set", "repair_after=1h", *asked, codes=(1,))
            NEW.run("wormfs", "policy", "set", "/", "1+1", "--cold", "1+1", *asked, codes=(1,))
            file = node_file(cluster, node)
            file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"zone": f"rack-{node}"}))
            replace(node, NEW)
            NEW.ask(cluster, "node", "ready", "--wait", "60")
        assert "`wormfs upgrade finalize`: packs, feature-table" in NEW.ask(cluster, "status")
        assert zones() == ["", ""]
        NEW.ask(cluster, "upgrade", "finalize")
        wait_until(lambda: zones() == ["rack-1", "rack-2"], "the zones count")
        assert NEW.ask(cluster, "config", "set", "repair_after=1h") == "repair_after is 1h\n"
        with (old / "note").open("ab") as file:
            file.write(b", after")
        cluster.unmount(old)
        file = node_file(cluster, 1)  # the last release would refuse the setting before the state
        file.write_text(file.read_text().replace("zone: rack-1\n", ""))
        replace(1, OLD, codes=(3,))
        assert any("upgrade WormFS" in line for line in cluster.log_tails(40))
        NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", "1")
        assert "waiting" not in NEW.ask(cluster, "upgrade", "status")
        for name, release in (("old", OLD), ("new", NEW)):
            assert (release.mount(cluster, name) / "note").read_bytes() == b"before, after"


@pytest.mark.unsampled
def test_a_mount_of_the_last_release_fills_the_trash(short_folder: Callable[[], Path]) -> None:
    with cluster_in(short_folder()) as cluster:
        size = ("--nodes", "1", "--disks", "3", "--policy", "2+1", "--no-admin", "--no-s3")
        cluster.note_addresses(NEW.run("wormfs", "dev", "up", "--dir", cluster.folder, *size))
        NEW.ask(cluster, "trash", "set", "1h")
        keep_trash_on_full_disks(cluster)
        top = OLD.mount(cluster, "old") / "tree"
        for number in range(50):
            (top / str(number % 5)).mkdir(parents=True, exist_ok=True)
            (top / str(number % 5) / str(number)).write_text(str(number))
        before = describe(top)
        shutil.rmtree(top)
        NEW.ask(cluster, "undelete", "/tree")
        assert describe(top) == before
