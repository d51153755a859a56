"""The settings and servers that a mount keeps for its next process."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from fuse_client.kept_settings import KeptSettings
from wormfs.core.errors import ConfigError
from wormfs.rpc.v1.cluster_pb2 import ClusterMap, NodeInfo
from wormfs.settings.client import ClientConfig, ClientOptions
from wormfs.settings.metrics import MetricsConfig

GOOD = ClientConfig(
    cluster=("given:7400",),
    identity=Path("/identity"),
    metrics=MetricsConfig(token_file=Path("/token")),
    options=ClientOptions(deadline_s=77.0),
)


def typo():
    raise ConfigError("one\ntwo")


@pytest.fixture
def descriptor(tmp_path):
    with (tmp_path / "journal").open("w+b") as file:
        first = KeptSettings(file.fileno(), 100)
        with pytest.raises(ConfigError):
            first.choose(typo)
        first.choose(lambda: GOOD)
        nodes = [NodeInfo(addresses=["old:7400"]), NodeInfo(addresses=["hosted:7400"], owner="somebody")]
        first.keep(ClusterMap(cluster_id="id", nodes=nodes))
        first.keep(ClusterMap(cluster_id="id", nodes=[*nodes, NodeInfo(addresses=["new:7400"], master=True)]))
        yield file.fileno()


def test_they_survive_a_kill_in_the_middle_of_an_update(descriptor):
    os.pwrite(descriptor, b"half written", 120)
    kept = KeptSettings(descriptor, 100)
    assert kept.choose(typo) == GOOD
    assert kept.warning.endswith("one; two")
    assert (kept.servers.cluster_id, kept.addresses) == ("id", ["new:7400", "old:7400"])


@pytest.mark.parametrize("was_moved", [False, True])
def test_another_identity_folder_counts_only_if_the_old_one_is_gone(descriptor, monkeypatch, was_moved):
    monkeypatch.setattr("fuse_client.kept_settings.find_identity", lambda _: not was_moved)
    changed = replace(GOOD, identity=Path("/other"))
    assert KeptSettings(descriptor, 100).choose(lambda: changed) == (changed if was_moved else GOOD)


def test_the_next_process_refuses_a_master_from_before_a_recovery_too(descriptor):
    KeptSettings(descriptor, 100).keep(ClusterMap(cluster_id="id", generation=3))
    assert KeptSettings(descriptor, 100).servers.generation == 3
