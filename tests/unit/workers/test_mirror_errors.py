"""An unexpected error fails a mirror's transfer or connection, and not the master."""

import errno
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from benches.mirror.wan import free_port
from wormfs.core.errors import UnavailableError
from wormfs.system.worker import Worker
from wormfs.workers.mirroring import peers
from wormfs.workers.mirroring.site import Site


@pytest.fixture
async def site(nursery, monkeypatch):
    @asynccontextmanager
    async def connect():
        async def background():
            await filesystem.fails.wait()
            raise KeyError("a bug")

        filesystem = Mock(fails=trio.Event())
        async with trio.open_nursery() as tasks:
            tasks.start_soon(background)
            yield filesystem

    monkeypatch.setattr(Worker, "contains_bugs", True)
    made = Site(Mock(), Mock(), Mock(), connect)
    made.nursery = nursery
    return made


@pytest.mark.parametrize("is_idle", [False, True])
async def test_a_client_that_fails_is_replaced(site, is_idle, autojump_clock):
    async def transfer():
        async with site.client() as filesystem:
            filesystem.fails.set()
            await trio.sleep(1)  # as for a write that the client will never finish

    async with site.client() as first:
        pass
    if is_idle:
        first.fails.set()
        await trio.testing.wait_all_tasks_blocked()
    else:
        with pytest.raises(UnavailableError, match="internal error"):
            await transfer()
    assert site.worker.alert == "KeyError: 'a bug'"
    async with site.client() as second:
        assert second is not first
    async with site.client() as third:
        assert third is second


async def test_a_connection_that_fails_leaves_the_port_open(site, monkeypatch):
    monkeypatch.setattr(peers, "LinkServer", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    port = free_port()
    site.machine.keeper.identity.mirrors.peers = {"a": Mock(id="a", addresses=(), listen=f":{port}")}
    await peers.Peers(site, Mock(), "127.0.0.1").follow()
    for _ in range(2):
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            assert await stream.receive_some() == b""
    assert "Too many open files" in site.worker.last_error


async def test_dialing_goes_on_after_an_unexpected_error(site, monkeypatch, autojump_clock):
    monkeypatch.setattr(trio, "open_tcp_stream", dial := Mock(side_effect=KeyError("a bug")))
    site.machine.keeper.identity.mirrors.peers = {"a": Mock(id="a", addresses=("127.0.0.1:1",), listen="")}
    await (all_peers := peers.Peers(site, Mock(), "127.0.0.1")).follow()
    await trio.sleep(2.5 * peers.RETRY_S)
    assert "failed at this site" in all_peers.links["a"].problem
    assert (dial.call_count, site.worker.alert) == (3 * 2 * peers.LANES, "KeyError: 'a bug'")
