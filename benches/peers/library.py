"""`make bench-library`: reads through the Python library, beside a mount on the same client. Needs root.

Three servers and two clients, as in `make bench-peers`. One client writes new files for each measurement, and
the other one reads them. Exits 1 if the library is slower.
"""

import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from statistics import median
from typing import Any

import wormfs
from benches import results
from benches.peers import deployed
from benches.programs import BenchError, exit_at_sigterm
from benches.teambench import PHOTO_BYTES
from wormfs.system.durable import fsync_folder

_MIB = 1 << 20
_FILES, _LARGE_MIB, _ROUNDS = 600, 256, 7
_NOISE = Random(5).randbytes(_MIB)
_Open = Callable[..., Any]


def _write(folder: Path) -> None:
    folder.mkdir()
    for number in range(_FILES):
        (folder / str(number)).write_bytes(_NOISE[number : number + PHOTO_BYTES])
    with (folder / "large").open("wb") as file:
        file.writelines([_NOISE] * _LARGE_MIB)
    fsync_folder(folder)
    time.sleep(1)


def _read_shuffled(open_file: _Open, folder: Path) -> float:
    for number in Random(1).sample(range(_FILES), _FILES):
        with open_file(folder / str(number), "rb") as file:
            if file.read() != _NOISE[number : number + PHOTO_BYTES]:
                raise BenchError(f"{folder}/{number} has wrong bytes")
    return _FILES


def _read_large(open_file: _Open, folder: Path) -> float:
    buffer, size_bytes = bytearray(_MIB), 0
    with open_file(folder / "large", "rb", 0) as file:
        while count := file.readinto(buffer):
            size_bytes += count
    if size_bytes != _LARGE_MIB * _MIB or buffer != _NOISE:
        raise BenchError(f"{folder}/large has wrong bytes")
    return size_bytes / 1e6


def _measure(writer: Path, mount: Path, config: Path) -> dict[str, dict[str, list[float]]]:
    """Runs on the reading client. The rates by row, and then by reader."""
    rows = {"reads_150k_shuffled, file/s": _read_shuffled, "seq_read_1m, MB/s": _read_large}
    rates: dict[str, dict[str, list[float]]] = {row: {"library": [], "mount": []} for row in rows}
    with wormfs.connect(config=config) as fs:
        readers: list[tuple[str, _Open, Path]] = [("library", fs.open, Path("/")), ("mount", open, mount)]
        for number in range(_ROUNDS):
            for reader, open_file, root in readers[:: 1 if number % 2 else -1]:
                _write(writer / (name := f"{reader}-{number}"))
                for row, read in rows.items():
                    began_s = time.perf_counter()
                    rates[row][reader].append(read(open_file, root / name) / (time.perf_counter() - began_s))
    return rates


def main() -> int:
    """Measure, and print a table of medians."""
    if sys.argv[1:]:
        print(json.dumps(_measure(*map(Path, sys.argv[1:]))))
        return 0
    exit_at_sigterm()
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-library-") as name,
        deployed.started("wormfs", Path(name).resolve() / "wormfs") as (site, _),
    ):
        writer, reader = site.clients
        command = ("env", "-C", os.getcwd(), sys.executable, "-m", "benches.peers.library")
        rates = json.loads(reader.run(*command, writer.mount, reader.mount, reader.folder / "client.yaml"))
    medians = {row: (median(each["library"]), median(each["mount"])) for row, each in rates.items()}
    lines = [
        [row, f"{ours:,.0f}", f"{mount:,.0f}", f"{ours / mount:.2f}"]
        for row, (ours, mount) in medians.items()
    ]
    print(results.markdown_table(["row", "library", "mount", "ratio"], lines))
    print(f"written to {results.write(rates, prefix='library-')}")
    return int(any(ours < mount for ours, mount in medians.values()))


if __name__ == "__main__":
    sys.exit(main())
