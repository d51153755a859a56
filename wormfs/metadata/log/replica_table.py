"""What the master knows about the replicas: the entries that each has applied, and holds durably.

A new master starts without this knowledge.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

HOLDERS = 3
"""An entry may leave etcd when this many replicas hold it durably, or all when there are fewer."""
FRESH_S = 10.0
"""A replica that has sent no report for longer does not count: its disks may be gone."""
LAG_S = 5.0
"""Every replica should hold the entries that were committed longer ago."""


def majority_of(replica_count: int) -> int:
    """How many replicas must hold an entry when etcd is short of space: a majority, at most HOLDERS."""
    return min(HOLDERS, replica_count // 2 + 1)


@dataclass(frozen=True, slots=True)
class ReplicaView:
    """A replica, for people."""

    name: str
    online: bool
    applied: int
    durable: int
    lags: bool


@dataclass(slots=True)
class _Heard:
    applied: int
    durable: int
    at_s: float


class ReplicaTable:
    """The last report of each replica. After an election every replica reports anew."""

    def __init__(self, clock_s: Callable[[], float], servers: Callable[[], Mapping[str, int]] = dict) -> None:
        """`clock_s`: seconds that never go back. `servers`: gives the server of each node, by name."""
        self._servers = servers
        self._clock_s = clock_s
        self._begun_s = clock_s()
        self._known: tuple[str, ...] = ()
        self._heard: dict[str, _Heard] = {}
        self._past: deque[tuple[float, int]] = deque()  # when an entry was committed, by samples

    def set_known(self, names: Iterable[str]) -> None:
        """Set the names of all replicas, whether online or not."""
        self._known = tuple(sorted(names))

    def acknowledge(self, name: str, *, applied: int, durable: int) -> None:
        """Take a replica's report. It may show less than before, when the replica lost its disks."""
        self._heard[name] = _Heard(applied, durable, self._clock_s())

    def sample(self, committed: int) -> None:
        """Note where the log ends now: later these samples show which replicas lag."""
        now_s = self._clock_s()
        self._past.append((now_s, committed))
        while len(self._past) > 1 and self._past[1][0] <= now_s - LAG_S:
            self._past.popleft()

    def reporting(self) -> set[str]:
        """The names of all replicas that have reported lately, whether they are known or not."""
        limit_s = self._clock_s() - FRESH_S
        return {name for name, heard in self._heard.items() if heard.at_s >= limit_s}

    def _fresh(self) -> dict[str, _Heard]:
        limit_s = self._clock_s() - FRESH_S
        heard = self._heard
        return {name: heard[name] for name in self._known if name in heard and heard[name].at_s >= limit_s}

    @property
    def needed(self) -> int:
        """How many replicas must hold an entry durably before it may leave etcd."""
        return min(HOLDERS, len(self._known))

    @property
    def majority(self) -> int:
        """How many are enough when etcd is short of space."""
        return min(self.needed, majority_of(len(self._known)))

    def held(self, count: int) -> int:
        """The last entry that `count` replicas hold durably; 0 while too few replicas report."""
        durable = sorted((heard.durable for heard in self._fresh().values()), reverse=True)
        return durable[count - 1] if 0 < count <= len(durable) else 0

    def held_on_servers(self) -> int:
        """The last entry that HOLDERS servers hold durably, or all servers when there are fewer."""
        servers, fresh = self._servers(), self._fresh()
        best: dict[int | str, int] = {}
        for name in self._known:
            server = servers.get(name, name)
            best[server] = max(best.get(server, 0), fresh[name].durable if name in fresh else 0)
        return min(sorted(best.values())[-HOLDERS:], default=0)

    def applied(self) -> list[int]:
        """The last entry that each online replica has applied."""
        return [heard.applied for heard in self._fresh().values()]

    def _expected(self) -> int:
        at_s, sequence = self._past[0] if self._past else (self._clock_s(), 0)
        return sequence if at_s <= self._clock_s() - LAG_S else 0

    @property
    def settling(self) -> bool:
        """True if the mastership is so young that some replicas may not have reported yet."""
        return self._clock_s() < self._begun_s + LAG_S

    def holding(self) -> int:
        """How many replicas hold all entries durably, except those of the last seconds."""
        return sum(heard.durable >= self._expected() for heard in self._fresh().values())

    def silent_s(self, name: str) -> float:
        """The time since a replica's last report; 0 if it has sent none."""
        return self._clock_s() - self._heard[name].at_s if name in self._heard else 0.0

    def views(self) -> list[ReplicaView]:
        """Every replica there is."""
        fresh = self._fresh()
        made = []
        for name in self._known:
            heard = self._heard.get(name)
            online = name in fresh
            applied, durable = (heard.applied, heard.durable) if heard else (0, 0)
            made.append(ReplicaView(name, online, applied, durable, online and durable < self._expected()))
        return made
