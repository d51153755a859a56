"""The page Mirrors and the snapshots of a share, in Chromium against two real sites."""

import os

import pytest
from playwright.sync_api import expect

from benches.mirror.wan import free_port, wan_to
from tests.support.clusters.admin_site import Site, ok, put
from tests.web.tab import open_tab
from tests.web.test_user_pages import picture

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def test_the_page_shows_the_lag_and_a_lost_link(browser, cluster):
    a, b = (cluster(nodes=1, disks=3, policy="2+1", admin=admin) for admin in (True, False))
    port = free_port()
    with wan_to(port) as wan, Site(a) as site, open_tab(browser, site) as tab:
        tab.go("mirrors")
        tab.shows("There are no mirrors")
        for name in ("office", "photos"):
            a.wormfs("mkdir", f"/{name}")
            a.wormfs("share create", f"/{name}")
        ok(put(site.admin, "/photos/beach.raw", os.urandom(810 << 10)))
        token = b.wormfs("mirror token", "--listen", str(port), "--address", wan.address).strip()
        a.wormfs("mirror add", "--all", "--to", token, "--every", "1s")
        expect(tab.card("All mirrors").get_by_role("row")).to_contain_text(
            ["Share", "following", "following"]
        )
        a.wormfs("snapshot create", "monday", "--share", "photos")
        wan.cut()
        ok(put(site.admin, "/photos/note", b"new"))
        expect(tab.card("All mirrors").get_by_role("row").last).to_contain_text("failing")
        expect(tab.card("Lag").locator("canvas")).to_be_visible()
        picture(tab, "mirrors")
        tab.go("snapshots")
        tab.shows("photos")
        picture(tab, "snapshots-of-shares")
