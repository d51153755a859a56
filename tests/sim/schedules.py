"""Scripted schedules of faults. Each sets up, several times, the situation in which some planted bugs show.

Mounts are numbered as in `World`: those for names, then for locks, then for files, and the reader last.
"""

from dataclasses import replace

from wormfs.sim.faults import ALL_CLIENTS, Fault

LENGTH_S = 24.0
TO_THE_MOUNT, MOUNT_DIES, BY_NUMBER = 0.5, 0.8, 0.9
"""Values of `Fault.amount`. Below 0.6 a fault hits the master."""


def step(after_s, kind, lasts_s=0.0, *, mount=0, node=0, amount=0.0):
    return Fault(after_s, kind, node, mount, lasts_s, amount)


def busy(after_s, lasts_s=0.3):
    """The programs of all mounts act now, without their pauses."""
    return step(after_s, "stir", lasts_s, mount=ALL_CLIENTS)


def does(after_s, mount, operation, lasts_s=0.3):
    """The programs of a mount act now, and do only this kind of operation from now on."""
    return replace(step(after_s, "stir", lasts_s, mount=mount), operation=operation)


def repeated(every_s, *steps, mounts=1, length_s=LENGTH_S):
    """The steps again and again, each time for the next of so many mounts."""
    return tuple(
        replace(
            each,
            at_s=3.0 + turn * every_s + each.at_s,
            client=each.client if each.kind == "stir" else each.client + turn % mounts,
        )
        for turn in range(round(length_s / every_s))
        for each in steps
    )


def among_readers(every_s, *steps):
    """As `repeated`, for mounts 1 to 3, which have the file open. Apart from the steps they only read it."""
    return does(0, ALL_CLIENTS, "read", 0), *repeated(every_s, *steps)


NO_FAULT = (step(LENGTH_S, "checkpoint"),)
FAILOVERS = repeated(9, busy(0), step(0.15, "kill", 1.0), busy(2.5))
USURPERS = repeated(9, step(0, "usurp", 2.0), busy(0.05))
ETCD_REPLIES_LOST = repeated(6, step(0, "cut_etcd_one_way", 1.0), busy(0.05))
MASTER_DEPOSED = repeated(9, step(0, "cut_etcd", 5.0), busy(0.05), busy(3.5))
MASTER_DIES_WITH_ANSWERS = repeated(9, step(0, "die_with_answers", 1.0))
MOUNT_DIES_WITH_THE_MASTER = repeated(9, step(0, "die_with_answers", 1.0, amount=MOUNT_DIES), mounts=3)
MOUNT_MISSES_A_MASTER = repeated(
    26,
    step(0, "cut_client", 9.5, mount=1),  # else the reader holds the changes up, or replays them in time
    does(7.9, 0, "create", 0),
    step(8, "miss_a_master", 1.0),
    length_s=52,
)
MASTERS_DISK_FULL = repeated(9, step(0, "full_disk", 3.0), busy(0.1))
DELEGATED_COMMANDS_LOST = repeated(9, step(0, "lose_delegated_commands", 1.0))
MOUNT_DIES_AFTER_CLOSE = repeated(8, step(0, "die_after_close"))
MASTER_FROZEN = repeated(8, step(0, "freeze", 5.0), busy(0.5))
MASTER_HANDS_OVER = repeated(8, busy(0), step(0.5, "stop_cleanly", 1.0), busy(0.6, 1.0), length_s=48)
MODES_CHANGED = (does(0, ALL_CLIENTS, "create"), does(10, ALL_CLIENTS, "setattr"), *NO_FAULT)
REPLY_AND_RECALL_COME_TOGETHER = repeated(
    1.5,
    step(0, "cut_client_one_way", 0.6, mount=3, amount=TO_THE_MOUNT),
    does(0.01, 3, ""),
    does(0.3, ALL_CLIENTS, "rename", 0.1),
    does(1.0, 0, "create", 0.1),
)
OWNERS_REPLIES_ARE_LATE = repeated(2, step(0, "cut_client_one_way", 0.4, amount=TO_THE_MOUNT), does(0, 0, ""))
KILLED_AFTER_FSYNC = among_readers(
    12,
    does(0, 1, "write"),
    does(0.8, 1, "fsync"),
    step(1.5, "kill_client", mount=1),
    does(1.5, 1, "read", 0),
    does(10, 2, "read", 1.0),
)
WRITTEN_WHILE_A_READER_IS_AWAY = among_readers(
    24,
    does(0, 1, "read", 1.0),
    step(1.5, "lose_client", 3.0, mount=1),
    does(2, 2, "stripe"),
    does(10.5, 2, "fsync"),
    does(11, 2, "read", 0),
    does(16, 1, "read", 2.0),
)
WRITTEN_WHILE_A_WRITER_IS_AWAY = among_readers(
    24,
    does(0, 1, "write", 0.6),
    does(1, 1, "read", 0),
    step(1, "lose_client", 3.0, mount=1),
    does(2, 2, "stripe"),
    does(10, 2, "fsync"),
    does(10.5, 2, "read"),
    does(16, 1, "fsync"),
    does(18, 3, "read", 2.0),
)
PATCHED_AND_READ = among_readers(8, does(0, 2, "write"), does(0.5, 2, "fsync"), does(1, 2, "read", 1.0))
PATCHED_AND_PUNCHED = among_readers(
    8, does(0, 2, "write", 0.6), does(0.8, 2, "fsync", 0.1), does(1, 2, "punch"), does(1.5, 2, "read", 1.0)
)
WRITTEN_WITHOUT_ENOUGH_DISKS = among_readers(
    24,
    *(step(1, "kill", 20.0, node=node, amount=BY_NUMBER) for node in range(2)),
    does(16, 1, "stripe", 0.1),
    does(16.001, 1, "read", 0),  # a second write would cover the first one
    does(18, 1, "fsync", 0.1),
    does(19, 1, "read", 1.0),
)
UNLINK_COMES_LATE = repeated(
    12,
    does(0, 1, "unlink", 2.0),
    step(2, "cut_client", 5.0),
    does(2.01, 0, "unlink", 0.1),
    does(2.2, 0, "lookup", 0),
    *(does(9.2, mount, "create", 1.0) for mount in (1, 2)),
    length_s=48,
)
"""An unlink fails on a new connection. Other mounts create the name, and then its first attempt arrives."""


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


def requests_come_late(mount, mounts):
    """A mount gives up a connection with requests in it, which arrive after its programs have gone on."""
    steps = step(0, "cut_client", 4.0, mount=mount), busy(0.01, 0.3), busy(4.6, 0.1)
    return repeated(8, *steps, mounts=mounts, length_s=8 * mounts)  # a second resume would clear the lock
