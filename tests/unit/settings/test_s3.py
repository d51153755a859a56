"""The settings `s3:`."""

import os

import pytest

from wormfs.core.errors import ConfigError
from wormfs.settings.node import load_node_config
from wormfs.system.cores import usable_cores


def _load(folder, s3, **environment):
    file = folder / "node.yaml"
    file.write_text(f"disks: /srv/a\nlisten: 10.0.0.1\ns3: {{{s3}}}\n")
    return load_node_config(file, environment=environment)


@pytest.mark.parametrize(
    ("s3", "endpoint"),
    [
        ("", ""),
        ("listen: 0.0.0.0", "https://10.0.0.1:7480"),
        ("listen: 0.0.0.0, tls: false", "http://10.0.0.1:7480"),
        ("listen: '[::1]:9000'", "http://[::1]:9000"),
        ("listen: localhost, cert_file: /a, key_file: /b", "https://localhost:7480"),
        ("listen: 0.0.0.0, names: [s3.example.org]", "https://s3.example.org:7480"),
    ],
)
def test_only_loopback_is_plain_by_default(tmp_path, s3, endpoint):
    assert _load(tmp_path, s3).s3_endpoint == endpoint


def test_a_container_turns_it_on_with_a_variable(tmp_path):
    assert _load(tmp_path, "", WORMFS_NODE_S3_LISTEN="0.0.0.0:7480").s3_endpoint == "https://10.0.0.1:7480"


@pytest.mark.parametrize(
    "s3",
    [
        "listen: 'unix:/a'",
        "domains: ['*.a.org']",
        "region: a/b",
        "cert_file: /a",
        "processes: -1",
        "tls: maybe",
    ],
)
def test_a_bad_value_is_named(tmp_path, s3):
    with pytest.raises(ConfigError, match=f"s3.*{s3.partition(':')[0]}"):
        _load(tmp_path, s3)


def test_the_quota_of_a_parent_group_limits_the_cores(tmp_path):
    assert usable_cores(tmp_path) == len(os.sched_getaffinity(0))
    for name, text in {
        "proc/self/cgroup": "0::/a/b\n",
        "sys/fs/cgroup/a/b/cpu.max": "max 100000\n",
        "sys/fs/cgroup/a/cpu.max": "50000 100000\n",
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert usable_cores(tmp_path) == 1


def test_webhooks_come_from_the_file_or_a_variable(tmp_path):
    given = "{a: 'http://h/secret', 1: {url: 'https://h', token_file: /t}}"
    config = _load(tmp_path, f"webhooks: {given}").s3
    assert [(each.name, each.url, str(each.token_file)) for each in config.webhooks] == [
        ("a", "http://h/secret", "None"),
        ("1", "https://h", "/t"),
    ]
    assert _load(tmp_path, "", WORMFS_NODE_S3_WEBHOOKS=given).s3 == config
    assert "secret" not in repr(config)


@pytest.mark.parametrize(
    "given",
    [
        "'http://h/secret'",
        "{a: 'ftp://h/secret'}",
        "{a: {url: 'http://h', password: secret}}",
        "{a: {url: 'http://h', token: 'secret of three'}}",
        "{a: {url: 'http://h', token: secret, token_file: /t}}",
        "{'h/secret': a}",
    ],
)
def test_a_bad_webhook_is_not_repeated(tmp_path, given):
    with pytest.raises(ConfigError, match=r"s3\.webhooks") as caught:
        _load(tmp_path, f"webhooks: {given}")
    assert "secret" not in str(caught.value).replace(str(tmp_path), "")
