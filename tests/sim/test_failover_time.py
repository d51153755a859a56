"""How long programs wait, in simulated time, when the master's server loses power."""

import os
from random import Random

import pytest
import trio

from wormfs.client.filesystem import open_filesystem
from wormfs.core.limits import ROOT_INODE
from wormfs.sim.clocks import MachineClock
from wormfs.sim.disk import SimDisk
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.network import Network, Weather
from wormfs.sim.node import SimNode, faked_surroundings
from wormfs.sim.processes import SimulatedProcess, owned_by
from wormfs.sim.reader import SimKernel
from wormfs.sim.sockets import SimSockets, faked_sockets
from wormfs.sim.trace import RunTrace
from wormfs.sim.world import HERE, simulation

MOUNTS = 8
GOOD_NETWORK = Weather(delay_s=0.0005, slow_share=0, doubled_share=0, stuck_share=0)


async def synced_write(fs, name):
    _, handle = await fs.create(ROOT_INODE, name, 0o644, 0, 0, os.O_WRONLY)
    await fs.write(handle, 0, b"written")
    await fs.fsync(handle)
    await fs.release(handle)


async def mounted(addresses, number, *, task_status):
    """Half of the mounts are idle. The others let their kernels cache something all the time."""
    with owned_by(SimulatedProcess(f"mount-{number}", MachineClock(trio.current_time, 1.0))):
        async with open_filesystem(addresses, label=str(number), kernel=SimKernel()) as fs:
            task_status.started(fs)
            while number % 2:
                await fs.getattr(ROOT_INODE)
                await trio.sleep(0.2)
            await trio.sleep_forever()


def failover_s(seed):
    """The time from the power cut to the end of the next synced write."""
    random, took_s = Random(seed), []

    async def run(disks, time):
        trace = RunTrace(trio.current_time, keep=False)
        network = Network(random, trace, time.later)
        network.weather = GOOD_NETWORK
        etcd, sockets = SimEtcd(network, random, trace, 1.0), SimSockets(network)
        with faked_sockets(sockets), faked_surroundings(etcd, lambda *_: None):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(etcd.run)
                disks += [SimDisk(HERE / f"node-{number}", random) for number in (1, 2, 3)]
                clock = MachineClock(trio.current_time, 1.0)
                nodes = [
                    SimNode(number, etcd, sockets, disk, clock, nursery=nursery, failed=pytest.fail)
                    for number, disk in enumerate(disks, 1)
                ]
                for node in nodes:
                    await node.start()
                await trio.sleep(2)
                for number in range(MOUNTS):
                    fs = await nursery.start(mounted, [node.address for node in nodes], number)
                    await trio.sleep(random.random() / 2)
                next(node for node in nodes if node.is_elected).crash(power=True)
                cut_s = trio.current_time()
                with owned_by(SimulatedProcess(f"mount-{MOUNTS - 1}", clock)):
                    await synced_write(fs, b"after")
                took_s.append(trio.current_time() - cut_s)
                nursery.cancel_scope.cancel()

    with simulation(seed) as (disks, time):
        trio.run(run, disks, time, clock=time.clock)
    return took_s[0]


def test_eight_mounts_go_on_within_three_seconds():
    assert failover_s(1) < 3
