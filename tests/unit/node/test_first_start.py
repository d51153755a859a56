"""A node's first start forms the cluster's authority; later starts find it."""

import datetime
from pathlib import Path
from typing import Any

import pytest

from wormfs.core.errors import ConfigError, WrongClusterError
from wormfs.node.trust.first_start import note_formed, own_credentials
from wormfs.settings.node import MetadataConfig, NodeConfig, SecurityConfig

NOW = datetime.datetime.now(datetime.UTC)


def config(home: Path | None, **settings: object) -> NodeConfig:
    """A node that would form a new cluster."""
    given: dict[str, Any] = {"security": SecurityConfig(enforce=True)} | settings
    return NodeConfig(disks=(Path("/srv/d"),), name="server-1", home=home, **given)


def test_the_first_start_forms_an_authority_and_later_ones_find_it(tmp_path: Path) -> None:
    made = own_credentials(config(tmp_path), "", NOW)
    assert made is not None
    assert made.identity.short == "node/server-1"
    authority = made.ca()
    assert authority is not None
    note_formed(made.folder)
    for cluster_id in ("", made.identity.cluster_id):
        etcd = MetadataConfig(engine="etcd", endpoints=("a:1",))
        found = own_credentials(config(tmp_path, metadata=etcd), cluster_id, NOW)
        assert found is not None
        assert found.identity == made.identity


def test_the_id_of_a_cluster_whose_metadata_is_lost_is_not_used_again(tmp_path: Path) -> None:
    made = own_credentials(config(tmp_path), "", NOW)
    assert made is not None
    again = own_credentials(config(tmp_path), "", NOW)  # it stopped before there was metadata
    assert again is not None
    assert again.identity == made.identity
    note_formed(made.folder)
    new = own_credentials(config(tmp_path), "", NOW)  # all its disks were given up
    assert new is not None
    assert new.identity.cluster_id != made.identity.cluster_id
    assert (tmp_path / f"security-{made.identity.cluster_id}" / "authority.pem").exists()


def test_with_etcd_the_first_server_may_name_others_to_join(tmp_path: Path) -> None:
    etcd = MetadataConfig(engine="etcd", endpoints=("a:1",))
    assert own_credentials(config(tmp_path, metadata=etcd, join=("b:7400",)), "", NOW) is not None


def test_a_node_of_an_open_cluster_has_no_identity(tmp_path: Path) -> None:
    assert own_credentials(config(tmp_path), "a cluster of today", NOW) is None
    assert own_credentials(config(tmp_path, join=("host:7400",)), "", NOW) is None
    assert own_credentials(config(None, security=SecurityConfig(enforce=False)), "", NOW) is None
    assert not list(tmp_path.iterdir())


def test_what_prevents_an_identity_is_one_line(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"`home` is empty: set `security\.folder`, or"):
        own_credentials(config(None), "", NOW)
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError, match=r"cannot be kept in .*file/security: Not a directory"):
        own_credentials(config(tmp_path / "file"), "", NOW)
    own_credentials(config(tmp_path), "", NOW)
    with pytest.raises(WrongClusterError, match="disks belong to cluster other"):
        own_credentials(config(tmp_path), "other", NOW)
