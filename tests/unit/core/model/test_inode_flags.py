"""Operations that immutable and append-only inodes refuse; files without a name; whiteouts."""

import stat
from collections.abc import Callable
from functools import partial

import pytest

from tests.unit.core.memory_state import World
from wormfs.core import errors as er
from wormfs.core.content.packs import decide_whole_file
from wormfs.core.content.writing import decide_commit_write, decide_free_orphan, decide_punch
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE, NO_DUMP, check_writable
from wormfs.core.model.records import InlineRange
from wormfs.core.namespace.changes import (
    decide_link,
    decide_make_node,
    decide_remove_dir,
    decide_remove_xattr,
    decide_set_attr,
    decide_set_xattr,
    decide_unlink,
    then_set_times,
)
from wormfs.core.namespace.renaming import RENAME_WHITEOUT, decide_rename
from wormfs.core.namespace.unnamed import decide_make_unnamed
from wormfs.core.state import Decision


@pytest.fixture
def world() -> World:
    made = World()
    made.file(b"f")
    made.folder(b"d")
    made.file(b"inside", made.state.names.get(1, b"d") or 0)
    return made


def number(world: World, name: bytes) -> int:
    found = world.state.names.get(1, name)
    assert found is not None
    return found


Change = Callable[[World], Decision]
OF_A_FILE: dict[str, Change] = {
    "chmod": lambda w: decide_set_attr(w.state, w.next(), inode=number(w, b"f"), mode=0o600),
    "chown": lambda w: decide_set_attr(w.state, w.next(), inode=number(w, b"f"), uid=5),
    "times of a commit": lambda w: then_set_times(Decision((), w.row(number(w, b"f"))), w.next(), 1, 2),
    "truncate": lambda w: decide_set_attr(w.state, w.next(), inode=number(w, b"f"), size_bytes=0),
    "unlink": lambda w: decide_unlink(w.state, w.next(), parent=1, name=b"f"),
    "link": lambda w: decide_link(w.state, w.next(), inode=number(w, b"f"), parent=1, name=b"g"),
    "rename": lambda w: decide_rename(w.state, w.next(), parent=1, name=b"f", new_parent=1, new_name=b"g"),
    "setxattr": lambda w: decide_set_xattr(
        w.state, w.next(), inode=number(w, b"f"), name=b"user.a", value=b""
    ),
    "removexattr": lambda w: decide_remove_xattr(w.state, w.next(), inode=number(w, b"f"), name=b"user.a"),
}


@pytest.mark.parametrize("flag", [IMMUTABLE, APPEND_ONLY])
@pytest.mark.parametrize("change", OF_A_FILE.values(), ids=OF_A_FILE)
def test_a_guarded_file_refuses(world: World, flag: int, change: Change) -> None:
    inode = number(world, b"f")
    world.take(decide_set_attr(world.state, world.next(), inode=inode, flags=flag | NO_DUMP))
    assert world.row(inode).flags == flag | NO_DUMP
    with pytest.raises(er.NotPermittedError):
        change(world)
    world.take(decide_set_attr(world.state, world.next(), inode=inode, flags=0))
    if change is not OF_A_FILE["removexattr"]:
        change(world)


@pytest.mark.parametrize("flag", [IMMUTABLE, APPEND_ONLY])
def test_a_guarded_directory_keeps_its_names(world: World, flag: int) -> None:
    folder = number(world, b"d")
    world.take(decide_set_attr(world.state, world.next(), inode=folder, flags=flag))
    changes: tuple[Callable[[], Decision], ...] = (
        lambda: decide_unlink(world.state, world.next(), parent=folder, name=b"inside"),
        lambda: decide_remove_dir(world.state, world.next(), parent=1, name=b"d"),
        lambda: decide_rename(
            world.state, world.next(), parent=folder, name=b"inside", new_parent=1, new_name=b"x"
        ),
    )
    for change in changes:
        with pytest.raises(er.NotPermittedError):
            change()

    def add() -> Decision:
        return decide_make_node(
            world.state, world.next(), parent=folder, name=b"new", mode=0o644, uid=0, gid=0
        )

    if flag == APPEND_ONLY:
        world.take(add())
    else:
        with pytest.raises(er.NotPermittedError):
            add()


