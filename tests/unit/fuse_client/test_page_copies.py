"""The wait for an old kernel's copies of pages succeeds only if no place can still hold one."""

import os
import threading
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import trio

from fuse_client import page_copies, turns
from fuse_client.page_copies import PageCopies
from fuse_client.tables import HeldInodes

INODE, OTHER = 7, 8


@pytest.mark.parametrize("place", ["inode", "connection", "device", "journal", "handler"])
async def test_the_wait_fails_while_a_place_may_hold_a_copy(monkeypatch, request, place):
    device, lock, transfers = os.eventfd(0), threading.Lock(), HeldInodes()
    request.addfinalizer(lambda: os.close(device))
    monkeypatch.setattr(page_copies, "_HANDLERS_S", 0.05)
    copies = PageCopies(transfers, has_copies=True)
    copies.notifier = SimpleNamespace(
        fileno=lambda: device, pass_lock=lambda _: (lock.acquire(), lock.release())
    )
    copies.counts[INODE] = 1
    with ExitStack() as stack:
        if place == "inode":
            stack.enter_context(lock)
        elif place == "connection":
            stack.enter_context(transfers.hold(*[OTHER] * 12))
        elif place == "device":
            os.eventfd_write(device, 1)
            stack.callback(os.eventfd_read, device)
        elif place == "journal":
            monkeypatch.setattr(turns, "repeated", [b"request"])
        else:
            stack.enter_context(copies.handling(INODE, 0))
        assert not await copies.wait(INODE)
    monkeypatch.undo()
    monkeypatch.setattr(page_copies, "_MAPPED_POLLS", 10_000)  # a busy machine starts the thread late
    with copies.handling(OTHER, 0), copies.handling(INODE, os.O_RDWR):
        assert await copies.wait(INODE)


@pytest.mark.parametrize("stalled", [OTHER, INODE])
async def test_the_wait_outlasts_stalled_reads_unless_they_wait_for_it(autojump_clock, request, stalled):
    device, transfers = os.eventfd(0), HeldInodes()
    request.addfinalizer(lambda: os.close(device))
    copies = PageCopies(transfers, has_copies=True)
    copies.notifier = SimpleNamespace(fileno=lambda: device)

    async def read(task_status):
        with transfers.hold(*[stalled] * 12):
            task_status.started()
            await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        await nursery.start(read)
        assert await copies.wait(INODE) == (stalled == OTHER)
