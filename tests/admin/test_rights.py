"""Nobody gets more over HTTP than an administrator gave: limited keys, grants, paths and sharing links."""

import re

import pytest

from tests.admin.test_door import BODIES, OPEN, VALUES
from tests.admin_site import mkdir, names, ok, put

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def shares(site):
    for name in ("mine", "theirs"):
        mkdir(site.admin, f"/{name}-dir")
        ok(put(site.admin, f"/{name}-dir/file"))
        ok(site.admin.post("/shares", json={"name": name, "path": f"/{name}-dir"}))


def routes_not_refused(site, client):
    """`VERB /path` of each route of the API that does not answer 403."""
    found = set()
    for template, verbs in ok(site.stranger.get("/openapi.json"))["paths"].items():
        path = re.sub(r"{(\w+)}", lambda name: VALUES.get(name[1], "x"), template).removeprefix("/api/v1")
        for verb, route in verbs.items() if path not in OPEN else ():
            content = route.get("requestBody", {}).get("content", {}).get("application/json")
            body = content and BODIES.get(path, content["schema"].get("examples", [{}])[0])
            answer = client.request(verb, path, json=body, params={"path": "/x", "sha256": "0" * 64})
            if answer.status_code != 403:
                found.add(f"{verb.upper()} {path}")
    return found


@pytest.mark.usefixtures("shares")
def test_a_key_for_a_share_has_nothing_but_the_share(site):
    program = site.client(site.new_key("admin/share", share="mine"))
    assert ok(program.get("/session"))["permissions"] == ["read", "write"]
    assert routes_not_refused(site, program) == set()
    ok(put(program, "/mine/new"))


def test_a_read_only_key_changes_nothing_and_gets_no_backup(site):
    program = site.client(site.new_key("admin/reader", read_only=True))
    assert ok(program.get("/session"))["permissions"] == ["read", "view"]
    allowed = routes_not_refused(site, program)
    assert {each for each in allowed if not each.startswith("GET ")} == {
        "POST /links",
        "POST /metadata/verify",
    }
    assert not allowed & {"GET /metadata/backup", "GET /audit"}
    keys = {each["name"]: each["role"] for each in ok(site.admin.get("/api-keys"))["api_keys"]}
    assert keys["admin/reader"] == "viewer"


@pytest.mark.usefixtures("shares")
def test_no_directory_takes_the_place_of_the_snapshots(site):
    program = site.client(site.new_key("admin/forger", share="mine"))
    assert program.post("/files/mkdir", json={"path": "/mine/.snapshots"}).status_code in (400, 409)
    assert ".snapshots" not in names(site.admin, "/mine-dir")
