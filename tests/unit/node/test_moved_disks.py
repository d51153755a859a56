"""Which metadata a node takes for its own when its disks come from several servers."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from tests.unit.node.test_disks import opened
from wormfs.core.errors import ConfigError, WrongClusterError
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.replica import Replica
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.chunks.home import Home
from wormfs.node.offline.migration import open_stopped
from wormfs.node.parts import node_info
from wormfs.settings.editing import with_disk, without_disk
from wormfs.settings.node import MetadataConfig, NodeConfig
from wormfs.store.disk import Disk

ETCD = MetadataConfig(engine="etcd", endpoints=("127.0.0.1:1",))


def server(folder: Path, node: int, count: int, *, is_recorded: bool = False) -> tuple[list[Path], str]:
    """The disks of a stopped node, and the id of the log on them."""
    paths = [folder / f"disk-{node}-{at}" for at in range(count)]
    for at, path in enumerate(paths):
        with closing(Disk.open(path)) as disk:
            disk.assign(cluster_id="c", node=node, number=10 * node + at)
            if is_recorded:
                Home(folder / "home").note(disk)
    with closing(EmbeddedLog.open(paths, copies=2)) as log:
        return paths, log.log_id


def config_of(folder: Path, *paths: Path, **settings) -> NodeConfig:
    return NodeConfig(disks=paths, home=folder / "home", mounted_disks=False, **settings)


@pytest.mark.parametrize(
    ("own_count", "moved_count", "is_recorded"),
    [(1, 2, True), (2, 1, False), (2, 0, False)],
    ids=["recorded", "most disks", "a reinstalled server"],
)
async def test_a_replica_is_opened_without_that_of_a_moved_disk(
    tmp_path: Path, own_count: int, moved_count: int, is_recorded: bool
) -> None:
    own, log_id = server(tmp_path, 2, own_count, is_recorded=is_recorded)
    moved = server(tmp_path, 1, 2)[0][:moved_count]
    config = config_of(tmp_path, *moved, *own, metadata=ETCD)
    with closing(await open_stopped(config, config.disks)) as replica:
        assert replica.log.log_id == log_id
    with closing(await opened(config)) as made, closing(Replica.open(config.disks)) as replica:
        assert (replica.log.log_id, node_info(config, made.disks).number) == (log_id, 2)
    assert [each for each in config.disks if "metadata-of-node-1" in os.listdir(each)] == moved


async def test_the_only_master_does_not_guess_which_log_is_its_own(tmp_path: Path) -> None:
    """One of them is from before a restore."""
    config = config_of(tmp_path, *server(tmp_path, 2, 1)[0], *server(tmp_path, 1, 2)[0])
    with closing(await opened(config)), pytest.raises(WrongClusterError, match="different metadata logs"):
        EmbeddedLog.open(config.disks, copies=2)


async def test_a_member_leaves_the_masters_metadata_alone_until_a_master_answers(tmp_path: Path) -> None:
    (path,), _ = server(tmp_path, 1, 1)
    with closing(await opened(config_of(tmp_path, path, join=("127.0.0.1:1",)))) as made:
        assert (path / "metadata/members.json").exists()
        made.disks[0].assign(cluster_id="c", node=2, number=10)
    assert [name for name in os.listdir(path) if "metadata" in name] == ["metadata-of-node-1"]


def test_a_check_names_disks_that_cannot_be_used_and_changes_nothing(tmp_path: Path) -> None:
    (good,), _ = server(tmp_path, 1, 1)
    (tmp_path / "used").mkdir()
    (tmp_path / "used/letter").touch()
    (problem,) = NodeDisks(config_of(tmp_path, good, tmp_path / "used", tmp_path / "new")).check()
    assert "used: holds other files, such as letter" in problem
    assert not (tmp_path / "new").exists()
    Disk.open(tmp_path / "new", cluster_id="other").close()
    with pytest.raises(WrongClusterError):
        NodeDisks(config_of(tmp_path, good, tmp_path / "new")).check()


@pytest.mark.parametrize(
    ("text", "added", "without"),
    [
        (
            "disks:  # mine\n  - /a  # old\n  - /b\n# next\nname: x\n",
            "disks:  # mine\n  - /a  # old\n  - /b\n  - /n\n# next\nname: x\n",
            "disks:  # mine\n  - /a  # old\n# next\nname: x\n",
        ),
        ("disks:\n- /{a..c}", "disks:\n- /{a..c}\n- /n\n", "disks:\n- /a\n- /c\n"),
        ("disks: [/a, '/b']  # x\n", "disks: [/a, /b, /n]  # x\n", "disks: [/a]  # x\n"),
        ("disks: /{a,b}\nname: x", "disks: ['/{a,b}', /n]\nname: x", "disks: [/a]\nname: x"),
        ('{"disks": ["/b", "/ü #"]}', "disks:\n- /b\n- '/ü #'\n- /n\n", "disks:\n- '/ü #'\n"),
    ],
)
def test_only_the_list_of_disks_changes_in_a_file(text: str, added: str, without: str) -> None:
    assert with_disk(text, Path("/n")) == added
    assert without_disk(text, Path("/b")) == without


def test_a_file_without_disks_gets_none() -> None:
    with pytest.raises(ConfigError, match="from a flag or a variable"):
        with_disk("name: x\n", Path("/n"))
