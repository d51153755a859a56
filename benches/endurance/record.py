"""What a long run has measured, and whether it meets the goals. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from statistics import median
from typing import Any, NamedTuple

from benches.results import figure, markdown_table

MIB = 1 << 20
TENTHS = 10
RATE_FACTOR = 2.0
"""The fastest tenth of a run, divided by the slowest."""
SPACE_FACTOR = 1.25
"""The space on the data disks, divided by what the policy needs."""
MEMORY_FACTOR, MEMORY_SLACK_BYTES = 1.1, 32 * MIB
"""A process may grow so much from the second quarter of the run to the last. In the first its caches fill."""
CALM_S, CALM_SHARE = 60.0, 0.01
"""Space has settled when it has changed by less than this share in this time."""


class Work(NamedTuple):
    """What a step of a load has done."""

    operations: int = 0
    written_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Sample:
    """A step, and the cluster after it. Space is what the cluster has taken since it was empty."""

    at_s: float
    took_s: float
    operations: int
    written_bytes: int
    needed_bytes: int
    """By the policy, for the bytes of all files and snapshots. What they share counts once."""
    data_disks_bytes: int
    system_disks_bytes: int
    failovers: int
    memory_bytes: Mapping[str, int]
    """By process."""

    @property
    def space_factor(self) -> float:
        return self.data_disks_bytes / self.needed_bytes


def rate(samples: Sequence[Sample]) -> float:
    """Operations a second."""
    return sum(each.operations for each in samples) / sum(each.took_s for each in samples)


@dataclass(slots=True)
class Record:
    """One load on one cluster. It has `planned_steps` steps, a multiple of ten, and then it is idle."""

    unit: str
    planned_steps: int
    steps: list[Sample] = field(default_factory=list)
    idle: list[Sample] = field(default_factory=list)
    checked_files: int = 0
    problems: list[str] = field(default_factory=list)

    def tenths(self) -> list[list[Sample]]:
        """The steps of each tenth that is complete."""
        size = self.planned_steps // TENTHS
        return [self.steps[end - size : end] for end in range(size, len(self.steps) + 1, size)]

    def has_settled(self) -> bool:
        """Whether the space meets its goal, and has stopped changing."""
        last = self.idle[-1]
        earlier = [each for each in self.idle if each.at_s <= last.at_s - CALM_S]
        if not earlier or last.space_factor > SPACE_FACTOR:
            return False
        since = [each.data_disks_bytes + each.system_disks_bytes for each in self.idle[len(earlier) - 1 :]]
        return max(since) - min(since) < CALM_SHARE * last.needed_bytes

    def missed(self) -> list[str]:
        """A line for each failure, and for each goal that the run misses."""
        lines = list(self.problems)
        if not self.idle:
            return lines or ["the run did not end"]
        rates, last = [rate(tenth) for tenth in self.tenths()], self.idle[-1]
        if max(rates) > RATE_FACTOR * min(rates):
            lines.append(f"rates range from {figure(min(rates))} to {figure(max(rates))} {self.unit}")
        for name, (early, late) in self._memory_by_process().items():
            if late > MEMORY_FACTOR * early + MEMORY_SLACK_BYTES:
                lines.append(f"{name} grew from {early / MIB:,.0f} to {late / MIB:,.0f} MiB")
        if last.space_factor > SPACE_FACTOR:
            lines.append(f"the data disks hold {last.space_factor:.2f} times what the policy needs")
        if last.failovers:
            lines.append(f"{last.failovers} failovers")
        return lines

    def _memory_by_process(self) -> dict[str, tuple[float, float]]:
        """The medians of the second quarter and of the last, for the processes that ran all the time."""
        count = len(self.steps)
        second, last = self.steps[count // 4 : count // 2], self.steps[count * 3 // 4 :]
        return {
            name: (
                median(each.memory_bytes[name] for each in second),
                median(each.memory_bytes[name] for each in last),
            )
            for name in second[0].memory_bytes
            if all(name in each.memory_bytes for each in (*second, *last))
        }

    def as_json(self) -> dict[str, Any]:
        """Everything, in plain types."""
        return {**asdict(self), "rates": [rate(tenth) for tenth in self.tenths()], "missed": self.missed()}

    def as_markdown(self) -> str:
        """A table of rates and space, a table of memory, and the verdict."""
        periods = {str(number): tenth for number, tenth in enumerate(self.tenths(), 1)}
        if self.idle:
            periods[f"{self.idle[-1].at_s - self.steps[-1].at_s:.0f} s idle"] = self.idle
        space = ("needed, MiB", "data disks, MiB", "system disks, MiB", "data disks / needed", "all / needed")
        rates = markdown_table(
            ["tenth", self.unit, "written, MiB/s", "failovers", *space],
            [[name, *_cells(samples)] for name, samples in periods.items()],
        )
        ends = [samples[-1].memory_bytes for samples in periods.values()]
        memory = markdown_table(
            ["memory after each tenth, MiB", *periods],
            [
                [name, *(f"{each[name] / MIB:,.0f}" if name in each else "" for each in ends)]
                for name in sorted({name for each in ends for name in each})
            ],
        )
        verdict = "".join(f"Missed: {line}\n" for line in self.missed()) or "All goals hold.\n"
        return f"{rates}\n{memory}\nFiles whose bytes were checked: {self.checked_files:,}.\n{verdict}"


def _cells(samples: Sequence[Sample]) -> list[str]:
    last, took_s = samples[-1], sum(each.took_s for each in samples)
    written_mib = sum(each.written_bytes for each in samples) / MIB
    space = (last.needed_bytes, last.data_disks_bytes, last.system_disks_bytes)
    return [
        *([figure(rate(samples)), figure(written_mib / took_s)] if took_s else ["", ""]),
        str(last.failovers),
        *(f"{each / MIB:,.0f}" for each in space),
        f"{last.space_factor:.2f}",
        f"{(last.data_disks_bytes + last.system_disks_bytes) / last.needed_bytes:.2f}",
    ]
