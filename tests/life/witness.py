"""Writes and checks files on a mount until it is told to stop. It runs on a machine, so it imports no test.

    witness.py FOLDER REPORT

The report is a JSON file, replaced after each round. The witness ends when REPORT.stop exists. If there is
a report already, as after a power cut, the witness checks the files that it names, and goes on.
"""

import json
import os
import random
import sys
import time
from pathlib import Path

SIZES = (3_000, 150_001, 20_000, 700, 150_001, 1_300_007)
KEPT = 60


def content(number):
    return random.Random(number).randbytes(SIZES[number % len(SIZES)])


def write(folder, number):
    with (folder / "new").open("wb") as file:
        file.write(content(number))
        file.flush()
        os.fsync(file.fileno())
    (folder / "new").rename(folder / str(number))
    if number >= KEPT:
        (folder / str(number - KEPT)).unlink(missing_ok=True)
    directory = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def check(folder, number):
    with (folder / str(number)).open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if file.read() != content(number):
            raise ValueError(f"wrong bytes in {folder}/{number}")


def main(folder, report):
    found = {"rounds": 0, "error": "", "pauses": [], "ended": False}
    if report.exists():
        found = json.loads(report.read_text(encoding="utf-8"))
    first = found["rounds"]
    while not found["ended"]:
        found["ended"], number = report.with_suffix(".stop").exists(), found["rounds"]
        began_s = time.monotonic()
        try:
            if number == first:
                folder.mkdir(exist_ok=True)
            write(folder, number)
            kept = range(max(0, number - KEPT + 1), number + 1)
            for each in kept if found["ended"] or number == first else (number, random.choice(kept)):
                check(folder, each)
            found["rounds"] += 1
        except (OSError, ValueError) as error:
            found["error"], found["ended"] = str(error), True
        if (took_s := time.monotonic() - began_s) > 1 and not found["ended"]:
            found["pauses"].append(round(took_s, 1))
        report.with_suffix(".new").write_text(json.dumps(found), encoding="utf-8")
        report.with_suffix(".new").rename(report)
        time.sleep(0.4)


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
