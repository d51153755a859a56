"""The rounds of several file systems, their medians, and our ratios to the best peer."""

from dataclasses import dataclass, field
from typing import Any

from benches.peers.systems import IN_SHARE, OURS, PEERS
from benches.results import markdown_table
from benches.rows import Row, medians


@dataclass(slots=True)
class Comparison:
    """All that a run has measured so far, by system."""

    rounds: dict[str, list[dict[str, Row]]] = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)

    def rates(self, system: str) -> dict[str, float]:
        """The median of each row; nothing if the system was not measured."""
        return {name: row.value for name, row in medians(self.rounds.get(system, [])).items()}

    def ratios(self) -> dict[str, dict[str, float]]:
        """For each of our systems and each row: its median divided by the best median of a peer."""
        peers = [self.rates(peer) for peer in PEERS if peer in self.rounds]
        return {
            system: {
                name: rate / max(peer[name] for peer in peers) for name, rate in self.rates(system).items()
            }
            for system in (*OURS, IN_SHARE)
            if peers and system in self.rounds
        }

    def as_json(self) -> dict[str, Any]:
        """Everything, in plain types."""
        return {
            "versions": self.versions,
            "medians": {system: self.rates(system) for system in self.rounds},
            "ratios": self.ratios(),
            "rounds": {
                system: [{name: row.value for name, row in rows.items()} for rows in rounds]
                for system, rounds in self.rounds.items()
            },
            "problems": self.problems,
        }

    def as_markdown(self) -> str:
        """The table, and below it versions, numbers of rounds and failures."""
        rates = {system: self.rates(system) for system in (*OURS, IN_SHARE, *PEERS) if system in self.rounds}
        ratios = self.ratios()
        units = {name: row.unit for rounds in self.rounds.values() for name, row in rounds[0].items()}
        lines = [
            [
                f"{name}, {unit}",
                *(f"{each[name]:,.0f}" for each in rates.values()),
                *(f"{each[name]:.2f}" for each in ratios.values()),
            ]
            for name, unit in units.items()
        ]
        table = markdown_table(["row", *rates, *(f"{system} / best peer" for system in ratios)], lines)
        counts = ", ".join(f"{each} {self.versions[each]}: {len(self.rounds[each])}" for each in rates)
        failures = "".join(f"\nFailed: {problem}\n" for problem in self.problems)
        return f"{table}\nMedians. Rounds of {counts}.\n{failures}"
