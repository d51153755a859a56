"""Checks that the log has every change that was answered.

Only the last changes of a client may be missing, if the client died or got a report of the loss.

No two files may have the same inode number, even if the first one was lost: a program may still have it open.
"""

from collections.abc import Collection

from wormfs.sim.history import SimulatedCall

Key = tuple[int, int]  # session, operation

_CHANGES = ("link", "unlink", "rmdir")
_EXCLUSIVE = 3  # the argument of a create


def _changes(call: SimulatedCall) -> bool:
    """Whether the result of a call needs an entry in the log."""
    kind, result = call.operation.kind, call.result
    if not call.is_answered or not call.key[1] or result[:1] == ("error",):
        return False
    return kind in _CHANGES or (kind == "create" and bool(call.operation.arguments[_EXCLUSIVE]))


def broken_promises(calls: list[SimulatedCall], done: Collection[Key]) -> list[str]:
    """Return the broken promises. `done`: all operations in etcd's log at the end."""
    problems = []
    changes = [call for call in calls if _changes(call)]
    missing = [call for call in changes if call.key not in done]
    for call in missing:
        if not call.loss:
            problems.append(f"{call} was answered, and is not in the log")
            continue
        later = next(
            (
                other
                for other in changes
                if other.loss == call.loss and other.invoked > call.answered and other.key in done
            ),
            None,
        )
        if later is not None:
            problems.append(f"{call} is lost, and {later} behind it is not")
    made: dict[object, SimulatedCall] = {}
    for call in changes:
        if call.operation.kind == "create" and made.setdefault(call.result[0], call) is not call:
            problems.append(f"{call} was given the number of {made[call.result[0]]}")
    return problems
