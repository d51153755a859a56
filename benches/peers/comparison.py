"""The rounds of several file systems, their medians, our ratios to the peers, and their geometric means."""

from dataclasses import dataclass, field
from statistics import geometric_mean
from typing import Any, NamedTuple

from benches.peers.systems import ALL_PEERS, IN_SHARE, OURS
from benches.peers.workloads import STANDARD
from benches.results import figure, markdown_table
from benches.rows import Row, medians


class Mean(NamedTuple):
    """The geometric mean of a system's ratios to a peer, over the rows of a workload that both have."""

    workload: str
    system: str
    peer: str
    ratio: float
    rows: int
    rows_behind: int


@dataclass(slots=True)
class Comparison:
    """All that a run has measured so far, by system."""

    rounds: dict[str, list[dict[str, Row]]] = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    workloads: dict[str, str] = field(default_factory=dict)
    """By row. Other rows are of the standard workload."""
    failovers: dict[str, int] = field(default_factory=dict)
    """Of our systems, in all rounds together."""

    def rows(self, system: str) -> dict[str, Row]:
        """The median of each row; nothing if the system was not measured."""
        return medians(self.rounds.get(system, []))

    def rates(self, system: str) -> dict[str, float]:
        """The values of `rows`."""
        return {name: row.value for name, row in self.rows(system).items()}

    def rows_of(self, workload: str) -> list[str]:
        """The names of a workload's rows that any system has."""
        return [name for name in self._units() if self.workloads.get(name, STANDARD) == workload]

    def ratios_to(self, system: str, peer: str) -> dict[str, float]:
        """For each row that both have: the system's median divided by the peer's."""
        theirs = self.rates(peer)
        return {
            name: rate / theirs[name]
            for name, rate in self.rates(system).items()
            if rate > 0 and theirs.get(name, 0) > 0
        }

    def ratios(self) -> dict[str, dict[str, float]]:
        """For each of our systems and each row: its median divided by the best median of a peer."""
        lowest: dict[str, dict[str, float]] = {}
        for system, peer in self._pairs():
            own = lowest.setdefault(system, {})
            for name, ratio in self.ratios_to(system, peer).items():
                own[name] = min(ratio, own.get(name, ratio))
        return lowest

    def means(self) -> list[Mean]:
        """For each workload, each of our systems, and each peer."""
        found = []
        for workload in self._workloads():
            for system, peer in self._pairs():
                of_all = self.ratios_to(system, peer)
                if ratios := [of_all[name] for name in self.rows_of(workload) if name in of_all]:
                    behind = sum(ratio < 1 for ratio in ratios)
                    found.append(Mean(workload, system, peer, geometric_mean(ratios), len(ratios), behind))
        return found

    def as_json(self) -> dict[str, Any]:
        """Everything, in plain types."""
        return {
            "versions": self.versions,
            "medians": {system: self.rates(system) for system in self.rounds},
            "ratios": self.ratios(),
            "geometric_means": [mean._asdict() for mean in self.means()],
            "details": {
                system: {name: dict(row.details) for name, row in self.rows(system).items() if row.details}
                for system in self.rounds
            },
            "failovers": self.failovers,
            "rounds": {
                system: [{name: row.value for name, row in rows.items()} for rows in rounds]
                for system, rounds in self.rounds.items()
            },
            "problems": self.problems,
        }

    def as_markdown(self) -> str:
        """The tables, and below them versions, numbers of rounds and failures."""
        tables = [*map(self._rates_table, self._workloads()), *self._means_table(), *self._details_tables()]
        counts = ", ".join(
            f"{each} {self.versions[each]}: {len(self.rounds[each])}" for each in self._systems()
        )
        notes = [
            *([f"Medians. Rounds of {counts}.\n"] if counts else []),
            *(f"Failovers of {system}: {count}.\n" for system, count in self.failovers.items()),
            *(f"Failed: {problem}\n" for problem in self.problems),
        ]
        return "\n".join([*tables, *notes])

    def _systems(self) -> list[str]:
        return [system for system in (*OURS, IN_SHARE, *ALL_PEERS) if system in self.rounds]

    def _pairs(self) -> list[tuple[str, str]]:
        systems = self._systems()
        return [
            (ours, peer) for ours in systems if ours not in ALL_PEERS for peer in systems if peer in ALL_PEERS
        ]

    def _units(self) -> dict[str, str]:
        return {name: row.unit for each in self._systems() for name, row in self.rows(each).items()}

    def _workloads(self) -> list[str]:
        return list(dict.fromkeys(self.workloads.get(name, STANDARD) for name in self._units()))

    def _rates_table(self, workload: str) -> str:
        units, rates = self._units(), {system: self.rates(system) for system in self._systems()}
        ratios = {f"{system} / {peer}": self.ratios_to(system, peer) for system, peer in self._pairs()}
        lines = [
            [
                f"{name}, {units[name]}",
                *(figure(each[name]) if name in each else "" for each in rates.values()),
                *(f"{each[name]:.2f}" if name in each else "" for each in ratios.values()),
            ]
            for name in self.rows_of(workload)
        ]
        return markdown_table(["row", *rates, *ratios], lines)

    def _means_table(self) -> list[str]:
        lines = [
            [
                f"{each.workload}: {each.system} / {each.peer}",
                f"{each.ratio:.2f}",
                f"{each.rows_behind} of {each.rows}",
            ]
            for each in self.means()
        ]
        return [markdown_table(["workload", "geometric mean", "rows behind"], lines)] if lines else []

    def _details_tables(self) -> list[str]:
        """Rows with the same kinds of details share a table. The disks' counts are for one unit of work."""
        tables: dict[tuple[str, ...], list[list[str]]] = {}
        rows = {system: self.rows(system) for system in self._systems()}
        for name, unit in self._units().items():
            for system, own in rows.items():
                if name in own and (details := own[name].details):
                    each = f", one {unit.removesuffix('/s')}" if unit[0].isalpha() else ""
                    line = [f"{name}{each}: {system}", *map(figure, details.values())]
                    tables.setdefault(tuple(details), []).append(line)
        return [markdown_table(["row", *head], lines) for head, lines in tables.items()]
