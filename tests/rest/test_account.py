"""What users without a role do for their own account, and what they cannot do for others."""

import pytest

from tests.support.clusters.admin_site import PASSWORD, ok, put, refused

pytestmark = pytest.mark.cluster
NEW = "another long password"


def test_a_password_is_changed_only_with_the_old_one(site):
    ben = site.new_user("ben")
    elsewhere = site.logged_in("ben")
    refused(ben.put("/account/password", json={"old_password": "a wrong guess", "password": NEW}), 403)
    refused(ben.put("/account/password", json={"old_password": PASSWORD, "password": "short"}), 400)
    ok(ben.put("/account/password", json={"old_password": PASSWORD, "password": NEW}))
    assert [ok(each.get("/session"))["name"] for each in (ben, elsewhere)] == ["ben", ""]
    refused(site.unauthenticated.post("/session", json={"name": "ben", "password": PASSWORD}), 401)
    site.logged_in("ben", NEW)


def test_own_keys_give_no_more_than_the_account_has(site):
    cleo, foreign = site.new_user("cleo", uid=1000), site.new_key("admin/foreign")
    made = ok(cleo.post("/account/api-keys", json={"name": "backup", "role": "admin", "valid_s": 60}))
    assert (made["api_key"]["name"], made["api_key"]["role"]) == ("cleo/backup", "none")
    program = site.client(made["text"])
    assert ok(program.get("/session"))["permissions"] == ["read", "write"]
    refused(program.post("/account/api-keys", json={"name": "longer", "role": "none", "valid_s": 9999}), 403)
    refused(program.put("/account/password", json={"old_password": PASSWORD, "password": NEW}), 403)
    refused(cleo.post("/account/api-keys", json={"name": "admin/mine", "role": "none", "valid_s": 60}), 400)
    refused(cleo.delete("/account/api-keys/admin/foreign"), 404)
    ok(site.client(foreign).get("/status"))
    assert [each["name"] for each in ok(cleo.get("/account/api-keys"))["api_keys"]] == ["cleo/backup"]
    ok(cleo.delete("/account/api-keys/cleo/backup"))
    refused(program.get("/files"), 401)
    records = ok(site.admin.get("/audit", params={"identity": "user/cleo"}))["records"]
    assert "Accounts/CreateOwnKey name=cleo/backup" in {each["what"] for each in records}


def test_a_user_ends_the_own_links_only(site):
    ok(put(site.admin, "/shown"))
    dan = site.new_user("dan", uid=1000)
    own, other = (ok(each.post("/links", json={"path": "/shown"}))["url"] for each in (dan, site.admin))
    assert ok(site.unauthenticated.get(own)) == b"x"
    ok(dan.delete("/account/links"))
    refused(site.unauthenticated.get(own), 404)
    assert ok(site.unauthenticated.get(other)) == b"x"
    assert ok(site.unauthenticated.get(ok(dan.post("/links", json={"path": "/shown"}))["url"])) == b"x"


def test_a_link_and_a_users_files_outlast_the_renaming_of_their_share(site):
    ok(site.admin.post("/files/mkdir", json={"path": "/before"}))
    ok(site.admin.post("/shares", json={"name": "before", "path": "/before"}))
    fay = site.new_user("fay")
    ok(site.admin.post("/shares/before/grants", json={"user": {"identity": "user/fay"}}))
    ok(put(fay, "/before/file"))
    url = ok(fay.post("/links", json={"path": "/before/file"}))["url"]
    assert ok(site.admin.post("/shares/before/rename", json={"new_name": "after"}))["former_names"] == [
        "before"
    ]
    assert ok(fay.get("/files/metadata", params={"path": "/after/file"}))["size_bytes"] == "1"
    assert ok(site.unauthenticated.get(url)) == b"x"


def test_the_audit_is_searched_between_two_times(site):
    times = []
    for name in ("early", "middle", "late"):
        ok(site.admin.post("/files/mkdir", json={"path": f"/{name}"}))
        times.append(ok(site.admin.get("/files/metadata", params={"path": f"/{name}"}))["mtime_ns"])
    found = ok(site.admin.get("/audit", params={"since_ns": times[1], "until_ns": times[1]}))["records"]
    assert [each["path"] for each in found if each["kind"] == "change"] == ["/middle"]
    assert not ok(site.admin.get("/audit", params={"until_ns": "2001-01-01"}))["records"]


def test_links_are_listed_and_revoked_one_by_one(site):
    eve, other = site.new_user("eve", uid=0), site.new_user("eve2", uid=0)
    program = site.client(site.new_key("eve/program"))
    ok(put(eve, "/listed"))
    first, second, _ = (ok(each.post("/links", json={"path": "/listed"})) for each in (eve, program, other))
    listed = ok(eve.get("/account/links"))["links"]
    assert [(each["number"], each["maker"], each["path"]) for each in listed] == [
        (second["number"], "eve/program", "/listed"),
        (first["number"], "eve", "/listed"),
    ]
    assert ok(site.unauthenticated.get(listed[1]["url"])) == b"x"
    assert first["number"] not in site.admin.get("/logins").raise_for_status().text

    refused(program.get("/account/links"), 403)
    refused(other.delete(f"/account/links/{first['number']}"), 404)
    ok(eve.delete(f"/account/links/{first['number']}"))
    for url in (first["url"], listed[1]["url"]):
        refused(site.unauthenticated.get(url), 404)
    assert ok(site.unauthenticated.get(second["url"])) == b"x"
    ok(eve.delete("/account/api-keys/program"))
    assert ok(eve.get("/account/links")) == {"links": []}
    ok(eve.post("/links", json={"path": "/listed"}))
    ok(eve.delete("/account/links"))
    assert ok(eve.get("/account/links")) == {"links": []}


def test_an_own_key_needs_a_role(site):
    assert "role" in refused(site.admin.post("/account/api-keys", json={"name": "k", "valid_s": 60}), 400)
