"""One long file, written by the real client to three real nodes in the simulator.

The simulator's stripes have 16 KiB, and each stands for one of 4 MiB. So the file has the map and the number
of stripes of its nominal size, but a 256th of the bytes. Client, nodes and etcd share one process.
"""

import gc
import logging
import multiprocessing
import os
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import chdir
from pathlib import Path
from random import Random

import trio

from benches.fs import peak_bytes
from benches.programs import BenchError
from benches.scale.figures import MIB, Figures, latencies
from benches.scale.stopped import whole_state_figures
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.core.limits import ROOT_INODE
from wormfs.sim.clocks import MachineClock, Timeline
from wormfs.sim.determinism import deterministic
from wormfs.sim.disk import SimDisk
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.network import Network, Weather
from wormfs.sim.node import CHUNK_BYTES, SimNode, faked_surroundings
from wormfs.sim.processes import SimulatedProcess, owned_by, stoppable
from wormfs.sim.sockets import SimSockets, faked_sockets
from wormfs.sim.trace import RunTrace
from wormfs.sim.world import HERE

STRIPES_PER_GIB = 256
_STRIPE_BYTES = 2 * CHUNK_BYTES
_SYNC_STRIPES = 16
"""The writer syncs after so many stripes. A mount's buffers would hold thousands of these short ones."""
_FORMING_S = 10.0


def write_file(folder: Path, gib: int) -> Figures:
    """Simulate in a new process, so that the memory is of this size alone. Raises BenchError."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        return process.submit(_simulate, folder, gib * STRIPES_PER_GIB).result()


def _simulate(folder: Path, stripes: int) -> Figures:
    logging.disable(logging.CRITICAL)
    with chdir(folder), stoppable(), deterministic(1):
        gc.enable()  # the simulator's usual runs are short, and do without
        timeline = Timeline()
        figures = trio.run(_run_cluster, timeline, stripes, clock=timeline.clock)
    return figures | whole_state_figures([folder / "node-1"])


async def _run_cluster(timeline: Timeline, stripes: int) -> Figures:
    def failed(node: SimNode, error: Exception) -> None:
        raise BenchError(f"{node.name} ended: {error}")

    random, trace = Random(1), RunTrace(trio.current_time, keep=False)
    clock = MachineClock(trio.current_time, 1.0)
    network = Network(random, trace, timeline.later)
    network.weather = Weather(slow_share=0, doubled_share=0, stuck_share=0)
    etcd, sockets = SimEtcd(network, random, trace, 1.0), SimSockets(network)
    with faked_sockets(sockets), faked_surroundings(etcd, lambda *_: None):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(etcd.run)
            nodes = []
            for number in (1, 2, 3):
                disk = SimDisk(HERE / f"node-{number}", random)
                nodes.append(SimNode(number, etcd, sockets, disk, clock, nursery=nursery, failed=failed))
                await nodes[-1].start()
            await trio.sleep(_FORMING_S)
            with owned_by(SimulatedProcess("writer", clock)):
                async with open_filesystem([node.address for node in nodes], label="writer") as client:
                    figures = await _write_and_read(client, stripes) | await _fail_over(client, nodes)
            for node in nodes:
                await node.stop()
            nursery.cancel_scope.cancel()
    return figures


def _content(index: int) -> bytes:
    return (index + 1).to_bytes(8, "big") * (_STRIPE_BYTES // 8)


async def _write_and_read(client: FileSystem, stripes: int) -> Figures:
    _, handle = await client.create(ROOT_INODE, b"long", 0o644, 0, 0, os.O_RDWR)
    writes_s, reads_s = [], []
    for first in range(0, stripes, _SYNC_STRIPES):
        began_s = time.process_time()
        for index in range(first, first + _SYNC_STRIPES):
            await client.write(handle, index * _STRIPE_BYTES, _content(index))
        await client.fsync(handle)
        writes_s.append((time.process_time() - began_s) / _SYNC_STRIPES)
    for index in Random(1).sample(range(stripes), STRIPES_PER_GIB):
        began_s = time.process_time()
        if await client.read(handle, index * _STRIPE_BYTES, _STRIPE_BYTES) != _content(index):
            raise BenchError(f"wrong bytes in stripe {index}")
        reads_s.append(time.process_time() - began_s)
    await client.release(handle)
    return {
        "write a stripe, 1/CPU s": len(writes_s) / sum(writes_s),
        **latencies("write a stripe", writes_s, "CPU ms"),
        **latencies("read a stripe", reads_s, "CPU ms"),
        "peak memory of all, MiB": peak_bytes(os.getpid()) / MIB,
    }


async def _fail_over(client: FileSystem, nodes: list[SimNode]) -> Figures:
    next(node for node in nodes if node.epoch).crash(power=False)
    began_s = trio.current_time()
    await client.rename(ROOT_INODE, b"long", ROOT_INODE, b"after", 0)
    await client.sync()
    return {"failover, simulated s": trio.current_time() - began_s}
