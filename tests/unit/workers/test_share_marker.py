"""The master marks what is in a new share, also after a change of master, and says what is in its way."""

from collections.abc import Callable
from pathlib import Path

import pytest
import trio
import trio.lowlevel

from tests.unit.node.serving import FILE, Served, serving
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import decide_make_share, decide_mark_page, share_of
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.workers import share_marker
from wormfs.workers.share_marker import ShareMarker

FOLDER = 0o040755
COUNT = 50


def make(served: Served, parent: int, name: bytes, mode: int = FILE) -> int:
    reply = served.machine.execute(fs.MakeNodeRequest(parent=parent, name=name, mode=mode)).reply
    return int(reply.attributes.inode)  # type: ignore[attr-defined]


def begin_share(served: Served, name: str, directory: int) -> None:
    served.machine.change(lambda state: decide_make_share(state, name, existing_inode(state, directory)))


def unmarked(served: Served) -> int:
    return served.machine.read(lambda state: sum(state.shares.unmarked.values()))


async def until(condition: Callable[[], bool]) -> None:
    """Let the marker work; it does one page at a time."""
    with trio.fail_after(10):
        while not condition():
            await trio.lowlevel.checkpoint()


async def test_the_next_master_goes_on_where_the_last_one_stopped(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        top = make(served, 1, b"top", FOLDER)
        inner = make(served, top, b"inner", FOLDER)
        files = [make(served, inner, b"%03d" % number) for number in range(COUNT)]
        begin_share(served, "top", top)
        for _ in range(3):
            served.machine.change(lambda state: decide_mark_page(state, 10))
        assert unmarked(served) == 1
    async with serving(tmp_path) as served, trio.open_nursery() as nursery:
        assert unmarked(served) == 1
        marker = ShareMarker(served.machine, served.master)
        nursery.start_soon(marker.run)
        await until(lambda: not unmarked(served))
        shares = served.machine.read(
            lambda state: {share_of(state, existing_inode(state, each)) for each in [top, inner, *files]}
        )
        assert shares == {1}
        later = make(served, 1, b"later", FOLDER)
        make(served, later, b"file")
        begin_share(served, "later", later)
        marker.begin()
        await until(lambda: not unmarked(served))
        nursery.cancel_scope.cancel()


async def test_a_file_in_two_shares_stops_it_until_one_name_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(share_marker, "RETRY_S", 0.1)
    async with serving(tmp_path) as served, trio.open_nursery() as nursery:
        first, second = (make(served, 1, name, FOLDER) for name in (b"first", b"second"))
        file = make(served, first, b"file")
        served.machine.execute(fs.LinkRequest(inode=file, parent=second, name=b"again"))
        marker = ShareMarker(served.machine, served.master)
        begin_share(served, "first", first)
        begin_share(served, "second", second)
        nursery.start_soon(marker.run)
        await until(lambda: "also has a name in the share" in marker.problem)
        served.machine.execute(fs.UnlinkRequest(parent=second, name=b"again"))
        await until(lambda: not unmarked(served))
        nursery.cancel_scope.cancel()
