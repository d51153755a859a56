"""What happens in a run, and what came of it."""

from dataclasses import dataclass, field, replace

from wormfs.sim.faults import FAULTS_MEAN, KINDS, Fault

HOLDER_SEEDS = range(1 << 19, 1 << 20)
FORWARDING_SEEDS = range(1 << 20, 1 << 21)
TRASH_SEEDS = range(1 << 21, 1 << 22)
LONG_FILE_SEEDS = range(1 << 22, 1 << 23)
SHARE_SEEDS = range(1 << 23, 1 << 24)
OWNING_SNAPSHOT_SEEDS = range(1 << 24, 1 << 25)
SNAPSHOT_SEEDS = range(1 << 25, 1 << 26)
COMPRESSED_FROM = 1 << 28
SAVING_FROM = 3 << 27
OVERLAYS_FROM = 1 << 29
OWNING_FROM = 1 << 30
LOCKING_FROM = 1 << 31
_DELEGATION_FAULTS = (*KINDS, *["lose_delegated_commands"] * 20)  # about a quarter of all
_HOLDER_FAULTS = (*KINDS, *["lose_holder", "die_after_close"] * 30)


@dataclass(frozen=True, slots=True)
class Size:
    """How much happens in a run."""

    nodes: int = 3
    names: int = 3  # mounts whose programs work on names
    files: int = 2  # mounts whose programs read and write one file
    locks: int = 0  # mounts whose programs lock files
    owners: int = 0  # mounts whose programs work on names and small files, and that answer by themselves
    delegated_operations: int = 250  # of a program of the first such mount
    programs: int = 2  # of a mount of names or locks, at once
    operations: int = 16  # of such a program
    changes: int = 24  # of a program that has the file open: its operations
    reads: int = 60  # of one more mount, which only looks
    length_s: float = 45.0  # simulated, until the last fault has begun
    faults: tuple[str, ...] = ()  # their kinds; all, if empty
    fault_mean: int = FAULTS_MEAN  # of their number
    script: tuple[Fault, ...] = ()  # these faults, in place of random ones
    overlays: bool = False  # even single small writes go into overlays, and files are cold within seconds
    snapshots: bool = False  # they are taken, read and deleted meanwhile
    compression: bool = False  # the files' stripes are compressed
    in_share: bool = False  # the mounts of names and the owners are bound to a share
    pages: bool = False  # the owners get two names of a directory at a time
    long_files: bool = False  # the owners' files have up to three stripes, and come in bursts
    saving: bool = False  # small files are packed and equal stripes merged within seconds
    trash: bool = False  # removed names stay in the trash for some seconds
    server_parity: bool = False  # the mounts send only the data of long stripes

    @property
    def keeps_closed_files(self) -> bool:
        """Whether only mounts die, so that no closed file may be lost."""
        return set([each.kind for each in self.script] or self.faults) == {"die_after_close"}

    @classmethod
    def of(cls, seed: int) -> Size:
        """High seeds have one subject each: see the constants above."""
        if SAVING_FROM <= seed < OVERLAYS_FROM:
            return cls(
                owners=2, names=0, operations=12, delegated_operations=150, reads=1, changes=40, saving=True
            )
        if seed in HOLDER_SEEDS:
            size = cls.of((OWNING_FROM, LONG_FILE_SEEDS[0], SHARE_SEEDS[1])[seed % 3])
            return replace(size, faults=_HOLDER_FAULTS if seed % 2 else ("die_after_close",), fault_mean=8)
        if seed in FORWARDING_SEEDS:
            others = 0, LONG_FILE_SEEDS[0], COMPRESSED_FROM, LONG_FILE_SEEDS[3], OVERLAYS_FROM
            return replace(cls.of(others[seed % len(others)]), server_parity=True)
        if seed in TRASH_SEEDS:
            others = 0, OWNING_FROM, SAVING_FROM, OWNING_SNAPSHOT_SEEDS[0], SHARE_SEEDS[1]
            return replace(cls.of(others[seed % len(others)]), trash=True)
        if seed in LONG_FILE_SEEDS:
            return replace(cls.of(OWNING_FROM), long_files=True, in_share=seed % 4 == 3)
        if seed in SHARE_SEEDS:
            return replace(cls.of(OWNING_FROM + seed % 4 if seed % 2 else 0), in_share=True)
        if seed in OWNING_SNAPSHOT_SEEDS:
            return replace(cls.of(OWNING_FROM), snapshots=True)
        if seed in SNAPSHOT_SEEDS:
            return cls(names=2, reads=2, changes=40, overlays=bool(seed % 2), snapshots=True)
        if COMPRESSED_FROM <= seed < SAVING_FROM:
            return cls(names=1, reads=2, files=3, changes=40, overlays=bool(seed % 2), compression=True)
        if OVERLAYS_FROM <= seed < OWNING_FROM:
            return cls(names=1, reads=2, files=3, changes=40, overlays=True)
        if OWNING_FROM <= seed < LOCKING_FROM:  # the others come seldom: else nobody gets exclusive leases
            size = cls(
                owners=2, names=0, operations=3, reads=1, files=0, faults=_DELEGATION_FAULTS, fault_mean=5
            )
            return replace(size, pages=True, reads=8) if seed % 4 >= 2 else size
        return cls(names=1, reads=1, files=0, locks=3) if seed >= LOCKING_FROM else cls()


@dataclass
class RunReport:
    """The result of a run. `problems` is empty when every promise was kept."""

    seed: int
    problems: list[str] = field(default_factory=list)
    commands: int = 0
    faults: int = 0
    simulated_s: float = 0.0
    entries: int = 0
    epochs: int = 0
    losses: int = 0  # mounts that died, or got a report of lost changes
    adopted: int = 0  # entries that were replayed
    cached: int = 0  # answers from caches
    locks: int = 0  # locks that programs got
    delegated: int = 0  # changes that mounts answered by themselves
    delegated_commits: int = 0  # those of them that saved bytes
    delegated_long: int = 0  # those of them that committed stripes before their flush
    overlays: int = 0  # that were committed
    compactions: int = 0  # by the master
    compressed: int = 0  # stripes that were committed
    packs: int = 0  # that were written
    merges: int = 0  # of equal stripes
    snapshots: int = 0  # that were read again
    drops: int = 0  # log entries that dropped entries of the trash
    forwarded: int = 0  # stripes whose parity a server made
    packets: int = 0
    undecided: bool = False
    trace_digest: str = ""
    trace: list[str] = field(default_factory=list)
    held: int = 0  # closed files that went to a holder
    fetched: int = 0  # commands whose bytes a master got from a holder
