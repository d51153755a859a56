"""Inodes without a name are kept while a session reports that its kernel uses them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from google.protobuf.message import Message

from tests.unit.node.serving import Mount, Served, serving
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2
from wormfs.workers.collector import free_orphans

pytestmark = pytest.mark.timeout(30)
FIFO = 0o010644


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wait long for answers, because the machine may be slow."""
    monkeypatch.setattr("wormfs.master.removed_inodes.ANSWER_S", 20.0)


class KernelMount(Mount):
    """A session with a kernel. It answers AskUsed with `used`, unless it is `silent`."""

    used: tuple[int, ...] = ()
    silent = False
    asked = 0

    def on_push(self, message: Message) -> None:
        if not isinstance(message, metadata_pb2.AskUsed):
            super().on_push(message)
            return
        self.asked += 1
        if not self.silent:
            self.nursery.start_soon(self.tell, message.question, set(message.inodes) & set(self.used))

    async def tell(self, question: int, inodes: set[int]) -> None:
        request = metadata_pb2.TellUsedRequest(session_id=self.session, question=question, inodes=inodes)
        await self.call(m.METADATA_TELL_USED, request)


@asynccontextmanager
async def kernel_mount(served: Served, known: int = 0) -> AsyncIterator[KernelMount]:
    async with served.mount(session=False) as plain:
        plain.__class__ = KernelMount  # it is made by `served`
        assert isinstance(plain, KernelMount)
        request = metadata_pb2.OpenSessionRequest(session_id=known, label="kernel", has_kernel=True)
        plain.session = (await plain.call(m.METADATA_OPEN_SESSION, request)).session_id
        await plain.renew()
        yield plain


async def make_removed(mount: Mount, name: bytes) -> int:
    request = filesystem_pb2.MakeNodeRequest(parent=1, name=name, mode=FIFO, exclusive=True)
    inode = (await mount.command(m.METADATA_MAKE_NODE, request)).attributes.inode
    await mount.command(m.METADATA_UNLINK, filesystem_pb2.UnlinkRequest(parent=1, name=name))
    return inode


async def left(served: Served) -> list[int]:
    await free_orphans(served.machine, served.master)
    return served.machine.garbage.orphans()


async def test_what_a_kernel_uses_lives_until_it_does_not(tmp_path: Path) -> None:
    async with serving(tmp_path) as served, kernel_mount(served) as one, kernel_mount(served) as two:
        used, unused = await make_removed(one, b"used"), await make_removed(one, b"unused")
        two.used = (used, 77)
        assert await left(served) == [used]
        assert unused not in await left(served)
        assert (await one.getattr(used)).nlink == 0
        two.used = ()
        assert await left(served) == []
        assert (one.asked, two.asked) == (3, 3)  # one question per round for all inodes
        assert await left(served) == []
        assert one.asked == 3


async def test_a_session_that_does_not_answer_keeps_all_until_it_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wormfs.master.removed_inodes.ANSWER_S", 0.1)
    async with serving(tmp_path) as served, served.mount() as other:
        async with kernel_mount(served) as one:
            one.silent = True
            inode = await make_removed(one, b"f")
            assert await left(served) == [inode]
            async with trio.open_nursery() as nursery:  # a session that ends does not delay the collector
                nursery.start_soon(free_orphans, served.machine, served.master)
                await one.call(
                    m.METADATA_CLOSE_SESSION, metadata_pb2.CloseSessionRequest(session_id=one.session)
                )
        assert await left(served) == []
        assert await other.renew()


async def test_the_next_master_asks_again(tmp_path: Path) -> None:
    async with serving(tmp_path) as served, kernel_mount(served) as one:
        session, inode = one.session, await make_removed(one, b"f")
    async with serving(tmp_path) as served:
        assert await left(served) == [inode]
        async with kernel_mount(served, session) as back:
            back.used = (inode,)
            assert await left(served) == [inode]
            back.used = ()
            assert await left(served) == []


async def test_a_file_that_is_freed_in_part_is_not_kept_for_a_late_open(tmp_path, monkeypatch):
    async with serving(tmp_path) as served, served.mount() as late:
        inode, garbage = await make_removed(late, b"long"), served.machine.garbage

        def first_step(_):
            monkeypatch.undo()
            served.master.leases.opened(late.session, inode)
            return False

        monkeypatch.setattr(garbage, "free_small_orphans", list)
        monkeypatch.setattr(garbage, "free_orphan", first_step)
        assert await left(served) == []
