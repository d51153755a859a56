"""What `wormfs mount --join` leaves for later commands."""

from argparse import Namespace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from wormfs.cli import mount
from wormfs.core.errors import UnavailableError
from wormfs.settings.client import load_client_config


def test_later_commands_find_the_cluster_by_themselves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(mount, "SYSTEM_FILE", tmp_path / "system.yaml")
    file, cluster = tmp_path / "client.yaml", ("10.0.0.1:7400", "[::1]:7400")
    mount.remember(cluster, file)
    assert load_client_config(config=file, environment={}).cluster == cluster
    assert f"{file} has the addresses" in capsys.readouterr().out
    mount.remember(("other:1",), file)
    assert load_client_config(config=file, environment={}).cluster == cluster


@pytest.mark.parametrize("is_hard", [False, True])
def test_later_mounts_are_as_hard_as_the_first(tmp_path, monkeypatch, is_hard) -> None:
    monkeypatch.setattr(mount, "SYSTEM_FILE", tmp_path / "system.yaml")
    mount.remember(("10.0.0.1:7400",), file := tmp_path / "client.yaml", is_hard=is_hard)
    assert load_client_config(config=file, environment={}).options.hard == is_hard


def test_a_hard_mount_that_has_joined_without_addresses_needs_no_server_to_start(
    tmp_path, monkeypatch, capsys
) -> None:
    """A container has --join at each start."""
    (config := tmp_path / "client.yaml").write_text(f"identity: {tmp_path}\n")
    search = Mock(side_effect=UnavailableError("no server answers"))
    monkeypatch.setattr(mount, "find_by_token", search)
    monkeypatch.setattr(mount, "join", AsyncMock(side_effect=UnavailableError("no server answers")))
    monkeypatch.setattr(mount, "parse_token", str)
    monkeypatch.setattr(mount, "has_identity", lambda _: True)
    monkeypatch.setattr(mount, "found_last", lambda _: ("10.0.0.1:7400",))
    given = {"join": "token", "wait": 60, "cluster": None, "config": config}
    mount.join_cluster(Namespace(**given, hard=True))
    search.assert_called_once_with("token", 0)
    assert "keeps the identity" in capsys.readouterr().err
    with pytest.raises(UnavailableError):
        mount.join_cluster(Namespace(**given))
