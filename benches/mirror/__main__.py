"""A mirror from three servers to one, over 50 ms and 100 Mbit/s, beside rsync between two mounts.

Both sites run on this machine. The second one only gets the processor time that the first one leaves, as if
it had its own. Exits 1 if a goal is missed.
"""

import argparse
import os
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import trio

from benches import fs, programs, results
from benches.mirror import users
from benches.mirror.sites import BYTES_S, ROUND_TRIP_S, Sites, two_sites
from benches.mirror.wan import free_port, wan_to
from benches.scale import stopped
from wormfs.system.durable import fsync_folder

LINK_GOAL, LAG_GOAL_S, RATE_GOAL, MEMORY_GOAL = 0.8, 15.0, 0.9, 1.25
MIB = 1 << 20
_FILES_EACH = 1000
_CHANGES_S = 100
_WRITERS = 8
"""A single one would lower the load whenever a write takes over 10 ms."""
_RSYNC_LIMIT_S = 60
Figures = dict[str, float]


@contextmanager
def _rsync_server(sites: Sites) -> Iterator[str]:
    """Serves the second site's mount behind a link of its own. Gives the URL."""
    port, config = free_port(), sites.folder / "rsyncd.conf"
    config.write_text(f"[mount]\npath = {sites.at_b}\nread only = no\nuid = 0\ngid = 0\n")
    command = [
        "rsync",
        "--daemon",
        "--no-detach",
        "--address=127.0.0.1",
        f"--port={port}",
        f"--config={config}",
    ]
    with (
        subprocess.Popen(command, stdin=subprocess.DEVNULL) as server,
        wan_to(port, ROUND_TRIP_S, BYTES_S) as wan,
    ):
        try:
            time.sleep(0.5)
            yield f"rsync://{wan.address}/mount"
        finally:
            server.terminate()


