"""Metadata of many servers: WormFS on etcd beside JuiceFS on the same three etcd members, in one run.

usage: python -m benches.etcd [--rounds N] [--threads N ...] [--juicefs PROGRAM] [--no-peer] ...

A row is a kind of change, by one thread and by sixteen threads of one mount, each in its own folder.
JuiceFS keeps its file data in a local folder, without redundancy. Prints a table
and one JSON object, {row: {"wormfs": rate, "juicefs": rate, "ratio": ...}}, which is also in
bench-results. Exits 1 when JuiceFS fails, or a median falls short of the ratio wanted.
Without a juicefs program, WormFS is measured alone.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import yaml

from benches import fs, results
from benches.programs import BenchError, exit_at_sigterm, run
from benches.rows import Row, medians

_WANTED = {1: 2.0, 16: 5.0}
"""Ratio to reach, by threads."""
_CHANGES = {1: 400, 16: 1600}
"""Changes of each kind, over all threads."""
_DATA = bytes(range(256)) * 16
_MOUNT_TIMEOUT_S = 60.0


def main(arguments: Sequence[str] | None = None) -> int:
    """Exit code 0 when everything was measured and reaches what is wanted."""
    options = _options(arguments)
    exit_at_sigterm()
    ours: list[dict[str, Row]] = []
    theirs: list[dict[str, Row]] = []
    problem = ""
    folder = Path(tempfile.mkdtemp(prefix="wormfs-bench-etcd-", dir=options.folder))
    try:
        program = None
        if options.engine == "etcd" and not options.no_peer:
            program = options.juicefs or shutil.which("juicefs")
            if program is None:
                print("bench: JuiceFS is skipped: put it on PATH, or give --juicefs", file=sys.stderr)
        with _cluster(folder, options.engine) as (mount, members):
            for number in range(options.rounds):
                ours.append(_rows(mount / f"round-{number}", options.threads))
                if program is None or problem:
                    continue
                try:
                    with _juicefs(Path(program), folder / f"juicefs-{number}", members, number) as peer:
                        theirs.append(_rows(peer / f"round-{number}", options.threads))
                except BenchError as error:  # our own figures are worth having all the same
                    problem = str(error)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    found, short = figures(medians(ours), medians(theirs))
    path = results.write({"rounds": options.rounds, "etcd": found}, prefix="etcd-")
    print(json.dumps(found))
    print(f"written to {path}", file=sys.stderr)
    if problem:
        print(f"bench: JuiceFS was not measured: {problem}", file=sys.stderr)
    if short:
        print(f"bench: short of what is wanted: {'; '.join(short)}", file=sys.stderr)
    return 1 if problem or short else 0


def _options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m benches.etcd", description=(__doc__ or "").splitlines()[0]
    )
    parser.add_argument("--rounds", type=int, default=3, help="runs to take the median of (3)")
    parser.add_argument("--threads", type=int, nargs="+", default=list(_WANTED), help="threads (1 16)")
    parser.add_argument("--juicefs", type=Path, help="the juicefs program (else from PATH)")
    parser.add_argument("--engine", default="etcd", help="etcd, or embedded to compare (without a peer)")
    parser.add_argument("--no-peer", action="store_true", help="WormFS alone")
    parser.add_argument("--folder", type=Path, help="where everything lies (a temporary folder)")
    return parser.parse_args(arguments)


@contextmanager
def _cluster(folder: Path, engine: str) -> Iterator[tuple[Path, str]]:
    """Six nodes, three of them with an etcd member; the mount, and JuiceFS's URL with {} for a prefix."""
    with fs.wormfs_mounted(folder, "--engine", engine) as ours:
        config = yaml.safe_load((ours.cluster / "node-1" / "node.yaml").read_text(encoding="utf-8"))
        hosts = ",".join(config.get("metadata", {}).get("endpoints", []))
        files = ours.cluster / "node-1" / "etcd"  # the members let only nodes in
        tls = f"cacert={files}/trusted.pem&cert={files}/member.pem&key={files}/member.pem"
        yield ours.mount, f"etcd://{hosts}/{{}}?{tls}&server-name=node.wormfs"


