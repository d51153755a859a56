"""The reported free room really fits: compared with placing stripes until none is accepted."""

from dataclasses import replace
from random import Random

import pytest

from wormfs.core.errors import WormError
from wormfs.core.placement import free_space
from wormfs.core.placement.free_space import available_bytes, space_of
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView, place_stripes
from wormfs.core.types import Policy
from wormfs.rpc.v1 import cluster_pb2

MIB = 1 << 20


def cluster(*free_mib: int, on_each: int = 1, online: bool = True) -> list[DiskView]:
    return [
        DiskView(number, number // on_each, FREE_RESERVE_BYTES + free * MIB, online=online)
        for number, free in enumerate(free_mib)
    ]


def accepted_bytes(disks: list[DiskView], policy: Policy, seed: int) -> int:
    """File bytes written, stripe by stripe, until there is no room."""
    random = Random(seed)
    free = {disk.number: disk.free_bytes for disk in disks}
    written = 0
    while True:
        try:
            (placement,) = place_stripes(
                [replace(disk, free_bytes=free[disk.number]) for disk in disks], policy, 1, random
            )
        except WormError:
            return written
        for disk in placement.disks:
            free[disk] -= policy.chunk_size_bytes
        written += placement.k * policy.chunk_size_bytes


@pytest.mark.parametrize(
    "disks",
    [
        cluster(*[400] * 6),
        cluster(*[300] * 8, on_each=2),
        cluster(100, 200, 300, 400, 500, 600),
        cluster(50, 50, 50, 50, 50, 50, 900),
    ],
)
def test_room_is_less_than_what_is_accepted_and_not_much_less(disks: list[DiskView]) -> None:
    policy = Policy(4, 2, MIB)
    accepted = min(accepted_bytes(disks, policy, seed) for seed in range(3))
    assert 0.8 * accepted < available_bytes(disks, policy) <= accepted


def test_free_space_that_is_reserved_is_no_room() -> None:
    """31 MiB free on each of six disks: 126 MiB by the policy's ratio, and nothing is accepted."""
    disks = [DiskView(number, number, 31 * MIB) for number in range(6)]
    assert available_bytes(disks, Policy(4, 2, MIB)) == 0


def test_disks_on_one_file_system_share_its_room() -> None:
    policy = Policy(4, 2, MIB)
    alone = cluster(*[400] * 6)
    shared = [replace(disk, file_system="here") for disk in alone]
    assert 0.8 * 400 * 4 / 6 < available_bytes(shared, policy) / MIB < 400 * 4 / 6
    assert available_bytes(shared, policy) < available_bytes(alone, policy) / 5


def test_space_counts_each_file_system_once() -> None:
    disks = [
        cluster_pb2.DiskInfo(file_system=name, total_bytes=total, free_bytes=free)
        for name, total, free in (("a", 10, 5), ("b", 20, 7), ("a", 10, 4), ("", 10, 5), ("", 10, 5))
    ]
    assert space_of(disks) == (50, 21)


def test_disks_that_are_away_have_no_room() -> None:
    assert available_bytes(cluster(*[400] * 6, online=False), Policy(4, 2, MIB)) == 0


def test_a_small_change_of_free_space_shows_without_a_new_trial(monkeypatch):
    policy, tebibyte = Policy(4, 2, MIB), 1 << 20
    before = available_bytes(cluster(*[tebibyte + 1000] * 6), policy)
    monkeypatch.setattr(free_space, "place_stripes", None)
    after = available_bytes(cluster(*[tebibyte + 900] * 6), policy)
    assert 350 < (before - after) / MIB <= 400