def _first_copy(sites: Sites, name: str, count: int, file_bytes: int) -> Figures:
    """The part of the link's bandwidth that carries content, from the command until the copy is durable."""
    top, least_s = sites.share(name), count * file_bytes / BYTES_S
    for number in range(count):
        (top / str(number // 100)).mkdir(exist_ok=True)
        (top / str(number // 100) / str(number)).write_bytes(os.urandom(file_bytes))
    sites.remount()
    began_s = time.monotonic()
    sites.mirror(name)
    mirror_s = time.monotonic() - began_s
    sites.remount()
    with _rsync_server(sites) as url:
        began_s = time.monotonic()
        programs.run("rsync", "--archive", f"{top}/", f"{url}/rsync-{name}/")
        fsync_folder(sites.at_b)
        rsync_s = time.monotonic() - began_s
    sites.verify(name)
    return {
        f"link used, {name} files": least_s / mirror_s,
        f"link used, {name} files: rsync": least_s / rsync_s,
    }


@contextmanager
def _lags(sites: Sites, name: str, lags_s: list[float]) -> Iterator[None]:
    """Samples a mirror's lag during the block."""
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        sampling = pool.submit(trio.run, sites.sample_lags_s, name, stop)
        try:
            yield
        finally:
            stop.set()
        lags_s += sampling.result()


def _user(
    sites: Sites, work: Callable[[Path], Iterator[None]], rounds: int, *, rests: bool = True
) -> Figures:
    """The rate of a program that never pauses in a mirrored share, as a part of that in another share.

    The other share is measured before and after, because a cluster gets slower as it fills. Without `rests`
    the mirror's lag is always near its limit, so it does not rest for users.
    """
    name = work.__name__.replace("_", "-") + ("" if rests else "-no-rests")
    plain, ratios, lags_s = sites.share(f"{name}-alone"), [], list[float]()
    alone = [users.rate(work, plain)]
    for number in range(rounds):
        if work is users.new_files or not number:
            mirrored = sites.share(f"{name}-{number}")
            sites.mirror(mirrored.name, options=() if rests else ("--max-lag=5s",))
        rate = users.rate(work, mirrored)
        # Only now: each call costs a TLS handshake, which slows the program.
        status = sites.status(mirrored.name)
        lags_s += [*status.past_lags_s, status.lag_s]
        if work is users.new_files:  # they come faster than the target takes them
            sites.end_mirror(mirrored.name)
        else:
            sites.wait_in_sync(mirrored.name)
        alone.append(users.rate(work, plain))
        ratios.append(rate / statistics.mean(alone[-2:]))
    print(name, *map(results.figure, ratios), "of", *map(results.figure, alone), file=sys.stderr)
    row = "rate kept" if rests else "rate near the limit of the lag"
    return {f"{row}, {name}": statistics.median(ratios), f"longest lag, {name}, s": max(lags_s)}


def _change(top: Path, files: int, seconds: float, changes_s: float) -> int:
    """Write files all over the tree, at a steady rate. Returns how many."""
    began_s, stop = time.monotonic(), threading.Event()

    def write(writer: int) -> int:
        random, count = Random(f"{changes_s} {writer}"), 0
        while time.monotonic() < began_s + seconds and not stop.is_set():
            time.sleep(max(began_s + (count * _WRITERS + writer) / changes_s - time.monotonic(), 0))
            number = random.randrange(files)
            path = top / (stopped.DIRECTORY_NAME % (number // _FILES_EACH)) / (stopped.FILE_NAME % number)
            path.write_bytes(os.urandom(4096))
            count += 1
        return count

    with ThreadPoolExecutor(_WRITERS) as pool:
        try:
            return sum(pool.map(write, range(_WRITERS)))
        finally:
            stop.set()


def _lag(sites: Sites, files: int, seconds: float, changes_s: float) -> Figures:
    sites.wait_in_sync("many")
    with _lags(sites, "many", lags_s := list[float]()):
        count = _change(sites.at_a / "many", files, seconds, changes_s)
    return {
        "changes/s": count / seconds,
        "median lag, s": statistics.median(lags_s),
        "longest lag, s": max(lags_s),
    }


def _many_files(sites: Sites, files: int, seconds: float) -> Figures:
    top, memory_mib = sites.filled_share("many", files // _FILES_EACH, _FILES_EACH), []
    began_s = time.monotonic()
    sites.mirror("many", lambda done: memory_mib.append((done, sites.masters_memory_mib())))
    figures = {"files": files, "first copy, empty files/s": files / (time.monotonic() - began_s)}
    for number, site in enumerate(("source", "target")):
        for part, name in ((0.5, "half"), (2, "all")):
            most_mib = max(each[number] for done, each in memory_mib if done < part * files)
            figures[f"memory of the {site} for {name} of them, MiB"] = most_mib
    figures |= _lag(sites, files, seconds, _CHANGES_S)
    halved = _lag(sites, files, seconds, _CHANGES_S / 2)
    figures |= {f"at half the rate: {name}": value for name, value in halved.items()}
    sites.wait_in_sync("many")
    with _rsync_server(sites) as url, suppress(subprocess.TimeoutExpired):
        began_s = time.monotonic()
        command = ["rsync", "--archive", "--dry-run", f"{top}/", f"{url}/many/"]
        subprocess.run(command, check=True, timeout=_RSYNC_LIMIT_S)
    return figures | {f"rsync only compares, s (stopped after {_RSYNC_LIMIT_S})": time.monotonic() - began_s}


def _missed(figures: Figures) -> Iterator[str]:
    for name, value in figures.items():
        half = figures.get(name.replace("for all", "for half"), value)
        if (
            (name.startswith("link used") and "rsync" not in name and value < LINK_GOAL)
            or (name.startswith("rate kept") and value < RATE_GOAL)
            or (name == "longest lag, s" and value >= LAG_GOAL_S)
            or (name == "changes/s" and value < 0.95 * _CHANGES_S)
            or value > MEMORY_GOAL * half
        ):
            yield name


def main() -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(prog="python -m benches.mirror", description=__doc__)
    parser.add_argument(
        "--only", nargs="+", choices=("copy", "users", "lag"), default=("copy", "users", "lag")
    )
    parser.add_argument("--files", type=int, default=1_000_000, help="in the share whose lag is measured")
    parser.add_argument("--seconds", type=float, default=60, help="for which the lag is measured (60)")
    parser.add_argument("--rounds", type=int, default=5, help="of each program that uses the source (5)")
    arguments, figures = parser.parse_args(), Figures()
    programs.exit_at_sigterm()
    programs.from_debian("rsync", "rsync")
    if "copy" in arguments.only:
        with two_sites() as sites:
            figures |= _first_copy(sites, "large", 32, 8 * MIB) | _first_copy(sites, "small", 3000, 64 << 10)
            figures |= _first_copy(sites, "100-kb", 2000, 100_000)
    if "users" in arguments.only:
        with two_sites(target_in_memory=True) as sites:
            for work in users.large_file, users.database, users.rewritten_files, users.new_files:
                figures |= _user(sites, work, arguments.rounds)
            for work in users.large_file, users.new_files:
                figures |= _user(sites, work, arguments.rounds, rests=False)
    if "lag" in arguments.only:
        with two_sites() as sites:
            figures |= _many_files(sites, arguments.files, arguments.seconds)
    missed = list(_missed(figures))
    rows = [[name, results.figure(value), "missed" * (name in missed)] for name, value in figures.items()]
    print(results.markdown_table(["", "figure", "goal"], rows))
    results.write({"figures": figures, "version": fs.wormfs("--version").strip()}, prefix="mirror")
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
