"""The rates of the S3 servers, and our ratios to the best peer beside the goals."""

from dataclasses import dataclass, field
from typing import Any

from benches.results import markdown_table, short_ratios
from benches.s3.load import Case
from benches.s3.systems import OURS, SYSTEMS

_GOAL_LARGE = 1.0
_GOAL_SMALL = 0.5
_METHOD = (
    "Three nodes each, on one machine with the clients. Clients send plain HTTP with unsigned payloads "
    "to one node. An object is one PUT. Caches are not dropped. Delayed ACKs are off."
)


@dataclass(slots=True)
class Report:
    """All that a run has measured. `rates` is by row, then by system; one that failed has no entry."""

    rates: dict[Case, dict[str, float]] = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)

    def ratio(self, case: Case, *, syncing_only: bool = False) -> float | None:
        """Our rate divided by the best peer's; None if either is missing."""
        rates = self.rates[case]
        peers = [rates[name] for name in rates if name != OURS and (SYSTEMS[name].syncs or not syncing_only)]
        return rates[OURS] / max(peers) if peers and OURS in rates else None

    def short(self) -> list[str]:
        """A line for each row that misses its goal."""
        ratios = {case.name: ratio for case in self.rates if (ratio := self.ratio(case)) is not None}
        return short_ratios(ratios, {case.name: _goal(case) for case in self.rates})

    def as_json(self) -> dict[str, Any]:
        """Everything, in plain types."""
        systems = {
            name: {"version": each, "setup": SYSTEMS[name].setup} for name, each in self.versions.items()
        }
        rows = {
            case.name: {
                "unit": case.unit,
                "rates": rates,
                "ratio": self.ratio(case),
                "goal": _goal(case),
                "ratio_to_syncing_peers": self.ratio(case, syncing_only=True),
            }
            for case, rates in self.rates.items()
        }
        return {"method": _METHOD, "systems": systems, "rows": rows, "problems": self.problems}

    def as_markdown(self) -> str:
        """The table, and below it each system's set-up and the failures."""
        head = ["row", *self.versions, f"{OURS} / best peer", "goal", f"{OURS} / best peer that syncs"]
        lines = [
            [
                f"{case.name}, {case.unit}",
                *(_cell(rates.get(name), ",.0f") for name in self.versions),
                _cell(self.ratio(case), ".2f"),
                _cell(_goal(case), ".1f"),
                _cell(self.ratio(case, syncing_only=True), ".2f"),
            ]
            for case, rates in self.rates.items()
        ]
        setups = [f"- {name} {version}: {SYSTEMS[name].setup}" for name, version in self.versions.items()]
        failures = [f"\nFailed: {problem}" for problem in self.problems]
        return "\n".join([markdown_table(head, lines), _METHOD, "", *setups, *failures])


def _goal(case: Case) -> float:
    return _GOAL_LARGE if case.is_large else _GOAL_SMALL


def _cell(value: float | None, form: str) -> str:
    return "-" if value is None else format(value, form)
