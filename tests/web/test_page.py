"""Each page and each action in Chromium, against a real cluster. No test leaves an error in the console."""

import fcntl
import json
import os
import random
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Route, expect

from tests.conftest import ClusterFactory
from tests.support.clusters.admin_site import (
    PART_BYTES,
    PASSWORD,
    Site,
    begin,
    cut_power,
    get,
    mkdir,
    ok,
    put,
    put_part,
    reconfigure,
    refused,
)
from tests.support.clusters.harness import run_well, wait_until
from tests.support.files.lock_program import LockProgram
from tests.web.tab import PAGES_AND_TABS, Tab, open_tab

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]
DATA = random.Random(3).randbytes(4 * PART_BYTES)


@pytest.fixture(scope="module")
def site(module_cluster: ClusterFactory) -> Iterator[Site]:
    cluster = module_cluster(nodes=3, disks=2, policy="2+1", engine="etcd", admin=True)
    reconfigure(cluster, 1, alerts={"command": f"/usr/bin/tee -a {cluster.folder}/alerts"})
    with Site(cluster) as made:
        ok(put(made.admin, "/file", DATA))
        yield made


@pytest.fixture(scope="module")
def mount(site: Site) -> Path:
    return site.cluster.mount()


@pytest.fixture(scope="module")
def shared_tab(browser: Browser, site: Site) -> Iterator[Tab]:
    with open_tab(browser, site) as opened:
        yield opened


@pytest.fixture
def tab(shared_tab: Tab) -> Iterator[Tab]:
    shared_tab.page.set_viewport_size({"width": 1280, "height": 800})
    shared_tab.go("overview")
    yield shared_tab
    errors, shared_tab.errors = shared_tab.errors, []
    assert errors == []


@pytest.mark.unsampled
def test_every_page_fits_a_phone_and_names_its_controls(tab: Tab) -> None:
    tab.page.set_viewport_size({"width": 360, "height": 700})
    for address in PAGES_AND_TABS:
        tab.go(address)
        expect(tab.main.locator(".card").first).to_be_visible()
        expect(tab.page.get_by_text("Loading…")).to_have_count(0)
        expect(tab.page.get_by_role("alert")).to_have_count(0)
        assert tab.page.evaluate("() => document.documentElement.scrollWidth") <= 360, address
        heard = tab.page.locator("body").aria_snapshot()
        assert not re.findall(r"- (?:button|link|\w+box|progressbar|img)(?! \").*|undefined|NaN", heard), (
            address
        )
    expect(tab.page.get_by_role("link", name="Credits")).to_have_count(0)  # hosting is off
    tab.button("Switch between dark and light").press("Enter")
    tab.page.reload()
    expect(tab.page.locator("body")).to_have_css("background-color", "rgb(14, 18, 26)")


