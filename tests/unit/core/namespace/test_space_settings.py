"""Which settings for compression and dedup files get from their directories."""

import stat

import pytest

from tests.unit.core.memory_state import World
from wormfs.core.content.writing import decide_free_orphan
from wormfs.core.errors import InvalidError
from wormfs.core.model.records import SpaceSettings
from wormfs.core.namespace.changes import decide_unlink
from wormfs.core.namespace.space_settings import ALL_OFF, decide_set_settings, settings_for
from wormfs.core.namespace.unnamed import decide_make_unnamed


def give(world: World, inode: int, **changes: str) -> None:
    world.take(decide_set_settings(world.state, world.row(inode), changes))


def test_each_setting_is_handed_down_by_itself_and_files_keep_theirs() -> None:
    world = World()
    logs = world.folder(b"logs").inode
    year = world.folder(b"2026", logs).inode
    older = world.file(b"older", year)
    give(world, logs, compression="zstd")
    give(world, year, dedup="on")
    both = world.file(b"both", year)
    unnamed = world.take(decide_make_unnamed(world.state, world.next(), parent=logs, mode=0, uid=1, gid=1))
    assert unnamed.inode is not None
    give(world, year, compression="off")
    plain = world.file(b"plain", year)
    give(world, year, compression="", dedup="")
    files = [older, both, unnamed.inode, plain, world.file(b"again", year), world.file(b"outside")]
    assert [tuple(settings_for(world.state, file)) for file in files] == [
        ("off", "off"),
        ("zstd", "on"),
        ("zstd", "off"),
        ("off", "on"),
        ("zstd", "off"),
        ("off", "off"),
    ]
    assert list(world.state.space_settings.of_directories) == [logs]


def test_settings_go_with_their_file() -> None:
    world = World()
    file = world.file(b"a")
    give(world, file.inode, compression="zstd")
    assert settings_for(world.state, file) != ALL_OFF
    world.take(decide_unlink(world.state, world.next(), parent=1, name=b"a"))
    world.take(decide_free_orphan(world.state, file.inode))
    assert world.state.space_settings.own(file.inode) == SpaceSettings()


def test_wrong_settings_are_refused() -> None:
    world = World()
    with pytest.raises(InvalidError, match="choose off or zstd"):
        give(world, 1, compression="gzip")
    with pytest.raises(InvalidError, match="no setting 'speed'"):
        give(world, 1, speed="on")
    with pytest.raises(InvalidError, match="regular files"):
        give(world, world.make(1, b"fifo", stat.S_IFIFO).inode, dedup="on")
