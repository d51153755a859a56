"""The fake network: packets between named machines, delayed, lost, doubled, reordered, cut off.

A packet is a function called at its arrival. `send` carries one as UDP does, and may lose it; `stream` gives
what TCP gives: packets of one direction arrive once, in the order they were sent, however long that takes.
One that meets a cut link waits and comes some time after the link is whole again: TCP sends again for a
long time, with growing pauses.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import trio

from wormfs.core.errors import WormError
from wormfs.sim.signals import Signal
from wormfs.sim.trace import RunTrace

HELD_SHARE = 0.4
"""The share of packets without a stream that a cut link delays. The others are lost."""
RESEND_S = 0.2
"""TCP sends a lost packet again after this time."""
LOST_S = 10.0
"""TCP gives a connection up when nothing passed for so long."""
Arrive = Callable[[], None]


@dataclass
class Weather:
    """How the whole network is just now; shares are probabilities for each packet."""

    delay_s: float = 0.002  # mean
    slow_share: float = 0.02
    slow_s: float = 0.5  # at most, of a slow packet
    lost_share: float = 0.0
    doubled_share: float = 0.01
    stuck_share: float = 0.002  # of packets of streams: TCP gets them through after seconds only
    stuck_s: float = 8.0  # at most


@dataclass
class Box[T]:
    """Where an answer arrives; the first one counts."""

    arrived: trio.Event = field(default_factory=trio.Event)
    answer: T | WormError | None = None

    def put(self, answer: T | WormError) -> None:
        """The answer is here."""
        if not self.arrived.is_set():
            self.answer = answer
            self.arrived.set()


class Network:
    """Links are directed: (from, to). `changed` is notified when a link is cut or mended."""

    def __init__(self, random: Random, trace: RunTrace, later: Callable[[float, Arrive], None]) -> None:
        """`later` calls a function after so many seconds."""
        self.weather = Weather()
        self.changed = Signal()
        self.packet_count = 0
        self.random = random
        self.lost: Callable[[str, str], None] = lambda _source, _target: None
        """Called when a link was cut for LOST_S."""
        self._trace = trace
        self._later = later
        self._cut: dict[tuple[str, str], int] = {}  # how many faults cut the link
        self._cut_since_s: dict[tuple[str, str], float] = {}
        self._held: dict[tuple[str, str], list[tuple[float, Arrive]]] = {}  # since when, by cut link

    # --- links --------------------------------------------------------------------------------

    def cut(self, source: str, target: str) -> None:
        """Let nothing pass in this direction."""
        link = source, target
        count = self._cut[link] = self._cut.get(link, 0) + 1
        if count == 1:
            since_s = self._cut_since_s[link] = trio.current_time()
            self._later(LOST_S, lambda: self._look_if_lost(link, since_s))
        self.changed.notify()

    def _look_if_lost(self, link: tuple[str, str], since_s: float) -> None:
        if link in self._cut and self._cut_since_s[link] == since_s:
            self.lost(*link)

    def mend(self, source: str, target: str) -> None:
        """Take one cut() back."""
        link = source, target
        self._cut[link] -= 1
        if self._cut[link]:
            return
        del self._cut[link]
        for met_s, arrive in self._held.pop(link, ()):
            pause_s = self.random.random() * (trio.current_time() - met_s)
            self._later(self.delay_s() + pause_s, arrive)
        self.changed.notify()

    def is_cut(self, source: str, target: str) -> bool:
        """Whether nothing passes now."""
        return (source, target) in self._cut

    def delay_s(self) -> float:
        """How long a packet takes now."""
        weather, random = self.weather, self.random
        if random.random() < weather.slow_share:
            return random.random() * weather.slow_s
        return random.expovariate(1 / weather.delay_s)

    # --- packets ------------------------------------------------------------------------------

    def send(self, source: str, target: str, arrive: Arrive, *, what: str, repeatable: bool = True) -> None:
        """Send a packet, which may be lost. `repeatable`: it may come twice."""
        weather, random = self.weather, self.random
        copies = 2 if repeatable and random.random() < weather.doubled_share else 1
        for _ in range(copies):
            self.packet_count += 1
            if random.random() < weather.lost_share:
                self._trace.note(source, f"-> {target} lost: {what}")
            else:
                self._later(self.delay_s(), lambda: self._come(source, target, arrive, what))

    def _come(self, source: str, target: str, arrive: Arrive, what: str) -> None:
        if not self.is_cut(source, target):
            arrive()
        elif self.random.random() < HELD_SHARE:
            self._hold(source, target, arrive)
        else:
            self._trace.note(source, f"-> {target} cut off: {what}")

    def _hold(self, source: str, target: str, arrive: Arrive) -> None:
        self._held.setdefault((source, target), []).append((trio.current_time(), arrive))

    def stream(self, source: str, target: str) -> Stream:
        """One direction of a new connection."""
        return Stream(self, source, target)

    def carry(self, source: str, target: str, arrive: Arrive) -> None:
        """Send a packet that is sent again until it arrives."""
        weather, random = self.weather, self.random
        self.packet_count += 1
        delay_s = self.delay_s()
        if random.random() < weather.stuck_share:
            delay_s += random.random() * weather.stuck_s
        again_s = RESEND_S
        while random.random() < weather.lost_share:
            delay_s += again_s
            again_s *= 2

        def come() -> None:
            if self.is_cut(source, target):
                self._hold(source, target, come)
            else:
                arrive()

        self._later(delay_s, come)


class Stream:
    """Packets that arrive once, in the order they were sent."""

    def __init__(self, network: Network, source: str, target: str) -> None:
        self._network = network
        self._source = source
        self._target = target
        self._sent = 0
        self._next = 0  # the number of the one that arrives next
        self._speculative: dict[int, Arrive] = {}

    def send(self, arrive: Arrive) -> None:
        """Send a packet."""
        number = self._sent
        self._sent += 1
        self._network.carry(self._source, self._target, lambda: self._come(number, arrive))

    def _come(self, number: int, arrive: Arrive) -> None:
        self._speculative[number] = arrive
        while self._next in self._speculative:
            arrive = self._speculative.pop(self._next)
            self._next += 1
            arrive()