@pytest.mark.unsampled
def test_files_are_dropped_previewed_shared_moved_and_deleted(tab: Tab, mount: Path, tmp_path: Path) -> None:
    odd = "<img src=x onerror=alert(1)> #?%.txt"
    (tmp_path / "trip ü#").mkdir()
    (tmp_path / "trip ü#" / odd).write_text("dear diary")
    picture = tab.page.screenshot(path=tmp_path / "a.png")
    tab.go("files")
    tab.do("New folder", {"Name": "album"})
    tab.page.get_by_role("link", name="album").click()
    tab.shows("This folder is empty")
    devtools = tab.page.context.new_cdp_session(tab.page)
    dragged = {"items": [], "files": [str(each) for each in tmp_path.iterdir()], "dragOperationsMask": 1}
    for step in ("dragEnter", "dragOver", "drop"):
        devtools.send("Input.dispatchDragEvent", {"type": step, "x": 600, "y": 400, "data": dragged})
    tab.shows("2 of 2 files uploaded")
    tab.button("Clear").click()
    assert (mount / "album/a.png").read_bytes() == picture

    tab.button("a.png").click()
    expect(tab.dialog.get_by_role("img")).to_have_js_property("naturalWidth", 1280)
    with tab.page.expect_download() as download:
        tab.dialog.get_by_role("link", name="Download").click()
    assert (download.value.suggested_filename, download.value.path().read_bytes()) == ("a.png", picture)
    tab.do("Share by link")
    assert ok(tab.site.unauthenticated.get(tab.copied())) == picture
    tab.close_dialog()
    expect(tab.button("a.png")).to_be_focused()

    tab.page.get_by_label("Select a.png").check()
    tab.do("Move 1", {"To the folder": "/album/trip ü#"})
    tab.page.get_by_role("link", name="trip ü#").click()
    with (mount / "album/trip ü#" / odd).open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        tab.button(odd).click()
        tab.shows(re.compile(f"dear diary.*process {os.getpid()} .exclusive"))
    tab.close_dialog()
    with tab.failing("409"):
        form = tab.submit("Move or rename a.png", {"New path": "/file"})
        expect(form).to_contain_text(re.compile("file exists.*What to do: Choose another name"))
    tab.close_dialog()
    tab.do("Move or rename a.png", {"New path": "/album/b.png"})
    tab.page.get_by_role("link", name="album").click()
    tab.do("Delete trip ü#")
    (mount / "album/from-mount").touch()
    tab.shows("from-mount")
    assert sorted(os.listdir(mount / "album")) == ["b.png", "from-mount"]


def test_an_upload_goes_on_after_a_new_visit_a_lost_link_and_a_new_login(tab: Tab, tmp_path: Path) -> None:
    admin, sent = tab.site.admin, []
    mkdir(admin, "/resumed")
    upload = begin(admin, "/resumed/f", DATA)
    ok(put_part(admin, upload, DATA, 0))
    ok(put_part(admin, upload, DATA[::-1], 1))  # the file has changed since

    def disturb(route: Route) -> None:
        sent.append(route.request.url.partition("?")[0][-1])
        if sent == ["1"]:
            return route.abort()
        if sent == ["1", "1", "2"]:
            ok(
                admin.delete(
                    "/logins/admin", params={"number": ok(admin.get("/logins"))["logins"][0]["number"]}
                )
            )
        return route.continue_()

    tab.page.route("**/parts/*", disturb)
    tab.go("files/resumed")
    tab.shows("is not finished")
    (tmp_path / "f").write_bytes(DATA)
    with tab.failing("401|ERR_FAILED"):
        tab.page.set_input_files("[type=file]", tmp_path / "f")
        tab.shows("Your login has ended")
        tab.log_in()
        tab.shows("1 of 1 file uploaded")
    assert (sent, ok(get(admin, "/resumed/f"))) == (["1", "1", "2", "2", "3"], DATA)

    tab.page.unroute_all()
    (tmp_path / "f").write_bytes(b"newer")
    with tab.failing("409"):
        tab.page.set_input_files("[type=file]", tmp_path / "f")
        tab.button("Replace").click()
    tab.shows("2 of 2 files uploaded")
    tab.button("Clear").click()
    assert "is not finished" not in tab.page.content()
    assert ok(get(admin, "/resumed/f")) == b"newer"
    begin(admin, "/resumed/g", DATA)
    tab.shows("The upload of /resumed/g")
    tab.button("Discard").click()
    tab.shows("The upload is discarded")
    assert ok(admin.get("/uploads", params={"path": "/resumed"})) == []