@contextmanager
def _juicefs(program: Path, folder: Path, members: str, number: int) -> Iterator[Path]:
    """A fresh JuiceFS volume in the etcd of the cluster, below a prefix of its own."""
    mount = folder / "mnt"
    mount.mkdir(parents=True)
    meta = members.format(f"bench-juicefs-{number}")
    bucket = f"{folder / 'data'}/"
    run(program, "format", "--storage", "file", "--bucket", bucket, meta, "bench", timeout_s=_MOUNT_TIMEOUT_S)
    log = (folder / "log").open("wb")
    mounted = subprocess.Popen(
        [program, "mount", "--no-usage-report", "--cache-dir", folder / "cache", meta, mount],
        stdout=log,
        stderr=log,
    )
    try:
        until_s = time.monotonic() + _MOUNT_TIMEOUT_S
        while not os.path.ismount(mount):
            if time.monotonic() > until_s or mounted.poll() is not None:
                raise BenchError(f"juicefs did not mount: {(folder / 'log').read_text()[-500:]}")
            time.sleep(0.1)
        yield mount
    finally:
        subprocess.run(["umount", mount], check=False, capture_output=True)
        try:
            mounted.wait(20)
        except subprocess.TimeoutExpired:
            mounted.kill()
            mounted.wait()
        log.close()


def _rows(folder: Path, threads: Sequence[int]) -> dict[str, Row]:
    """One round on a mounted folder."""
    rows: dict[str, Row] = {}
    for count in threads:
        for name, rate in _rates(folder, count).items():
            rows[f"{name}, {count} thread{'s' if count > 1 else ''}"] = Row(rate, "op/s")
    return rows


def _rates(folder: Path, threads: int) -> dict[str, float]:
    each = _CHANGES.get(threads, 1600) // threads
    own = [folder / f"{threads}-{number}" for number in range(threads)]
    for path in own:
        path.mkdir(parents=True)
    rates = {}
    with ThreadPoolExecutor(threads) as pool:

        def timed(name: str, change: Callable[[str, int], object]) -> None:
            def many(path: Path) -> None:
                start = str(path)
                for number in range(each):
                    change(start, number)

            began_s = time.perf_counter()
            list(pool.map(many, own))
            rates[name] = threads * each / (time.perf_counter() - began_s)

        timed("create", lambda path, number: os.close(os.open(f"{path}/f{number}", os.O_CREAT | os.O_EXCL)))
        timed("create 4 KiB", _create)
        timed("rename", lambda path, number: os.rename(f"{path}/f{number}", f"{path}/g{number}"))
        timed("unlink", lambda path, number: os.unlink(f"{path}/g{number}"))
        timed("mkdir", lambda path, number: os.mkdir(f"{path}/m{number}"))
    return rates


def _create(path: str, number: int) -> None:
    file = os.open(f"{path}/d{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    os.write(file, _DATA)
    os.close(file)


def figures(ours: dict[str, Row], theirs: dict[str, Row]) -> tuple[dict[str, dict[str, float]], list[str]]:
    """Print the table; the figures of each row, and a line for each that falls short of the ratio wanted."""
    found: dict[str, dict[str, float]] = {}
    ratios: dict[str, float] = {}
    wanted = {name: _WANTED.get(int(name.split(", ")[1].split()[0]), 0.0) for name in ours}
    for name, row in ours.items():
        found[name] = {"wormfs": round(row.value, 1)}
        line = f"{name:26s}{row.value:10.1f} op/s"
        if name in theirs:
            ratios[name] = row.value / theirs[name].value
            found[name] |= {"juicefs": round(theirs[name].value, 1), "ratio": round(ratios[name], 2)}
            line += f"   JuiceFS {theirs[name].value:8.1f} op/s   ratio {ratios[name]:5.2f} of {wanted[name]}"
        print(line, file=sys.stderr)
    return found, results.short_ratios(ratios, wanted)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchError as error:
        sys.exit(f"bench: {error}")
