"""What `wormfs mount --join` leaves for later commands."""

from pathlib import Path

import pytest

from wormfs.cli import mount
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