@pytest.mark.unsampled
def test_a_folder_gets_a_class_and_a_cold_policy(tab: Tab) -> None:
    admin = tab.site.admin
    name = ok(admin.get("/status"))["map"]["disks"][0]["disk_class"]

    def policy() -> tuple[object, ...]:
        found = ok(admin.get("/policies", params={"path": "/tiers"}))["policies"][0]["policy"]
        return found["disk_class"], found["cold"]

    cold = {"k": 4, "m": 2, "disk_class": name, "after_s": 36 * 3600}
    mkdir(admin, "/tiers")
    tab.go("files/tiers")
    for values, problem in (
        ({"Disk class": "tape"}, "no disk has the class tape"),
        ({"Cold after": "30d"}, "no policy"),
        ({"Policy for cold files": "4+2", "Cold after": "soon"}, "a duration such as 30d"),
        ({"Policy for cold files": "4+2", "Cold after": "200y"}, "after_s"),
    ):
        with tab.failing("4[02][02]"):
            expect(tab.submit("Policy 2+1", values)).to_contain_text(problem, ignore_case=True)
        tab.close_dialog()
    assert policy() == ("", None)
    tab.do("Policy 2+1", {"Disk class": name, "Policy for cold files": f"4+2@{name}", "Cold after": "36h"})
    assert policy() == (name, cold)
    tab.do(f"Policy 2+1@{name}", {"Data chunks": "1"})
    assert policy() == (name, cold)
    tab.do(f"Policy 1+1@{name}", {"Disk class": "", "Policy for cold files": "", "Cold after": ""})
    assert policy() == ("", None)


@pytest.mark.unsampled
def test_a_folder_gets_a_policy_a_share_and_a_user(tab: Tab, browser: Browser) -> None:
    site = tab.site
    mkdir(site.admin, "/team")
    ok(put(site.admin, "/team/plan", DATA))
    tab.go("files/team")
    tab.do("Policy 2+1", {"Data chunks": "1", "Parity chunks": "2", "Convert the files that are there": True})
    where = "/files/chunks?path=/team/plan"
    wait_until(lambda: ok(site.admin.get(where))["stripes"][0]["stripe"]["m"] == 2, "the file is converted")
    tab.do("Policy 1+2", {"Use the policy of the folder above instead": True})
    tab.shows("Policy 2+1")
    tab.do("Make it a share")
    tab.go("access/users")
    tab.do("Add a user", {"Name": "ben", "Password": "the first one"})
    tab.do("Password of ben", {"Password": PASSWORD})
    tab.do("Rights of ben", {"Role": "none"})
    tab.go("access/shares")
    tab.do("Rename team", {"New name": "crew"})
    tab.do("Rename crew", {"New name": "team"})
    tab.do("Grant team", {"Machine or user": "user/ben", "Read only": True})
    with open_tab(browser, site) as ben:
        ben.button("Log out").click()
        with ben.failing("401"):
            ben.log_in("ben", "the first one")
            ben.shows("the password is wrong")
        ben.log_in("ben", PASSWORD)
        expect(ben.page.get_by_label("Pages").get_by_role("link")).to_have_text(["Files", "S3"])
        ben.page.get_by_role("link", name="team").click()
        expect(ben.button("plan")).to_be_visible()
        expect(ben.button("Upload")).to_be_hidden()
        with ben.failing("403"):
            tab.do("Revoke team from user/ben")
            ben.shows("no role and no files")
        tab.do("Remove team")
        tab.go("access/users")
        tab.do("End the login of ben")
        ben.shows("Your login has ended")
    tab.do("Remove ben")
    tab.go("access/audit")
    tab.page.get_by_label("Who").fill("user/ben")
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_role("table")).not_to_contain_text("user/admin")
    tab.shows("logged in with a password")
    tab.do("Verify the trails")


@pytest.mark.unsampled
def test_keys_and_tokens_work_until_they_are_revoked(tab: Tab, tmp_path: Path) -> None:
    tab.go("access/users")
    tab.do("Create an API key", {"Name": "admin/look"})
    program = tab.site.client(tab.copied())
    ok(program.get("/status"))
    tab.do("Revoke admin/look")
    refused(program.get("/status"), 401)
    tab.go("nodes")
    tab.do("Add a server")
    number = tab.copied().split(".")[-2]
    tab.go("access/machines")
    tab.do(f"Revoke token {number}")
    expect(tab.card("Join tokens")).to_contain_text("revoked")
    tab.do("Add a client")
    (tmp_path / "client.yaml").write_text(f"identity: {tmp_path}/identity\n")
    point = tab.site.cluster.mount("joined", "--config", f"{tmp_path}/client.yaml", *tab.copied().split()[3:])
    assert (point / "file").read_bytes() == DATA
    tab.site.cluster.unmount(point)
    tab.page.reload()
    identity = ok(tab.site.admin.get("/tokens"))["tokens"][0]["used_by"]
    tab.do(f"Rights of {identity}", {"Role": "operator"})
    tab.do(f"Revoke {identity}")
    expect(tab.card("Machines")).to_contain_text(re.compile(r"revoked\s*operator"))


