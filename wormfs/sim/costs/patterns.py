"""Patterns of access: the named ones, and those that a seed makes up. No I/O.

A pattern has phases. The programs of a phase run side by side, each in its own client.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum
from random import Random
from typing import NamedTuple

KIB, MIB = 1 << 10, 1 << 20
DEFAULT_STRIPE_BYTES = 4 * MIB
SHORT_STRIPE_BYTES = MIB
"""Most seeds use this, and memory limits in proportion, so that they reach the limits with fewer bytes."""
REQUEST_MAX_BYTES = MIB
"""The kernel splits longer reads and writes."""
_PROGRAM_MAX_STRIPES = 24
_PROGRAM_MAX_BYTES = 32 * MIB
_PROGRAM_MAX_ACCESSES = 500
_PROGRAM_MAX_PAUSES_S = 24.0
_SPANS_MAX_BYTES = 128 * MIB


class StepKind(StrEnum):
    """What a step does."""

    WRITE = "writes"
    READ = "reads"
    UPDATE = "reads and rewrites"
    PUNCH = "punches"
    TRUNCATE = "truncates"
    REMOVE = "removes"
    SNAPSHOT = "takes a snapshot"
    REMOUNT = "mounts again"
    SYNC = "syncs"
    CLOSE = "closes"
    PAUSE = "pauses"


class Order(StrEnum):
    """Where in a file the accesses of a program lie."""

    FORWARDS = "in order"
    BACKWARDS = "backwards"
    STRIDED = "strided"
    SHUFFLED = "strided and shuffled"
    RANDOM = "at random"
    APPENDING = "at the end"


class Step(NamedTuple):
    """One operation. A file is opened, and made, when a step needs it."""

    client: str
    action: StepKind
    file: int = 0
    offset_bytes: int | None = 0  # None: the end of the file
    length_bytes: int = 0
    pause_s: float = 0.0


@dataclass(frozen=True)
class Program:
    """Accesses each of `files` files `count` times."""

    client: str
    action: StepKind
    length_bytes: int = 0
    count: int = 1
    order: Order = Order.FORWARDS
    files: int = 1
    file_step: int = 1  # 3: only every third file
    start_bytes: int = 0
    span_bytes: int = 0  # over which strided and random accesses spread
    varies: bool = False  # lengths are random, up to `length_bytes`
    side_by_side: bool = False  # else one file after the other, each closed before the next
    sync_every: int = 0
    reopen_every: int = 0
    pause_s: float = 0.0  # after each access, or each round over files that are side by side

    def __str__(self) -> str:
        if self.action in (StepKind.SNAPSHOT, StepKind.REMOUNT):
            return f"{self.client} {self.action}"
        files = f"{self.files} files" if self.files > 1 else "1 file"
        files = f"one in {self.file_step} of {files}" if self.file_step > 1 else files
        if self.action is StepKind.REMOVE:
            return f"{self.client} {self.action} {files}"
        if self.action is StepKind.TRUNCATE:
            return f"{self.client} {self.action} {files} to {self.start_bytes:,} bytes"
        words = [
            f"{self.client} {self.action} {self.count} x {'up to ' * self.varies}{self.length_bytes:,} bytes",
            f" {self.order}",
            f" from {self.start_bytes:,}" * bool(self.start_bytes),
            f" over {self.span_bytes:,} bytes" * bool(self.span_bytes),
            f" in {files}",
            " side by side" * (self.side_by_side and self.files > 1),
            f", syncs every {self.sync_every}" * bool(self.sync_every),
            f", reopens every {self.reopen_every}" * bool(self.reopen_every),
            f", pauses {self.pause_s:g} s" * bool(self.pause_s),
        ]
        return "".join(words)

    def steps(self, random: Random) -> Iterator[Step]:
        """Its operations, in order."""
        files = range(0, self.files, self.file_step)
        for group in [files] if self.side_by_side else [range(file, file + 1) for file in files]:
            places = [self._places(random) for _ in group]
            for number, round_ in enumerate(zip(*places, strict=True), 1):
                for file, (offset_bytes, length_bytes) in zip(group, round_, strict=True):
                    yield Step(self.client, self.action, file, offset_bytes, length_bytes)
                    if self.sync_every and number % self.sync_every == 0:
                        yield Step(self.client, StepKind.SYNC, file)
                    if self.reopen_every and number % self.reopen_every == 0:
                        yield Step(self.client, StepKind.CLOSE, file)
                if self.pause_s:
                    yield Step(self.client, StepKind.PAUSE, pause_s=self.pause_s)
            yield from (Step(self.client, StepKind.CLOSE, file) for file in group)

    def _places(self, random: Random) -> list[tuple[int | None, int]]:
        places: list[tuple[int | None, int]] = []
        end = self.start_bytes
        for number in range(self.count):
            length = random.randint(1, self.length_bytes) if self.varies else self.length_bytes
            offset, end = end, end + length
            if self.order in (Order.STRIDED, Order.SHUFFLED):
                offset = self.start_bytes + number * (self.span_bytes // self.count)
            elif self.order is Order.RANDOM:
                offset = self.start_bytes + random.randrange(max(self.span_bytes // length, 1)) * length
            places.append((None if self.order is Order.APPENDING else offset, length))
        if self.order is Order.SHUFFLED:
            random.shuffle(places)
        return places[::-1] if self.order is Order.BACKWARDS else places


Phase = tuple[Program, ...]


@dataclass(frozen=True)
class Pattern:
    """All that the clients of one run do."""

    phases: tuple[Phase, ...]
    stripe_bytes: int = DEFAULT_STRIPE_BYTES
    by_mounts: bool = True  # else the clients are used as the library uses them

    def __str__(self) -> str:
        lines = [
            f"{number}. {'; meanwhile '.join(map(str, phase))}" for number, phase in enumerate(self.phases, 1)
        ]
        return "\n".join(
            [
                f"{'mounts' if self.by_mounts else 'libraries'}, stripes of {self.stripe_bytes // MIB} MiB",
                *lines,
            ]
        )


def interleaved(phase: Phase, random: Random) -> list[Step]:
    """The steps of a phase, in such an order that its programs begin and end together."""
    programs = [list(program.steps(random)) for program in phase]
    placed = [(number / len(steps), step) for steps in programs for number, step in enumerate(steps)]
    return [step for _, step in sorted(placed, key=lambda each: each[0])]


def _alone(*programs: Program) -> tuple[Phase, ...]:
    return tuple((program,) for program in programs)


NAMED = {
    "synced_appends": Pattern(_alone(Program("a", StepKind.WRITE, 100_000, 80, sync_every=1))),
    "slow_recording": Pattern(_alone(Program("a", StepKind.WRITE, 64 * KIB, 128, pause_s=0.25))),
    "many_growing_files": Pattern(
        _alone(Program("a", StepKind.WRITE, 32 * KIB, 16, files=160, side_by_side=True)), SHORT_STRIPE_BYTES
    ),
    "read_beside_writer": Pattern(
        (
            (Program("a", StepKind.WRITE, MIB, 24),),
            (
                Program("b", StepKind.READ, 32 * KIB, 768, pause_s=0.002),
                Program("a", StepKind.WRITE, 4 * KIB, 48, Order.RANDOM, span_bytes=24 * MIB),
            ),
        )
    ),
    "sparse_file_at_rest": Pattern(
        _alone(
            Program("a", StepKind.TRUNCATE, start_bytes=128 * MIB),
            Program("a", StepKind.WRITE, 64 * KIB, 64, Order.SHUFFLED, start_bytes=MIB, span_bytes=128 * MIB),
        )
    ),
    "punched_file_at_rest": Pattern(
        _alone(
            Program("a", StepKind.WRITE, MIB, 16),
            Program(
                "a", StepKind.PUNCH, 768 * KIB, 16, Order.STRIDED, start_bytes=256 * KIB, span_bytes=16 * MIB
            ),
        )
    ),
}


def made_up(seed: int) -> Pattern:
    """The pattern of a seed."""
    return _Inventor(Random(f"{seed} pattern")).pattern()


class _Inventor:
    """Makes up programs for one set of files, which all have about the same length."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._stripe_bytes = DEFAULT_STRIPE_BYTES if random.random() < 0.2 else SHORT_STRIPE_BYTES
        self._files = random.choice((1, 1, self._between(2, 20), self._between(20, 500)))
        self._max_bytes = min(_PROGRAM_MAX_STRIPES * self._stripe_bytes, _PROGRAM_MAX_BYTES) // self._files
        self._span_bytes = self._between(self._max_bytes // 64, self._max_bytes)
        if random.random() < 0.2:  # sparse files
            self._span_bytes = self._between(self._max_bytes, _SPANS_MAX_BYTES // self._files)

    def pattern(self) -> Pattern:
        random = self._random
        first = self._filling() if random.random() < 0.4 else self._accesses("a", StepKind.WRITE)
        phases = [self._with_company(first)]
        for _ in range(random.randint(1, 3)):
            client = random.choice("aab")
            if random.random() < 0.25:
                phases.append((Program(client, random.choice((StepKind.SNAPSHOT, StepKind.REMOUNT))),))
            phases.append(self._with_company(self._program(client)))
        return Pattern(tuple(phases), self._stripe_bytes, by_mounts=random.random() < 0.7)

    def _between(self, low: int, high: int) -> int:
        """Each order of magnitude is as likely as any other."""
        return round(low * math.pow(max(high, low) / low, self._random.random()))

    def _with_company(self, program: Program) -> Phase:
        if self._random.random() < 0.7 or program.action is StepKind.REMOVE:
            return (program,)
        other = "b" if program.client == "a" else "a"
        return program, self._accesses(other, self._random.choice((StepKind.READ, StepKind.WRITE)))

    def _filling(self) -> Program:
        """Write the files as `cp` does."""
        size_bytes = min(self._span_bytes, self._max_bytes)
        count = -(-size_bytes // REQUEST_MAX_BYTES)
        return Program("a", StepKind.WRITE, size_bytes // count, count, files=self._files)

    def _program(self, client: str) -> Program:
        random = self._random
        weights = {
            StepKind.WRITE: 6,
            StepKind.READ: 6,
            StepKind.UPDATE: 1,
            StepKind.PUNCH: 2,
            StepKind.TRUNCATE: 2,
        }
        weights[StepKind.REMOVE] = self._files > 1
        (action,) = random.choices(list(weights), list(weights.values()))
        some = Program(client, action, files=self._files, file_step=random.choice((1, 2, 3)))
        if action is StepKind.REMOVE:
            return replace(some, file_step=random.choice((2, 3)))
        if action is StepKind.TRUNCATE:
            size_bytes = random.randrange(self._span_bytes * 5 // 4) if random.random() < 0.8 else 0
            return replace(some, start_bytes=size_bytes, file_step=min(some.file_step, self._files))
        return self._accesses(client, action)

    def _accesses(self, client: str, action: StepKind) -> Program:
        random, files = self._random, self._files
        most_bytes = min(self._span_bytes, self._max_bytes)
        length = self._between(random.choice((1, KIB, 16 * KIB)), most_bytes)
        if random.random() < 0.5:
            length = 1 << length.bit_length() - 1
        most = max(min(most_bytes // length, max(_PROGRAM_MAX_ACCESSES // files, 3)), 1)
        count = random.choice((most, random.randint(1, most)))
        order = random.choice(
            [each for each in Order if action is StepKind.WRITE or each is not Order.APPENDING]
        )
        spreads = order in (Order.STRIDED, Order.SHUFFLED, Order.RANDOM)
        side_by_side = random.random() < 0.5
        pauses = count if side_by_side else count * files
        pause_s = min(random.choice((0, 0, 0, 0.01, 0.3, 3, 12)), round(_PROGRAM_MAX_PAUSES_S / pauses, 2))
        is_shifted = order is not Order.APPENDING and random.random() < 0.3
        return Program(
            client,
            action,
            length,
            count,
            order,
            files,
            start_bytes=random.randrange(self._span_bytes // 2) if is_shifted else 0,
            span_bytes=self._span_bytes if spreads else 0,
            varies=random.random() < 0.2,
            side_by_side=side_by_side,
            sync_every=0 if action is StepKind.READ else random.choice((0, 0, 1, self._between(1, count))),
            reopen_every=random.choice((0, 0, 0, 0, 1, self._between(1, count))),
            pause_s=pause_s,
        )
