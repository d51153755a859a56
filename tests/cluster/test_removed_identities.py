"""A server that was removed or replaced gets in no more, whatever it was called and whoever is master."""

import json
import re
import shutil

import pytest
import yaml

from tests.cluster.joined_servers import LIMIT_S
from tests.cluster.test_membership import _three, _wait_healthy, servers  # noqa: F401
from tests.support.clusters.harness import run, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.unsampled]


def answer_to(identity, server):
    """What a server tells a machine that shows the identity in this folder."""
    file = identity.with_suffix(".yaml")
    file.write_text(yaml.safe_dump({"cluster": [f"{server.host}:7400"], "identity": str(identity)}))
    return run("ls", "/", "--config", file).stderr


def revoked(server):
    machines = json.loads(server.run("security status", "--json"))["machines"]
    return [each["identity"] for each in machines if each["revoked"]]


def test_a_renamed_node_loses_its_identity_after_a_failover(servers):  # noqa: F811
    token, *three = _three(servers)
    four = servers(4)
    four.begin("join", token)
    four.stop()
    four.config.write_text(yaml.safe_dump(yaml.safe_load(four.config.read_text()) | {"name": "renamed"}))
    four.name = "renamed"
    four.start()
    _wait_healthy(four)
    four.kill()
    master = next(each for each in three if each.name == three[0].status()["master"])
    master.stop()
    master.start()
    wait_until(lambda: master.online() == ["s1", "s2", "s3"], "the node counts as dead", LIMIT_S)

    done = master.call("node remove", "renamed", "--yes")
    assert (done.returncode, done.stdout) == (0, "renamed is removed\n")
    assert re.search("renamed keeps the key .* etcd.* erase .* --drop-old", done.stderr)
    assert revoked(master) == ["node/s4"]
    wait_until(lambda: "node/s4 was revoked" in answer_to(four.folder / "home/security", master), "a refusal")


@pytest.mark.parametrize("name", ["s4", "s1"])
def test_a_replaced_server_that_boots_again_ends(servers, tmp_path, name):  # noqa: F811
    token, one, two, _ = _three(servers)
    one.kill()
    shutil.copytree(one.folder / "home/security", tmp_path / "identity")
    four = servers(4)
    four.name = name
    wait_until(lambda: two.online() == ["s2", "s3"], "the node counts as dead", LIMIT_S)
    joining = "join", token, "--replace", "s1", "--cluster", two.host
    assert four.set_up(*joining).returncode == 0
    four.start()
    done = four.set_up(*joining, "--wait", "120")
    assert done.returncode == 0, done.stderr
    assert "the former server s1 keeps the key of the cluster's CA" in done.stderr
    _wait_healthy(four)
    wait_until(lambda: "node/s1 was revoked" in answer_to(tmp_path / "identity", two), "a refusal")
    assert answer_to(four.folder / "home/security", two) == ""
    assert revoked(two) == (["node/s1"] if name == "s4" else [])

    one.start(wait=False)
    assert one.process.wait(LIMIT_S) == 2
    assert "was removed from its cluster" in one.text().splitlines()[-1]
    assert "NoMaster" not in one.text()
    assert _wait_healthy(four)["health"] == "healthy"


def test_a_revoked_server_whose_etcd_member_still_runs_is_not_elected(servers):  # noqa: F811
    _, *three = _three(servers)
    name = three[0].status()["master"]
    shut_out, staying, master = sorted(three, key=lambda each: each.name == name)
    master.run("security remove", f"node/{shut_out.name}")
    for _ in range(2):
        master.stop()
        wait_until(lambda staying=staying: staying.status().get("master") == staying.name, "a failover", 60)
        master.start()
        wait_until(lambda staying=staying: len(staying.members()) == 3, "its member is back", LIMIT_S)
        master, staying = staying, master