@pytest.mark.unsampled
def test_upkeep_is_started_and_shown(tab: Tab, mount: Path) -> None:
    tab.go("integrity")
    tab.do("Scrub", {"Read every byte": True})
    tab.shows(re.compile(r"Deep scrub\s*done"))
    tab.do("Rebalance")
    tab.shows(re.compile(r"Rebalance\s*done"))
    for kind in ("pack", "dedup"):
        ok(tab.site.admin.post(f"/jobs/{kind}"))
        tab.shows(re.compile(rf"{kind.title()}\s*done"))
    tab.do("Compare the copies")
    tab.do("Check the file system")
    tab.shows(re.compile(r"Clean: [1-9]\d* chunks"))
    tab.close_dialog()
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="Download a backup").click()
    assert json.loads(run_well("metadata", "check", "--json", download.value.path()))["stripes"] >= 1
    tab.go("snapshots")
    tab.do("Take a snapshot", {"Name": "monday"})
    tab.do("Delete monday")
    expect(tab.card("Snapshots of the whole cluster")).not_to_contain_text("monday")
    tab.do("Change the schedule", {"Periods and counts": "weekly=2"})
    tab.shows("taken regularly: weekly=2")
    tab.do("Change the schedule", {"Periods and counts": ""})
    tab.go("alerts")
    tab.do("Send a test")
    assert "test" in (tab.site.cluster.folder / "alerts").read_text().lower()
    tab.go("performance/mounts")
    expect(tab.page.get_by_role("row").filter(has_text=str(mount))).to_contain_text("B/s")
    (mount / "load").write_bytes(bytes(4 << 20))
    expect(tab.card("Written")).to_contain_text("iB/s")
    expect(tab.page.get_by_role("columnheader", name="Moved per byte")).to_be_visible()


def test_locks_are_shown_to_whom_they_may_be_and_their_holder_is_evicted(tab: Tab, mount: Path) -> None:
    (mount / "private").mkdir(0o700)
    site = tab.site
    with LockProgram(mount) as holder:
        for order in ("open x private/db", "lock x w 5 0", "open y public", "flock y r"):
            assert holder.do(order) == "done"
        for name, uid, paths in (
            ("no-files", None, ["(hidden)"] * 2),
            ("some-files", 7, ["(hidden)", "/public"]),
        ):
            operator = site.new_user(name, "operator", uid)
            locks = ok(operator.get("/locks"))["locks"]
            assert sorted(each["path"] for each in locks) == paths
            assert {each["inode"] for each in locks if each["path"] == "(hidden)"} == {"0"}
            refused(operator.get("/locks?path=/private/db"), 403)
            refused(operator.delete(f"/clients/{locks[0]['client_id']}"), 403)
        tab.go("clients")
        row = tab.page.get_by_role("row").filter(has_text="/private/db")
        expect(row).to_contain_text(re.compile(f"held.*write, bytes 5 to the end.*{mount}.*{holder.pid}"))
        tab.do(f"Evict client {locks[0]['client_id']}")
        tab.shows("No file is locked")
        assert holder.do("write x late") == "EIO"
    tab.go("performance/shares")
    expect(tab.page.get_by_role("row").filter(has_text="(no share)")).to_contain_text("B/s")


