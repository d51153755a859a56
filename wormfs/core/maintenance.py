"""Planned stops of nodes: when a maintenance counts, and for which disks it holds back repair. Pure."""

from collections.abc import Iterable

from wormfs.core.events import NodeMaintenanceSet

MAINTENANCE_MAX_S = 7 * 86400
_CLOCK_SKEW_NS = 3600 * 10**9


def left_s(window: NodeMaintenanceSet, now_ns: int) -> float:
    """The time until a maintenance expires; negative: since it did.

    A clock that is set back must not hold back repair for years, so a maintenance from the future is over.
    """
    if now_ns < window.since_ns - _CLOCK_SKEW_NS:
        return float("-inf")
    return (window.until_ns - now_ns) / 1e9


def in_maintenance(windows: Iterable[NodeMaintenanceSet], now_ns: int) -> dict[int, NodeMaintenanceSet]:
    """Those that have not expired, by node."""
    return {each.node: each for each in windows if left_s(each, now_ns) > 0}
