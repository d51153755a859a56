"""An append whose pieces come far apart, as on an overloaded machine, in simulated time."""

import os

import pytest
import trio

from tests.sim.test_hard_mounts import dirty, simulate, write
from wormfs.sim.reader import SimKernel


@pytest.mark.parametrize("recall_s", [0, 1])
def test_a_recall_waits_for_a_program_that_is_still_in_its_write(monkeypatch, recall_s):
    monkeypatch.setattr(SimKernel, "watch_writer", lambda _: lambda: True)

    async def story(site, fs):
        other = await site.mount()
        handle = await dirty(fs, b"log", b"-" * 4095, os.O_APPEND)
        await fs.write(handle, 4095, b"A")
        await trio.sleep(recall_s)
        async with trio.open_nursery() as nursery:
            with site.on(other):
                nursery.start_soon(write, other, b"log", b"B", os.O_APPEND)
            await trio.sleep(2)
            await fs.write(handle, 4096, b"A")
        assert (await site.contents(b"log"))[0].lstrip(b"-") == b"AAB"

    simulate(story)