def test_disks_are_located_drained_and_replaced(tab: Tab) -> None:
    def disks() -> list[int]:
        return list(ok(tab.site.admin.get("/files/chunks?path=/file"))["stripes"][0]["stripe"]["disks"])

    node_of = {each["number"]: each["node"] for each in ok(tab.site.admin.get("/disks"))}
    old = disks()[0]
    new = next(disk for disk, node in node_of.items() if node == node_of[old] and disk != old)
    tab.go("nodes")
    tab.do("Locate a file", {"Path": "/file"})
    expect(tab.dialog).to_contain_text(f"disk {old}")
    tab.close_dialog()
    for disk, action, values in ((old, "Replace", {"New disk": str(new)}), (new, "Drain", {})):
        tile = tab.page.get_by_role("button", name=f"Disk {disk}")
        tile.click()
        tab.do(action, dict(values))
        expect(tile).to_contain_text("drained")
        assert disk not in disks()
        assert ok(tab.site.admin.get("/jobs"))["jobs"][-1]["job"]["target"] == (new if values else 0)
        tile.click()
        tab.button("Use again").click()
        expect(tile).to_contain_text("free")


@pytest.mark.unsampled
def test_a_server_goes_into_maintenance_if_it_is_ok_to_stop(tab: Tab) -> None:
    first, second = (f"node-{node}" for node in {1, 2, 3} - {tab.site.cluster.master()})
    assert ok(tab.site.admin.get("/ok-to-stop", params={"nodes": first}))["ok"]
    tab.go("nodes")
    tab.do(f"Maintenance of {first}", {"Expires after": "900"})
    expect(tab.page.get_by_role("region", name=first)).to_contain_text("In maintenance until")
    expect(tab.submit(f"Maintenance of {second}")).to_contain_text(f"{first} is in maintenance")
    tab.close_dialog()
    tab.button(f"End maintenance of {first}").click()
    expect(tab.main).not_to_contain_text("In maintenance until")


def test_the_page_follows_while_servers_die(tab: Tab, mount: Path) -> None:
    cluster = tab.site.cluster
    cluster.unmount(mount)
    tab.shows("Your data is safe")
    with tab.failing("ERR_CONNECTION"):
        os.kill(tab.site.pid, signal.SIGKILL)
        tab.shows("The state of the cluster is not known")
        tab.shows("Your data is safe")
    cut_power(cluster, 3)
    expect(tab.card("What is wrong")).to_contain_text(re.compile("node-3 is offline.*What to do: Start"))
    tab.go("nodes")
    expect(tab.card("node-2")).to_contain_text("etcd has no member to spare")
    actions = tab.card("node-3").locator("footer").get_by_role("button")
    expect(actions).to_have_text(["Maintenance", "Replace", "Remove"])
    expect(tab.card("node-2").locator("footer").get_by_role("button")).to_have_text(["Maintenance", "Drain"])
    tab.button("Rebuild now").click()
    wait_until(
        lambda: len(ok(tab.site.admin.get("/status"))["repair"]["empty_disks"]) == 2, "all is rebuilt", 60
    )
    lost = tab.card("node-3").get_by_role("button", name="Disk")
    lost.first.click()
    expect(tab.dialog.locator("footer").get_by_role("button")).to_have_text(["Remove", "Replace"])
    tab.do("Remove")
    expect(lost).to_have_count(1)
    expect(actions).to_have_text(["Replace", "Remove"])
    tab.do("Replace node-3")
    assert re.fullmatch(r"wormfs join worm1\.\S+ --replace node-3 --disks \S+", tab.copied())
    dead = next(each["address"] for each in ok(tab.site.admin.get("/members"))["members"] if each["problem"])
    tab.do(f"Remove {dead}")
    tab.do("Add a member", {"Address": dead})
    tab.shows("2 of 2 must be healthy")
    cut_power(cluster, 2)
    tab.go("overview")
    tab.shows("The cluster has no master")
    with tab.failing("50[34]"):
        for address in PAGES_AND_TABS:
            tab.go(address)
        tab.shows("What to do")
        tab.page.close()
