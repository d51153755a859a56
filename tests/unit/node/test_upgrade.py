"""The table of features: new clusters, finalizing an upgrade, and programs that lack a feature."""

import pytest

from tests.unit.master.test_retention_master import ROOT, leading
from wormfs.core.errors import NewerProgramError, NotSupportedError
from wormfs.core.features import ALL_FEATURES, Feature, features_of_release, node_features
from wormfs.master.format_gate import client_features
from wormfs.master.nodes import Nodes
from wormfs.metadata.state.entries import read_entry
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.upgrade import finalize_upgrade, list_features, waiting_features
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import event_pb2, metadata_pb2

upgraded = pytest.mark.usefixtures("formed_by_older_release")


def register(cluster, name, version, features=()):
    node = pb.NodeInfo(name=name, addresses=[f"{name}:1"], version=version)
    disks = [{"uuid": name, "path": "/disk"}]
    return cluster.nodes.register(pb.RegisterNodeRequest(node=node, disks=disks, features=features)).node


async def finalize(cluster):
    return await finalize_upgrade(cluster, ROOT, pb.FinalizeUpgradeRequest())


async def test_a_new_cluster_has_every_feature(tmp_path):
    async with leading(tmp_path) as cluster:
        assert list(cluster.nodes.map().features) == list(Feature)
        assert all(map(cluster.master.formats.allows, Feature))
        await cluster.master.admit()  # a new master logs an entry here
        sequence = cluster.machine.sequence
        assert {each.state for each in (await finalize(cluster)).features} == {"enabled"}
        assert cluster.machine.sequence == sequence


@upgraded
async def test_finalizing_waits_for_the_last_older_node(tmp_path):
    async with leading(tmp_path) as cluster:
        register(cluster, "new", "0.9.0", [*Feature, "of-the-future"])
        old = register(cluster, "old", "0.5.0")
        assert {Feature.PACKS, Feature.FEATURE_TABLE} <= set(waiting_features(cluster))
        assert all(map(cluster.master.formats.allows, features_of_release((0, 5))))
        listed = await list_features(cluster, ROOT, pb.ListFeaturesRequest())
        assert {each.name for each in listed.features if each.older_nodes == ["old"]} == (
            ALL_FEATURES - features_of_release((0, 5))
        )
        with pytest.raises(NotSupportedError, match=r"upgrade WormFS on old$"):
            await finalize(cluster)
        beat = pb.HeartbeatRequest(cluster_id=cluster.machine.cluster.id, node=old, features=list(Feature))
        assert cluster.nodes.heartbeat(beat)
        with pytest.raises(NotSupportedError, match="wormfs upgrade finalize"):
            cluster.master.formats.require(Feature.FEATURE_TABLE)
        assert not cluster.nodes.map().features
        await finalize(cluster)
        assert list(cluster.nodes.map().features) == list(Feature)
        assert not waiting_features(cluster)


@upgraded
async def test_finalizing_waits_for_an_offline_node(tmp_path):
    async with leading(tmp_path) as cluster:
        number = register(cluster, "away", "0.6.0", list(Feature))
        cluster.nodes._nodes[number].heard_s -= 1e6
        cluster.nodes.sweep()
        with pytest.raises(NotSupportedError, match="first start away"):
            await finalize(cluster)
        assert not cluster.machine.cluster.has(Feature.FEATURE_TABLE)


@upgraded
async def test_a_node_that_a_new_master_never_heard_blocks_only_first_uses(tmp_path):
    async with leading(tmp_path) as cluster:
        register(cluster, "dead", "0.6.0", list(Feature))
        successor = Nodes(cluster.machine, silent_after_s=5)
        assert successor.blocking(Feature.SNAPSHOTS) == ["dead"]
        assert not successor.blocking(Feature.DELEGATION)
        await cluster.snapshots.take("first", "monthly")
        assert not successor.blocking(Feature.SNAPSHOTS)
        assert successor.blocking(Feature.RETENTION) == ["dead"]
        await finalize(cluster)
        assert not any(map(successor.blocking, Feature))


def test_a_feature_of_a_newer_program_is_refused_in_log_and_state(tmp_path):
    entry = event_pb2.LogEntry(sequence=1, events=[{"features_enabled": {"features": ["packs", "later"]}}])
    with pytest.raises(NewerProgramError, match="'later'"):
        read_entry(entry.SerializeToString())
    state = SqliteState.at(tmp_path / "state.db")
    state.begin()
    state.features.enable([Feature.PACKS, "later"])
    state.commit()
    state.close()
    with pytest.raises(NewerProgramError, match="'later'"):
        SqliteState.at(tmp_path / "state.db")


@pytest.mark.parametrize(
    ("version", "release"), [("0.2.0", (0, 2)), ("0.4.0", (0, 4)), ("0.10.1", (0, 5)), ("unknown", (0, 5))]
)
def test_a_version_never_vouches_for_a_feature_that_a_node_must_name(version, release):
    assert node_features([], version) == features_of_release(release)


def test_the_flags_of_a_client_decide_about_the_older_features():
    flags = dict.fromkeys(("reads_holes", "reads_shared", "reads_sealed", "reads_patches"), True)
    noacl = metadata_pb2.OpenSessionRequest(features=[*Feature, "later"], **flags)
    assert client_features(noacl) == ALL_FEATURES - {Feature.ACLS}
    assert client_features(metadata_pb2.OpenSessionRequest(**flags)) == features_of_release((0, 4))
