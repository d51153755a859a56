"""The page with 30 nodes and with 10,000 entries in a folder; how soon it can be used."""

import statistics
import time

import pytest
from playwright.sync_api import Browser, expect

from tests.admin_site import Site
from tests.conftest import ClusterFactory
from tests.web.tab import Tab, open_tab

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.unsampled, pytest.mark.timeout(600)]


def cold_load_s(tab: Tab, address: str, selector: str) -> float:
    """The median time from an empty cache to an element."""
    times_s = []
    for _ in range(5):
        tab.page.goto("about:blank")
        tab.page.context.new_cdp_session(tab.page).send("Network.clearBrowserCache")
        began_s = time.monotonic()
        tab.page.goto(f"{tab.site.url}/#/{address}")
        while not tab.page.locator(selector).count():  # `expect` looks too rarely for a measurement
            tab.page.wait_for_timeout(10)
        times_s.append(time.monotonic() - began_s)
    print(f"{address}: usable after {statistics.median(times_s):.2f} s")
    return statistics.median(times_s)


def test_30_nodes_and_10000_entries_are_usable_within_a_second(
    browser: Browser, cluster: ClusterFactory
) -> None:
    made = cluster(nodes=30, disks=4, admin=True)
    mount = made.mount()
    for number in range(10_000):
        (mount / f"frame-{number}").touch()
    with Site(made) as site, open_tab(browser, site) as tab:
        times_s = [cold_load_s(tab, "overview", ".verdict"), cold_load_s(tab, "nodes", ".disk")]
        expect(tab.page.get_by_role("button", name="Disk")).to_have_count(120)
        tab.do("Drain node-30")
        expect(tab.card("node-30")).to_contain_text("drained")
        times_s.append(cold_load_s(tab, "files", "tbody tr"))
        tab.shows("1 to 100 of 10,000 entries")
        tab.button("Name").click()
        tab.button("Next").click()
        expect(tab.page.get_by_role("row").nth(1)).to_contain_text("frame-9899")
        tab.page.get_by_label("Filter by name").fill("-777")
        tab.page.get_by_label("Select all on this page").check()
        tab.do("Delete 11")
        assert len(list(mount.iterdir())) == 9989
        tab.go("performance")
        expect(tab.page.get_by_role("row").filter(has_text="B/s")).to_have_count(30)
        assert max(times_s) < 1
        assert site.peak_mib() < 150
