"""Scripted schedules of faults. Each sets up, several times, the situation in which some planted bugs show.

Mounts are numbered as in `World`: those for names, then for locks, then for files, and the reader last.
"""

from wormfs.sim.faults import Fault

LENGTH_S = 24.0
ONE_MOUNT, MOUNT_DIES, OTHER_NODE = 0.5, 0.8, 0.9
"""Values of `Fault.amount`. Below 0.6 a fault hits the master."""


def step(after_s, kind, lasts_s=0.0, *, mount=0, amount=0.0):
    return Fault(after_s, kind, 0, mount, lasts_s, amount)


def repeated(every_s, *steps, mounts=1):
    """The steps again and again, each time for the next of so many mounts."""
    return tuple(
        Fault(
            3.0 + turn * every_s + each.at_s,
            each.kind,
            turn % 3,
            each.client + turn % mounts,
            each.lasts_s,
            each.amount,
        )
        for turn in range(round(LENGTH_S / every_s))
        for each in steps
    )


def busy(after_s, lasts_s=0.3):
    """The programs of all mounts act now, without their pauses."""
    return step(after_s, "stir", lasts_s)


NO_FAULT = (step(LENGTH_S, "checkpoint"),)
FAILOVERS = repeated(9, busy(0), step(0.15, "kill", 1.0), busy(2.5))
USURPERS = repeated(9, step(0, "usurp", 2.0), busy(0.05))
ETCD_REPLIES_LOST = repeated(6, step(0, "cut_etcd_one_way", 1.0), busy(0.05))
MASTER_DEPOSED = repeated(9, step(0, "cut_etcd", 5.0), busy(0.05), busy(3.5))
MASTER_DIES_WITH_ANSWERS = repeated(9, step(0, "die_with_answers", 1.0))
MOUNT_DIES_WITH_THE_MASTER = repeated(9, step(0, "die_with_answers", 1.0, amount=MOUNT_DIES), mounts=3)
REPLIES_LOST = repeated(6, step(0, "cut_client_one_way", 1.0, amount=ONE_MOUNT), busy(0.05), mounts=3)
MOUNT_MISSES_A_MASTER = repeated(20, step(0, "miss_a_master", 1.0))
MASTERS_DISK_FULL = repeated(9, step(0, "full_disk", 3.0), busy(0.1))
OWN_COMMANDS_LOST = repeated(15, step(0, "lose_own_commands", 1.0))


def cut_off(mount, lasts_s, mounts=1):
    """A mount loses its link to the master, while all programs go on."""
    steps = step(0, "cut_client", lasts_s, mount=mount), busy(0.05), busy(lasts_s - 0.5)
    return repeated(lasts_s + 4, *steps, mounts=mounts)


def lease_expires(mount, mounts=1):
    """A busy mount reaches no node for longer than its lease lasts. Then the others act, then it is back."""
    return repeated(14, busy(0), step(0.3, "lose_client", 2.0, mount=mount), busy(8.0), mounts=mounts)


def failover_without(mount):
    """The master dies while a mount reaches no node, and still trusts its caches."""
    return repeated(
        12, busy(0), step(0.5, "lose_client", mount=mount), step(0.5, "stop_cleanly", 1.0), busy(2)
    )


def connections_reset(mount):
    return repeated(3, step(0, "forget_connections", mount=mount), busy(1.5, 0.1))


def mounts_killed(first, mounts):
    return repeated(9, step(0, "kill_client", mount=first), mounts=mounts)
