"""Seeded damage to one file of a folder: a flipped bit, a zeroed sector or a truncation."""

import os
import re
from collections import defaultdict
from contextlib import suppress

SEED = int(os.environ.get("WORMFS_SEED", "0"))


def harm_any(folder, random, spared):
    """Returns the kind of file, and what was done. `spared`: a pattern of paths to leave alone.

    Each kind of file is hit equally often, or chunks would get nearly all faults. Log, state and checkpoints
    count four times.
    """
    while True:
        kinds = defaultdict(list)
        for parent, _, names in os.walk(folder):
            for path in (os.path.join(parent, name) for name in names):
                name = os.path.relpath(path, folder)
                if os.path.isfile(path) and not re.search(spared, name):
                    kinds[re.sub(r".*(?=\.spare)|(?<=chunks/).*|[0-9a-f-]{16,}|\d+", "N", name)].append(path)
        weights = [
            4 if re.search(r"state\.db|log/N|N\.snapshot|snap/db|\.wal", kind) else 1
            for kind in sorted(kinds)
        ]
        (kind,) = random.choices(sorted(kinds), weights)
        path = random.choice(sorted(kinds[kind]))
        with suppress(FileNotFoundError):  # a running node has removed it
            if done := harm(path, random):
                return kind, f"{done} of {os.path.relpath(path, folder)}"


def harm(path, random):
    """Aims at bytes that are not zero: much of a log or a database is unused. Empty if there are none."""
    with open(path, "rb+", buffering=0) as file:
        data = file.read(8 << 20)
        sectors = [at for at in range(0, len(data), 512) if data[at : at + 512] != bytes(512)]
        start = random.choice(sectors or [0])
        used = [at for at, byte in enumerate(data[start : start + 512], start) if byte]
        if not used:
            return ""
        at, how = random.choice(used), random.choice(("flip", "zeros", "cut"))
        if how == "flip":
            os.pwrite(file.fileno(), bytes([data[at] ^ 1 << random.randrange(8)]), at)
        elif how == "zeros":
            length = random.choice((512, 4096))
            at -= at % length
            os.pwrite(file.fileno(), bytes(min(length, len(data) - at)), at)
        else:
            at = file.truncate(random.choice((0, at, at, at - at % 4096)))
        return f"{how} at {at}"


def flip_in_state(folder, text):
    """Flip a bit wherever a node's state files have this text. False if they do not have it yet."""
    return sum(flip_text(path, text) for path in folder.glob("*/metadata/state/state.db*")) > 0


def flip_text(path, text):
    """Flip a bit wherever a file has this text. Returns how often."""
    with path.open("rb+") as file:
        found = re.finditer(re.escape(text), file.read())
        return sum(os.pwrite(file.fileno(), bytes([text[0] ^ 1]), each.start()) for each in found)
