"""What two mounts, the command, REST and the page show of snapshots that come, go, or are incomplete."""

import json
import os
import signal
from itertools import pairwise

import pytest
from playwright.sync_api import expect

from tests.support.clusters.admin_site import Site
from tests.support.clusters.harness import freeze, mount_pid, run
from tests.web.tab import open_tab

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def one(module_cluster):
    made = module_cluster(nodes=1, disks=3, policy="2+1", admin=True)
    made.mount("first"), made.mount("second")
    return made


def test_a_snapshot_that_a_stopped_mount_could_not_flush_for_is_marked_everywhere(one, browser):
    point = one.mounts[0]
    pid = mount_pid(point)
    with (point / "dirty").open("wb", 0) as file:
        file.write(b"dirty")
        freeze(pid)
        try:
            done = run("snapshot", "create", "stopped", "--json", "--config", one.config)
        finally:
            os.kill(pid, signal.SIGCONT)
        os.fsync(file.fileno())
    assert (done.returncode, json.loads(done.stdout)["incomplete"]) == (0, True)
    assert "warning: stopped is incomplete" in done.stderr
    one.wormfs("snapshot create", "flushed")
    assert (point / ".snapshots/flushed/dirty").read_bytes() == b"dirty"
    one.stop(1), one.start(1)
    rows = {each.split()[0]: each for each in one.wormfs("snapshot list").splitlines()}
    assert ["incomplete" in rows[name] for name in ("stopped", "flushed")] == [True, False]
    with Site(one) as site, open_tab(browser, site) as tab:
        listed = {
            each["name"]: each["incomplete"] for each in site.admin.get("/snapshots").json()["snapshots"]
        }
        assert (listed["stopped"], listed["flushed"]) == (True, False)
        tab.go("snapshots")
        expect(tab.page.get_by_role("row").filter(has_text="incomplete")).to_contain_text("stopped")
        tab.shows("may lack data that was not synced")


def test_the_times_of_the_snapshots_directory_rise_on_all_mounts_and_survive_a_restart(one):
    def shown():
        found = [(point / "share/below/.snapshots").stat() for point in one.mounts]
        (time_ns,) = {time_ns for each in found for time_ns in (each.st_mtime_ns, each.st_ctime_ns)}
        return time_ns

    (one.mounts[0] / "share/below").mkdir(parents=True)
    one.wormfs("share create", "/share")
    one.wormfs("snapshot create", "first")
    times = [shown()]
    for share in ((), ("--share", "share")):
        for command in ("snapshot create", "snapshot remove"):
            one.wormfs(command, "new", *share)
            times.append(shown())
    assert all(old < new for old, new in pairwise(times))
    one.stop(1, kill=True), one.start(1)
    one.remount(one.mounts[0])
    assert shown() == times[-1]
