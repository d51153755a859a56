"""Which settings the cluster may hold, and how a node combines them with its own."""

from pathlib import Path

import pytest

from wormfs.core.errors import ConfigError
from wormfs.metrics.report import plain_settings
from wormfs.settings.cluster import (
    NAMES,
    SECRETS,
    any_secret,
    check_change,
    checked_name,
    checked_value,
    combine,
    shown,
)
from wormfs.settings.loader import field_of, setting_names
from wormfs.settings.node import NodeConfig, load_node_config

MAIL = {"alerts.email.server": "a.example:587", "alerts.email.user": "u", "alerts.email.password": "SECRET"}
OIDC = {
    "oidc.issuer": "https://a.example",
    "oidc.client_id": "c",
    "oidc.groups": "staff: {role: viewer}",
    "oidc.client_secret": "SECRET",
}


def own(tmp_path: Path, text: str = "", **environment: str) -> NodeConfig:
    (tmp_path / "node.yaml").write_text(f"disks: /srv/a\n{text}\n")
    return load_node_config(tmp_path / "node.yaml", environment=environment)


def test_a_value_of_the_node_wins_even_if_it_is_the_default(tmp_path: Path) -> None:
    config = own(tmp_path, "repair_after: 5m\nfold_after: 1h\ndedup_after:", WORMFS_NODE_ALERTS_AFTER="1s")
    names = ("repair_after", "compact_after", "dedup_after", "alerts.after", "alerts.repeat")
    found = combine(config, dict.fromkeys(names, "2h") | {"of_a_newer_program": "x"})
    assert [field_of(found.config, name)[1] for name in names] == [300, 3600, 7200, 1, 7200]
    assert found.own == {
        "repair_after": f"{tmp_path}/node.yaml:2",
        "compact_after": f"{tmp_path}/node.yaml:3",
        "alerts.after": "environment WORMFS_NODE_ALERTS_AFTER",
    }
    assert found.problems == ()


def test_no_setting_of_the_cluster_names_a_program_or_a_file() -> None:
    refused = [name for name in setting_names(NodeConfig) if name.endswith(("file", "command", "smartctl"))]
    assert {"alerts.command", "alerts.email.password_file", "oidc.ca_file"} < set(refused)
    for name in refused:
        with pytest.raises(ConfigError, match=r"node\.yaml"):
            checked_name(name)
    assert combine(NodeConfig(disks=(Path("/a"),)), {"alerts.command": "true"}).config.alerts.command == ""


@pytest.mark.parametrize(
    ("name", "why"), [("lease", "a new master must wait"), ("alerts.command", "gives no access")]
)
def test_a_setting_that_stays_in_the_file_says_why(name: str, why: str) -> None:
    with pytest.raises(ConfigError, match=f"^{name} .*{why}.*node.yaml$"):
        checked_name(name)


def test_a_node_keeps_its_own_webhooks_and_its_catalog_off(tmp_path: Path) -> None:
    config = own(tmp_path, "s3: {webhooks: {own: 'http://a'}}\ncatalog_every: 0s")
    assert combine(config, {"s3.webhooks": "{b: 'http://b'}", "catalog_every": "1m"}).config == config


def test_a_secret_that_cannot_be_decrypted_blocks_no_other_change() -> None:
    check_change(MAIL | OIDC | {name: any_secret(name) for name in SECRETS}, {"repair_after": "1h"}, ())


def test_every_default_can_be_set_as_it_is_shown(tmp_path: Path) -> None:
    defaults = {name: shown(name) for name in NAMES if name != "oidc.groups"}
    check_change({}, defaults, ())
    assert combine(own(tmp_path), defaults).config == own(tmp_path)
    assert (defaults["repair_rate"], defaults["pack_after"]) == ("256MiB/s", "30d")


