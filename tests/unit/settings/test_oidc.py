"""The settings `oidc:`."""

import json
import re
import shlex
from pathlib import Path

import pytest

from wormfs.core.auth.oidc import GroupRule
from wormfs.core.auth.rights import Role
from wormfs.core.errors import ConfigError
from wormfs.metrics.report import plain_settings
from wormfs.settings.node import load_node_config

MANUAL = Path(__file__).parents[3] / "docs/operate/oidc.md"


def example_with(folder, **changes):
    words = shlex.split(re.findall("wormfs config set (.*?)```", MANUAL.read_text(), re.DOTALL)[0])
    given = dict(word.removeprefix("oidc.").split("=", 1) for word in words if "=" in word)
    (file := folder / "node.yaml").write_text("disks: [/a]\n")
    given |= {"client_secret": "", **changes}
    variables = {f"WORMFS_NODE_OIDC_{name.upper()}": value for name, value in given.items()}
    return load_node_config(file, environment=variables).oidc


def test_the_example_of_the_manual_loads_and_fits_into_a_bug_report(tmp_path):
    config = example_with(tmp_path, scopes="openid email", prompt="")
    assert config.groups[0] == GroupRule("storage-admins", Role.ADMIN, all_files_as=(0, 0))
    assert (config.scopes, config.prompt) == (("openid", "email"), "")
    assert "storage-admins" in json.dumps(plain_settings(config))


def test_only_a_check_needs_the_files(tmp_path):
    config = example_with(tmp_path, client_secret_file=str(tmp_path / "gone"))
    with pytest.raises(ConfigError, match=r"client_secret_file .* cannot be read"):
        config.check_files()


@pytest.mark.parametrize(
    ("name", "value", "why"),
    [
        ("issuer", "http://login.example.org", "issuer is a URL such as https"),
        ("issuer", "https://example.org/.well-known/openid-configuration", "without /.well-known"),
        ("client_id", "", "client_id is missing"),
        ("scopes", "profile", "must include openid"),
        ("suspend_after", "6m", "twice"),
        ("groups", "[a]", "expected a mapping of up to 1000 groups"),
        ("groups", "{7: {}}", "put the group 7 in quotes"),
        ("groups", "{a: admin}", "a: expected a mapping"),
        ("groups", "{a: {role: admn}}", "a.role: .*did you mean admin"),
        ("groups", "{a: {share: x}}", "unknown key share"),
        ("groups", "{a: {owner: 1000:50}}", "in quotes"),
        ("groups", "{a: {shares: x, all_files_as: '1:1'}}", "gives all files"),
        ("groups", "{a: {shares: x, read_only_shares: x}}", "x is in both"),
        ("groups", "{a: {managed_shares: x, read_only_shares: x}}", "x is in both managed_shares"),
        ("groups", "{a: {create_buckets: some}}", "a.create_buckets: expected true or false"),
    ],
)
def test_a_mistake_gets_one_line(tmp_path, name, value, why):
    with pytest.raises(ConfigError, match=why) as caught:
        example_with(tmp_path, **{name: value})
    assert "\n" not in caught.value.message
