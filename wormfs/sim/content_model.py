"""A simple model of one block of a file: a number, 0 in a hole. Uses no code of WormFS.

  write(block, number) -> ()      read(block) -> (number,)

An error is ("error", kind): nothing was done.
"""

from typing import NamedTuple

from wormfs.sim.history import SimulatedOperation


class Block(NamedTuple):
    """One state of the block."""

    number: int = 0

    def key(self) -> tuple[object, ...]:
        """Equal for equal states, and hashable."""
        return self


def step(state: Block, operation: SimulatedOperation, told: tuple[object, ...], _: str) -> Block | None:
    """The state after an operation with this result; None if it is impossible (see names_model.step)."""
    if told[:1] == ("error",):
        return state
    if operation.kind == "read":
        return state if told in ((), state) else None
    number = operation.arguments[1]
    assert isinstance(number, int)
    return state if number == state.number else Block(number)
