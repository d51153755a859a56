"""The workloads of `make bench-peers`. Each starts on an empty system, and has its own geometric mean."""

from collections.abc import Sequence

from benches import daybench

STANDARD, SIZES, DAY, MOVE = "standard", "sizes", "day", "move"
PARTS: dict[str, tuple[str, ...]] = {
    STANDARD: ("seq", "small", "tar", "team"),
    SIZES: (SIZES,),
    DAY: tuple(daybench.PARTS),
    MOVE: (MOVE,),
}
NAMES = tuple(dict.fromkeys(name for workload, parts in PARTS.items() for name in (workload, *parts)))


def chosen(names: Sequence[str]) -> dict[str, list[str]]:
    """The parts that these names ask for, by workload. A workload's name stands for all its parts."""
    asked = {
        workload: [part for part in parts if part in names or workload in names]
        for workload, parts in PARTS.items()
    }
    return {workload: parts for workload, parts in asked.items() if parts}
