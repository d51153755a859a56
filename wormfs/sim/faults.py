"""Faults: what goes wrong when, scripted or drawn from the seed before the run begins, and how it is done."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from random import Random

import trio

from wormfs.sim.etcd import NAME as ETCD
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.mount import SimMount
from wormfs.sim.network import Network, Weather
from wormfs.sim.node import SimNode

FAULTS_MEAN = 12
USURP_MAX_S = 6.0
DELEGATED_MAX_S = 15.0
STIR_EVERY_S = 0.12
ALL_CLIENTS = -1
LEASE_S = 6.0
"""Of a mount, unless a node is configured otherwise."""
BASE_DELAYS_S = (0.0005, 0.002, 0.02, 0.1)


@dataclass(frozen=True, slots=True)
class Fault:
    """`kind` names a method of Faults; `node` and `client` are indexes for it to use."""

    at_s: float
    kind: str
    node: int
    client: int
    lasts_s: float
    amount: float  # between 0 and 1, for the fault to make something of
    operation: str = ""  # of "stir": the kind of operations that the programs do from then on


KINDS = {
    "kill": 4,
    "power": 3,
    "stop_cleanly": 2,
    "freeze": 4,
    "cut_etcd": 4,
    "cut_etcd_one_way": 4,
    "flap_etcd": 2,
    "cut_client": 2,
    "cut_client_one_way": 2,
    "isolate": 2,
    "usurp": 3,
    "no_quorum": 3,
    "bad_weather": 3,
    "die_with_answers": 9,
    "kill_client": 2,
    "miss_a_master": 3,
    "full_disk": 2,
    "jump_wall": 2,
    "jump_boot": 1,
    "compact": 1,
    "checkpoint": 2,
    "lose_client": 0,  # this and the next ones: only in runs that ask for them
    "forget_connections": 0,
    "lose_delegated_commands": 0,
    "die_after_close": 0,
    "lose_holder": 0,
}


def plan(
    random: Random,
    *,
    nodes: int,
    clients: int,
    length_s: float,
    only: Sequence[str] = (),
    mean: int = FAULTS_MEAN,
) -> list[Fault]:
    """The faults of a run, in order. `mean`: of their number.

    `only`: kinds to choose from; empty: all. A kind that is named twice comes twice as often.
    """
    count = random.randrange(mean // 2, mean * 3 // 2 + 1)
    weights = {kind: max(KINDS[kind], 1) * only.count(kind) for kind in only} or KINDS
    kinds = random.choices(list(weights), list(weights.values()), k=count)
    return sorted(
        (
            Fault(
                random.uniform(2.0, length_s),
                kind,
                random.randrange(nodes),
                random.randrange(clients),
                random.choice((0.1, 0.6, 2.5, 6.0)) * random.uniform(0.5, 1.5),
                random.random(),
            )
            for kind in kinds
        ),
        key=lambda fault: fault.at_s,
    )


class Faults:
    """Applies faults to a world, each for its time. All of them are undone when `run` returns."""

    def __init__(
        self, etcd: SimEtcd, network: Network, nodes: list[SimNode], clients: list[SimMount]
    ) -> None:
        self._etcd = etcd
        self._network = network
        self._nodes = nodes
        self._clients = clients
        self._random = etcd.random
        self._quorum_faults = 0
        network.weather.delay_s = self._random.choice(BASE_DELAYS_S)
        self._weathers = [network.weather]

    async def run(self, faults: list[Fault]) -> None:
        """Apply all faults. They may overlap."""
        async with trio.open_nursery() as nursery:
            for fault in faults:
                await trio.sleep(max(0.0, fault.at_s - trio.current_time()))
                node = self._target(fault)
                self._etcd.trace.note("fault", f"{fault.kind} {node.name} {fault.lasts_s:.3f} s")
                does: Callable[[Fault, SimNode], Awaitable[None]] = getattr(self, f"_{fault.kind}")
                nursery.start_soon(does, fault, node)

    def _target(self, fault: Fault) -> SimNode:
        """Choose a node: mostly the master, because more can go wrong there."""
        if fault.amount < 0.6:
            return next((node for node in self._nodes if node.epoch), self._nodes[fault.node])
        return self._nodes[fault.node]

    # --- processes ----------------------------------------------------------------------------

    async def _kill(self, fault: Fault, node: SimNode) -> None:
        if node.is_up:
            node.crash(power=False)
            await trio.sleep(fault.lasts_s)
            await node.start()

    async def _power(self, fault: Fault, node: SimNode) -> None:
        if node.is_up:
            node.crash(power=True)
            await trio.sleep(fault.lasts_s)
            await node.start()

    async def _stop_cleanly(self, fault: Fault, node: SimNode) -> None:
        if node.is_up:
            await node.stop()
            await trio.sleep(fault.lasts_s)
            await node.start()

    async def _freeze(self, fault: Fault, node: SimNode) -> None:
        process = node.process
        if not process.is_stopped:
            process.stop()
            await trio.sleep(fault.lasts_s)
            process.go_on()

    async def _kill_client(self, fault: Fault, _: SimNode) -> None:
        self._clients[fault.client].die()

    async def _die_with_answers(self, fault: Fault, _: SimNode) -> None:
        """Kill a master whose speculative replies never reach etcd, and perhaps its successors and clients.

        The clients act at once; the last one killed stays away for the fault's time.
        """
        random = self._random
        killed: list[SimNode] = []
        while master := next((node for node in self._nodes if node.epoch and node.is_up), None):
            links = [(master.name, ETCD), (ETCD, master.name)]
            for link in links:
                self._network.cut(*link)
            if not killed:
                stirred = self._clients if fault.amount < 0.3 else [self._clients[fault.client]]
                for _wave in range(6):
                    for client in stirred:
                        client.stir.notify()
                    await trio.sleep(random.random() * 0.2)
                if fault.amount > 0.7:
                    self._clients[fault.client].die()
            master.crash(power=False)
            for link in links:
                self._network.mend(*link)
            killed.append(master)
            if len(killed) == len(self._nodes) - 1 or random.random() < 0.5:
                break
            with trio.move_on_after(USURP_MAX_S):
                while not any(node.epoch for node in self._nodes):
                    await self._etcd.changed.wait()
                await trio.sleep(random.choice((0.01, 0.1, 1.0, 4.0)) * random.random())
        for node in killed[:-1]:
            await node.start()
        await trio.sleep(fault.lasts_s)
        for node in killed[-1:]:
            await node.start()

    async def _miss_a_master(self, fault: Fault, node: SimNode) -> None:
        """Make a client keep entries that must not be replayed, because another master served since."""
        client = self._clients[fault.client]
        master = next((each for each in self._nodes if each.epoch and each.is_up), node)
        links = [(master.name, ETCD), (ETCD, master.name)]
        for link in links:
            self._network.cut(*link)
        client.stir.notify()
        await trio.sleep(0.3 + self._random.random())
        apart = [
            link for each in self._nodes for link in ((client.name, each.name), (each.name, client.name))
        ]
        for link in apart:
            self._network.cut(*link)
        master.crash(power=False)
        for link in links:
            self._network.mend(*link)
        await trio.sleep(LEASE_S + 3.0 + self._random.random() * 4)
        for other in self._clients:
            if other is not client:
                other.stir.notify()
        await trio.sleep(self._random.random())
        for each in self._nodes:
            if each.epoch and each is not master:
                each.crash(power=False)
        for link in apart:
            self._network.mend(*link)
        await trio.sleep(min(fault.lasts_s, 2.0))
        for each in self._nodes:
            await each.start()

    # --- links --------------------------------------------------------------------------------

    async def _cut(self, links: list[tuple[str, str]], lasts_s: float) -> None:
        for link in links:
            self._network.cut(*link)
        await trio.sleep(lasts_s)
        for link in links:
            self._network.mend(*link)

    async def _cut_etcd(self, fault: Fault, node: SimNode) -> None:
        await self._cut([(node.name, ETCD), (ETCD, node.name)], fault.lasts_s)

    async def _cut_etcd_one_way(self, fault: Fault, node: SimNode) -> None:
        link = (node.name, ETCD) if fault.client % 2 else (ETCD, node.name)
        await self._cut([link], fault.lasts_s)

    async def _flap_etcd(self, fault: Fault, node: SimNode) -> None:
        ends_s = trio.current_time() + fault.lasts_s
        while trio.current_time() < ends_s:
            await self._cut([(node.name, ETCD), (ETCD, node.name)], self._random.random())
            await trio.sleep(self._random.random() * 0.3)

    async def _cut_client(self, fault: Fault, node: SimNode) -> None:
        client = self._clients[fault.client].name
        await self._cut([(client, node.name), (node.name, client)], fault.lasts_s)

    async def _cut_client_one_way(self, fault: Fault, node: SimNode) -> None:
        client = self._clients[fault.client].name
        link = (client, node.name) if fault.amount < 0.3 else (node.name, client)
        await self._cut([link], fault.lasts_s)

    async def _lose_client(self, fault: Fault, _: SimNode) -> None:
        """Cut a client off from all nodes until its leases are over and others may have them."""
        client = self._clients[fault.client].name
        links = [link for node in self._nodes for link in ((client, node.name), (node.name, client))]
        await self._cut(links, LEASE_S + 2.0 + fault.lasts_s)

    async def _forget_connections(self, fault: Fault, node: SimNode) -> None:
        """A firewall between a client and a node restarts: only new connections work."""
        self._network.lost(self._clients[fault.client].name, node.name)

    async def _lose_delegated_commands(self, fault: Fault, node: SimNode) -> None:
        """Cut the first client off right after a delegated operation, and perhaps kill the master.

        The client comes back at once, when its caches have expired, or when its session has expired.
        Meanwhile all mounts ask for the entries that this client changed.
        """
        client, random = self._clients[0], self._random
        with trio.move_on_after(DELEGATED_MAX_S):
            await client.answered_itself.wait()
        links = [
            link for each in self._nodes for link in ((client.name, each.name), (each.name, client.name))
        ]
        for link in links:
            self._network.cut(*link)
        for _wave in range(4):
            client.stir.notify()
            await trio.sleep(random.random() * 0.1)
        for mount in self._clients:
            mount.suspicion.notify()
        async with trio.open_nursery() as nursery:
            if fault.amount < 0.7:
                nursery.start_soon(self._kill, fault, next((n for n in self._nodes if n.epoch), node))
            await trio.sleep(random.random() * 2 * LEASE_S)
            for each in self._nodes:
                self._network.lost(client.name, each.name)
            for link in links:
                self._network.mend(*link)

    async def _after_close(self) -> SimMount:
        """Return the first mount about when it has closed a file that a node holds, and before its pack."""
        client = self._clients[0]
        with trio.move_on_after(DELEGATED_MAX_S):
            await client.sent_to_holder.wait()
        await trio.sleep(self._random.random() * self._random.choice((0.0, 0.01, 0.15)))
        return client

    async def _die_after_close(self, _: Fault, __: SimNode) -> None:
        (await self._after_close()).die()

    async def _lose_holder(self, fault: Fault, node: SimNode) -> None:
        """The holder of a closed file dies, hangs, stops or is cut off. Sometimes the mount dies, too."""
        client = await self._after_close()
        holder = next((each for each in self._nodes if each.address == client.holder), node)
        if fault.amount > 0.7:
            client.die()
        does = self._random.choice((self._kill, self._freeze, self._stop_cleanly, self._isolate))
        await does(fault, holder)

    async def _isolate(self, fault: Fault, node: SimNode) -> None:
        others = [ETCD, *(client.name for client in self._clients)]
        links = [(node.name, other) for other in others] + [(other, node.name) for other in others]
        await self._cut(links, fault.lasts_s)

    async def _usurp(self, fault: Fault, node: SimNode) -> None:
        """Cut the master off until another wins, who then stands still: the old one may think it goes on."""
        links = [(node.name, ETCD), (ETCD, node.name)]
        for link in links:
            self._network.cut(*link)
        winner = None
        with trio.move_on_after(USURP_MAX_S):
            while winner is None:
                await self._etcd.changed.wait()
                winner = next(
                    (other for other in self._nodes if other.is_elected and other is not node), None
                )
        if winner is not None:
            await trio.sleep(self._random.expovariate(1 / 0.005))
            winner.process.stop()
        for link in links:
            self._network.mend(*link)
        if winner is not None:
            process = winner.process
            await trio.sleep(min(fault.lasts_s, 3.0))
            process.go_on()

    async def _bad_weather(self, fault: Fault, _: SimNode) -> None:
        weather = Weather(
            delay_s=0.002 + 0.3 * fault.amount**2,
            slow_share=0.2,
            slow_s=4.0,
            lost_share=0.2 * fault.amount,
            doubled_share=0.1,
        )
        self._weathers.append(weather)
        self._network.weather = weather
        await trio.sleep(fault.lasts_s)
        self._weathers.remove(weather)
        self._network.weather = self._weathers[-1]

    # --- etcd, clocks, disks ------------------------------------------------------------------

    async def _no_quorum(self, fault: Fault, _: SimNode) -> None:
        self._quorum_faults += 1
        self._etcd.lose_quorum()
        await trio.sleep(fault.lasts_s)
        self._quorum_faults -= 1
        if not self._quorum_faults:
            self._etcd.find_quorum()

    async def _compact(self, _: Fault, __: SimNode) -> None:
        self._etcd.store.compact(self._etcd.store.revision)

    async def _jump_wall(self, fault: Fault, node: SimNode) -> None:
        node.process.clock.jump_wall((fault.amount - 0.5) * 10_000)

    async def _jump_boot(self, fault: Fault, node: SimNode) -> None:
        node.process.clock.jump_boot(fault.lasts_s)

    async def _full_disk(self, fault: Fault, node: SimNode) -> None:
        node.disk.fill()
        await trio.sleep(fault.lasts_s)
        node.disk.free()

    async def _stir(self, fault: Fault, _: SimNode) -> None:
        """Not a fault: a script makes the programs of a mount, or of ALL_CLIENTS, act at the right moment."""
        clients = self._clients if fault.client == ALL_CLIENTS else [self._clients[fault.client]]
        for client in clients:
            client.scripted = fault.operation
        ends_s = trio.current_time() + fault.lasts_s
        while trio.current_time() < ends_s:
            for client in clients:
                client.stir.notify()
            await trio.sleep(STIR_EVERY_S)

    async def _checkpoint(self, _: Fault, node: SimNode) -> None:
        """Not a fault, but a moment when much can go wrong."""
        node.take_checkpoint()