@pytest.mark.parametrize(
    ("before", "changed", "removed", "complaint"),
    [
        ({}, {"repair_after": "0"}, (), "repair_after: expected a duration"),
        ({}, {"oidc.label": "a\0b"}, (), "control characters"),
        ({}, {"oidc.label": "\udcff"}, (), "not UTF-8"),
        ({}, {"oidc.label": "x" * 65537}, (), "64 KiB"),
        ({}, {"oidc.groups": "[" * 2000}, (), "expected a mapping"),
        ({}, {"alerts.mute": "SpaceLoww"}, (), "did you mean SpaceLow"),
        ({}, {"alerts.webhook": "ftp://a/SECRET"}, (), "webhook 1 is no URL"),
        ({}, {"alerts.webhook": "[[SECRET]]"}, (), "expected a list"),
        ({}, {"alerts.email.to": ",".join(f"{n}@b" for n in range(31))}, (), "30 receivers at most"),
        ({}, {"alerts.webhook": ", ".join(f"http://a/SECRET{n}" for n in range(31))}, (), "30 receivers"),
        ({}, {"alerts.webhook": "[SECRET"}, (), "expected a list"),
        ({}, {"s3.webhooks": "https://a/SECRET"}, (), "expected a mapping"),
        ({}, {"s3.webhooks": "{a: [SECRET"}, (), "expected a mapping"),
        ({}, {"s3.webhooks": "{a: !!int SECRET}"}, (), "a needs a url"),
        ({}, {"s3.webhooks": "{a: {url: 'http://a/SECRET', token_file: /etc/key}}"}, (), "gives no access"),
        ({}, {"s3.webhooks": "{a: {url: 'http://a/SECRET', ca_file: /etc/key}}"}, (), "gives no access"),
        ({}, {"catalog_every": "0"}, (), "nothing can be rescued"),
        ({}, {"oidc.issuer": "https://a.example"}, (), "client_id is missing"),
        ({}, {"oidc.client_secret": "SECRET"}, (), "needs oidc.issuer"),
        (OIDC, {}, ("oidc.groups",), "groups is missing"),
        (OIDC, {"oidc.issuer": "https://b.example"}, (), "give that again"),
        (MAIL, {"alerts.email.server": "b.example"}, (), "give that again"),
        (MAIL, {}, ("alerts.email.server",), "needs alerts.email.server"),
        (MAIL, {"alerts.email.security": "plain"}, (), "would show the password"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_wrong_change_gets_one_line_without_secrets(before, changed, removed, complaint) -> None:
    with pytest.raises(ConfigError, match=complaint) as raised:
        check_change(before, changed, removed)
    assert "SECRET" not in raised.value.message
    assert "\n" not in raised.value.message


def test_lists_have_two_forms() -> None:
    for text in ("https://a/1,https://b/2", "[https://a/1, 'https://b/2']"):
        assert checked_value("alerts.webhook", text) == ("https://a/1", "https://b/2")


def test_a_secret_goes_only_to_a_destination_of_the_same_source(tmp_path: Path) -> None:
    found = combine(own(tmp_path, "alerts: {email: {user: me, password_file: /p}}"), MAIL)
    assert (found.config.alerts.email.server, found.config.alerts.email.password) == ("localhost:25", "")
    assert found.own["alerts.email.server"].endswith("node.yaml:2")
    assert combine(own(tmp_path, "oidc: {client_secret_file: /p}"), OIDC).config.oidc.issuer == ""

    found = combine(own(tmp_path, "alerts: {email: {server: b.example}}"), MAIL | {"alerts.email.to": "a@b"})
    email = found.config.alerts.email
    assert (email.to, email.user, email.password, found.problems) == (("a@b",), "", "", ())
    same = combine(own(tmp_path, "alerts: {email: {server: 'a.example:587'}}"), MAIL)
    assert same.config.alerts.email.read_password() == "SECRET"


def test_a_section_that_conflicts_stays_the_nodes_own(tmp_path: Path) -> None:
    config = own(tmp_path, "oidc: {recheck: 10h}")
    found = combine(config, OIDC | {"oidc.suspend_after": "1h", "repair_rate": "1MiB/s"})
    assert (found.config.oidc, found.config.repair_rate_bytes) == (config.oidc, 1 << 20)
    assert found.problems == ("oidc: suspend_after must be at least twice as long as recheck",)


def test_no_report_of_the_settings_has_a_secret(tmp_path: Path) -> None:
    hooks = {
        "alerts.webhook": "https://a/SECRET",
        "s3.webhooks": "a: {url: 'http://a/SECRET', token: SECRET}",
    }
    config = combine(own(tmp_path), MAIL | OIDC | hooks).config
    assert all("SECRET" in str(field_of(config, name)) for name in SECRETS - {"s3.webhooks"})
    assert config.s3.webhooks[0].token == "SECRET"
    assert "SECRET" not in str([config, plain_settings(config), *(shown(name, config) for name in NAMES)])
