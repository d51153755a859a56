"""Whether a history is linearizable: some order of its calls explains every answer.

Wing and Gong's search with Lowe's memory of configurations. Each step takes a call that may be next: it began
before any of the calls that are left was answered. If the model allows the call's result, the search goes on;
if no call fits, it goes back. A call without an answer may be taken at any time after it began, or never. So
may a call whose answer was lost with its client, but not later than it was answered.

A write in doubt may be taken late, but not after writes of other clients that began after its answer.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from wormfs.sim.history import PENDING, SimulatedCall
from wormfs.sim.names_model import step

STEPS_MAX = 400_000


@dataclass(frozen=True, slots=True)
class CheckResult:
    """`reached`: the most answered calls any order explained; `stuck`: one that could not follow."""

    holds: bool
    reached: int
    stuck: tuple[SimulatedCall, ...] = ()
    undecided: bool = False


def linearizable(
    calls: list[SimulatedCall], state: Any, step: Callable[..., Any] = step, *, lost_in_order: bool = True
) -> CheckResult:
    """Search for an order of the calls, from this state on; `step` is that of the state's model.

    `lost_in_order`: of calls lost together only the last ones may be missing.
    """
    # Calls that must be explained come first: trying others early rarely helps.
    ordered = sorted(calls, key=lambda call: (not call.is_required, call.answered, call.invoked))
    wanted = sum(call.is_required for call in ordered)
    before = _before(ordered) if lost_in_order else {}
    newer = _newer_writes(ordered)
    all_wanted = (1 << wanted) - 1
    seen: set[tuple[int, tuple[object, ...]]] = set()
    stack: list[tuple[int, int, Any]] = [(0, 0, state)]
    best, stuck = -1, ()  # type: int, tuple[SimulatedCall, ...]
    steps = 0
    while stack:
        taken, newest, names = stack.pop()
        if taken & all_wanted == all_wanted:
            return CheckResult(True, wanted)
        candidates = [
            at for at in _candidates(ordered, taken, newest, wanted, before) if not newer.get(at, 0) & taken
        ]
        count = (taken & all_wanted).bit_count()
        if count > best:
            best, stuck = count, tuple(ordered[at] for at in candidates if ordered[at].is_required)
        following = []
        for at in candidates:
            steps += 1
            call = ordered[at]
            after = step(names, call.operation, call.result, f"?{at}")
            if after is None or (after is names and not call.is_answered):
                continue
            configuration = (taken | 1 << at, after.key())
            if configuration not in seen:
                seen.add(configuration)
                following.append((taken | 1 << at, max(newest, call.invoked), after))
        if steps > STEPS_MAX:
            return CheckResult(False, best, stuck, undecided=True)
        stack.extend(reversed(following))
    return CheckResult(False, best, stuck)


def _before(ordered: list[SimulatedCall]) -> dict[int, int]:
    """For each lost call: the earlier lost calls that must be there if this one is."""
    lost = [(at, call) for at, call in enumerate(ordered) if call.loss]
    return {
        at: sum(
            1 << other
            for other, earlier in lost
            if earlier.loss == call.loss and earlier.answered < call.invoked
        )
        for at, call in lost
    }


def _newer_writes(ordered: list[SimulatedCall]) -> dict[int, int]:
    """By write in doubt: the writes of others that it must not come after."""
    return {
        at: sum(
            1 << other
            for other, later in enumerate(ordered)
            if later.operation.kind != "read" and later.client != call.client and later.invoked > call.doubted
        )
        for at, call in enumerate(ordered)
        if call.doubted != PENDING and call.operation.kind != "read"
    }


def _candidates(
    ordered: list[SimulatedCall], taken: int, newest: int, wanted: int, before: dict[int, int]
) -> list[int]:
    """Calls not taken that may be next; `newest`: the last moment at which one of those taken was begun."""
    first_answer = next((ordered[at].answered for at in range(wanted) if not taken >> at & 1), None)
    found = []
    for at, call in enumerate(ordered):
        if taken >> at & 1 or (first_answer is not None and call.invoked >= first_answer):
            continue
        if call.loss and (call.answered < newest or before.get(at, 0) & ~taken):
            continue
        found.append(at)
    return found