def test_an_immutable_file_takes_no_commit(world: World) -> None:
    inode, inline = number(world, b"f"), [InlineRange(0, b"new")]
    world.take(decide_set_attr(world.state, world.next(), inode=inode, flags=IMMUTABLE))
    for decide in (decide_commit_write, partial(decide_whole_file, mtime_ns=0, stripe=None, offset_bytes=0)):
        with pytest.raises(er.NotPermittedError):
            decide(world.state, world.next(), session_id=0, inode=inode, inline=inline, size_bytes=3)


def test_an_append_only_file_is_extended_but_nothing_taken_out(world: World) -> None:
    inode = number(world, b"f")
    world.take(decide_set_attr(world.state, world.next(), inode=inode, flags=APPEND_ONLY))

    def punch(length_bytes: int) -> Decision:
        return decide_punch(
            world.state,
            world.next(),
            inode=inode,
            offset_bytes=0,
            length_bytes=length_bytes,
            size_bytes=9000,
        )

    with pytest.raises(er.NotPermittedError):
        punch(4096)
    world.take(punch(0))
    assert world.row(inode).size_bytes == 9000
    world.take(decide_set_attr(world.state, world.next(), inode=inode, flags=IMMUTABLE))
    with pytest.raises(er.NotPermittedError):
        punch(0)


def test_times_are_not_set_with_the_flag_that_allows_it(world: World) -> None:
    inode = number(world, b"f")
    world.take(decide_set_attr(world.state, world.next(), inode=inode, flags=IMMUTABLE))
    with pytest.raises(er.NotPermittedError):
        decide_set_attr(world.state, world.next(), inode=inode, flags=0, atime_ns=5, touch=True)


def test_writes_to_guarded_files() -> None:
    check_writable(5, NO_DUMP, appends=False)
    check_writable(5, APPEND_ONLY, appends=True)
    for flags, appends in ((APPEND_ONLY, False), (IMMUTABLE, False), (IMMUTABLE, True)):
        with pytest.raises(er.NotPermittedError):
            check_writable(5, flags, appends=appends)


def test_unknown_flags_are_refused(world: World) -> None:
    with pytest.raises(er.InvalidError):
        decide_set_attr(world.state, world.next(), inode=number(world, b"f"), flags=0x4000)


def test_a_file_without_a_name_gets_one_once(world: World) -> None:
    folder = world.row(number(world, b"d"))
    made = world.take(
        decide_make_unnamed(world.state, world.next(), parent=folder.inode, mode=0o600, uid=3, gid=4)
    ).inode
    assert made is not None
    assert (made.nlink, made.mode, world.row(made.inode)) == (0, stat.S_IFREG | 0o600, made)
    assert world.row(folder.inode) == folder
    assert world.state.inodes.orphans(0, 9) == [made.inode]
    world.take(decide_link(world.state, world.next(), inode=made.inode, parent=1, name=b"named"))
    assert (world.row(made.inode).nlink, world.state.inodes.orphans(0, 9)) == (1, [])
    assert decide_free_orphan(world.state, made.inode).events == ()
    world.take(decide_unlink(world.state, world.next(), parent=1, name=b"named"))
    with pytest.raises(er.NotFoundError):
        decide_link(world.state, world.next(), inode=made.inode, parent=1, name=b"again")


def test_a_whiteout_stays_under_the_old_name(world: World) -> None:
    moved = number(world, b"f")
    world.take(
        decide_rename(
            world.state,
            world.next(),
            parent=1,
            name=b"f",
            new_parent=number(world, b"d"),
            new_name=b"inside",
            flags=RENAME_WHITEOUT,
        )
    )
    whiteout = world.row(number(world, b"f"))
    assert (whiteout.mode, whiteout.rdev) == (stat.S_IFCHR, 0)
    assert world.state.names.get(number(world, b"d"), b"inside") == moved


def test_the_time_of_birth_never_changes(world: World) -> None:
    row = world.row(number(world, b"f"))
    assert row.birth_ns == row.ctime_ns
    world.take(decide_set_attr(world.state, world.next(), inode=row.inode, mode=0o600, mtime_ns=5))
    assert world.row(row.inode).birth_ns == row.birth_ns
