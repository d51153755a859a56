"""One seed: its buckets, its choices, its steps so far, and what went wrong."""

import os
from random import Random

import pytest

from tests.protocols.model import ANONYMOUS, NAMES, ROOT, Data
from tests.protocols.ways import RefusedError
from tests.support.files.acls import ANNA, BERT, CARL

KEYS = ("a", "b", "hr/a", "hr/x/b")
ALL_KEYS = (*KEYS, "it/a", "it/x/b")
"""With those that renames of directories make."""
CHUNK_BYTES = 64 << 10
_SIZES = (0, 100, 3000, 3000, 40_000, 70_000, 70_000, 192_000, 300_000)
"""Inline data, packs, and one or more stripes."""
_USERS = (ROOT, ROOT, ROOT, ROOT, ANNA, ANNA, ANNA, BERT, BERT, CARL, CARL, ANONYMOUS)


def seeds(first, count):
    low, _, high = os.environ.get("WORMFS_SEED", "").partition("-")
    return range(int(low), int(high or low) + 1) if low else range(first, first + count)


class Story:
    """The steps of a seed, and the promises that they have broken."""

    def __init__(self, seed):
        self.seed, self.random = seed, Random(seed)
        self.number, self.lines = 0, []
        self.violations = {}
        """The first of each kind. A run goes on from the state that it finds."""

    def log(self, text):
        self.lines.append(f"{self.number:4} {text}")

    def violation(self, kind, text):
        line = f"{kind}: {text}"
        if kind not in self.violations or self.violations[kind][0] == self.number:
            self.log(f"!!! {line}")
        self.violations.setdefault(kind, (self.number, line))

    def report(self):
        found = [f"step {number}: {line}" for number, line in self.violations.values()]
        return "\n".join([*self.lines, f"Replay it with WORMFS_SEED={self.seed}.", *found])

    def play(self, steps):
        try:
            steps(self)
        except BaseException:
            print(self.report())
            raise
        if self.violations:
            pytest.fail(self.report(), pytrace=False)


class Run(Story):
    def __init__(self, ways, seed):
        super().__init__(seed)
        self.ways = ways
        self.admin, self.s3 = ways.admin, ways[ROOT, "s3"]
        self.name = str(seed)
        """Part of the names of its buckets and snapshots: seeds share a cluster."""
        self.buckets = []
        self.keys = self.random.sample(KEYS, self.random.randint(2, 3))
        self.key = self.keys[0]
        self.secret = Random(f"secret {seed}").randbytes(16)
        """All data for the encrypted bucket has these bytes, many times."""
        self.was_refused = False

    def attempt(self, bucket, text, verdict, action, *, kind="change", keys=()):
        """Do something, and compare the outcome with the verdict. Returns "ok" or the kind of the refusal.

        `kind`: a quota may refuse a "change", but never a "delete". `keys`: what it changes besides the key.
        """
        if verdict and any(map(bucket.may_share_lock, (self.key, *keys))):
            verdict = None
        if verdict is False and self.random.random() < 0.6:  # else most steps would change nothing
            return "skipped"
        try:
            action()
            outcome = said = "ok"
        except RefusedError as error:
            outcome, said = error.kind, str(error)
        self.log(f"{text}: {outcome}")
        self.was_refused = outcome != "ok"
        is_excused = outcome == "quota" and kind == "change" and bucket.quota
        if outcome == "error":
            self.violation("error", f"{text}: {said}")
        elif outcome == "ok" and verdict is False:
            self.violation(f"forbidden {kind}", text)
        elif outcome != "ok" and verdict and not is_excused:
            self.violation(f"refused {kind}{' over quota' * (outcome == 'quota')}", f"{text}: {said}")
        return outcome

    def caller(self, *ways):
        """A user, one of these ways, and both in words."""
        while True:
            user, way = self.random.choice(_USERS), self.random.choice(ways)
            if (user, way) in self.ways:
                return user, way, f"{NAMES[user]} by {way}"

    def new_data(self, bucket, sizes=_SIZES):
        """Now and then the same again, so that dedup has work."""
        size = self.random.choice(sizes)
        source = Random(0 if self.random.random() < 0.1 else self.random.random())
        mark = self.secret if bucket.is_encrypted else b""
        return Data(b"".join(mark + source.randbytes(2000) for _ in range(size // 2000 + 1))[:size])
