"""How fast the disks fill, from one sample for each hour of the last week. Pure."""

import zlib
from collections.abc import Iterable, Sequence
from itertools import pairwise

from wormfs.core.placement.free_space import space_of
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1.monitoring_pb2 import SpaceSample

HOUR_S = 3600
DAY_S = 24 * HOUR_S
WINDOW_S = 7 * DAY_S
HORIZON_S = 3650 * DAY_S
"""A later end of the space counts as never."""


def online_disks(status: cluster_pb2.StatusReply) -> list[cluster_pb2.DiskInfo]:
    """The disks that are online."""
    return [disk for disk in status.map.disks if disk.state == cluster_pb2.DISK_STATE_ONLINE]


def sample_of(status: cluster_pb2.StatusReply, now_s: int) -> list[SpaceSample]:
    """The sample for now. None while chunks are missing: their repair fills disks, and is no growth."""
    if status.missing_chunk_count:
        return []
    disks = online_disks(status)
    total_bytes, free_bytes = space_of(disks)
    key = zlib.crc32(str(sorted(disk.number for disk in disks)).encode())
    return [SpaceSample(time_s=now_s, used_bytes=max(0, total_bytes - free_bytes), disks_key=key)]


def hourly(samples: Iterable[SpaceSample], now_s: int) -> list[SpaceSample]:
    """The first sample of each hour of the last week, the oldest first."""
    first: dict[int, SpaceSample] = {}
    for sample in sorted(samples, key=lambda sample: (sample.time_s, sample.used_bytes)):
        if now_s - WINDOW_S <= sample.time_s <= now_s + HOUR_S:
            first.setdefault(sample.time_s // HOUR_S, sample)
    return list(first.values())


def growth_bytes_s(samples: Sequence[SpaceSample]) -> float:
    """The slope of the line that fits the samples best; 0 if they cover less than an hour.

    A step between samples of different disks is left out: a disk that comes or goes changes the sum.
    """
    points = [(0, 0)]
    for before, after in pairwise(samples):
        if before.disks_key == after.disks_key and after.time_s > before.time_s:
            time_s, used_bytes = points[-1]
            points.append(
                (time_s + after.time_s - before.time_s, used_bytes + after.used_bytes - before.used_bytes)
            )
    if points[-1][0] < HOUR_S:
        return 0.0
    middle_s = sum(time_s for time_s, _ in points) / len(points)
    spread = sum((time_s - middle_s) ** 2 for time_s, _ in points)
    return sum((time_s - middle_s) * used_bytes for time_s, used_bytes in points) / spread


def add_forecast(status: cluster_pb2.StatusReply, history: Iterable[SpaceSample], now_s: int) -> None:
    """Set growth_bytes_per_day and full_in_s. Like room_bytes they are for files with the root's policy."""
    policy = status.map.policy
    bytes_s = growth_bytes_s([*history, *sample_of(status, now_s)]) * policy.k / max(1, policy.k + policy.m)
    status.growth_bytes_per_day = round(bytes_s * DAY_S)
    if 0 < status.room_bytes < bytes_s * HORIZON_S:
        full_in_s = max(1, round(status.room_bytes / bytes_s))
        # The room of the disks that are away comes back when their maintenance ends.
        back_in_s = max((each.until_ns // 10**9 - now_s for each in status.maintenance), default=0)
        if not status.repair_held or full_in_s <= back_in_s:
            status.full_in_s = full_in_s
