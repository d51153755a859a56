"""`make bench-long`: does WormFS stay fast and small? Three servers and two clients; needs root.

The part `files` writes a million small files through a mount. The part `churn` creates, overwrites and
deletes files for an hour, with snapshots. Each has a new cluster, and ends with a wait for the space to
settle and a check of the bytes. JSON and Markdown tables are saved in bench-results after each step.

Exits 1 after an error, a wrong byte or a failover, if the rates of two tenths differ by more than a factor of
two, if a process keeps growing, or if the data disks hold more than 1.25 times what the policy needs.
"""

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

from benches import programs, results
from benches.endurance.churn import KEPT_SNAPSHOTS, Churn
from benches.endurance.gauge import Gauge, needed_bytes
from benches.endurance.many_files import ManyFiles, content_bytes_of
from benches.endurance.record import MIB, SPACE_FACTOR, Record, Work, rate
from benches.peers import command_line, deployed
from benches.peers.command_line import hardware_of, some_of, within
from benches.peers.site import HDD, Site
from benches.peers.spinning_disks import MEMORY_BYTES
from benches.programs import BenchError

FILES, CHURN = "files", "churn"
_IDLE_STEP_S = 10.0
_EXAMPLES = """
  make bench-long
  make bench-long BENCH="--only files --files 3000000 --disks ssd"
  make bench-long BENCH="--only churn --minutes 10 --live-mib 256"
"""


class Load(Protocol):
    """Work in equal steps. Its methods raise BenchError and OSError."""

    unit: str
    steps: int

    @property
    def checked_files(self) -> int:
        """How often it has compared the bytes of a file."""

    def prepare(self, step: int) -> None:
        """What comes before a step, and does not count for its rate."""

    def work(self, step: int) -> Work:
        """Do a step."""

    def content_bytes(self) -> int:
        """What the cluster has to keep now, without parity."""

    def check(self) -> None:
        """Compare what the cluster has with what was written."""


def main() -> int:
    """Measure, and return the exit code."""
    options = parse_options()
    command_line.begin()
    path, records = results.new_path("long-"), dict[str, Record]()
    for part in options.only:
        print(f"== {part}, {time.strftime('%X')}", file=sys.stderr)
        try:
            with (
                command_line.work_folder("wormfs-long-", options.folder) as folder,
                deployed.started("wormfs", folder, hardware_of(options)) as (site, _),
            ):
                load = _load(part, site, options)
                records[part] = Record(load.unit, load.steps)
                _run(
                    load,
                    site,
                    records[part],
                    options.settle_minutes * 60,
                    partial(_save, path, options, records),
                )
        except BenchError as error:  # the figures so far, and the other part, are worth having all the same
            records.setdefault(part, Record("", 10)).problems.append(str(error))
            print(f"bench: {error}", file=sys.stderr)
    print(f"{_save(path, options, records)}\nwritten to {path} and .md")
    return int(any(record.missed() for record in records.values()))


def _load(part: str, site: Site, options: argparse.Namespace) -> Load:
    mounts = [client.mount for client in site.clients]
    if part == FILES:
        return ManyFiles(mounts[0], mounts[1], options.files)
    return Churn(
        mounts, partial(deployed.admin, site, "snapshot"), options.minutes * 60, options.live_mib * MIB
    )


def _run(load: Load, site: Site, record: Record, settle_s: float, save: Callable[[], object]) -> None:
    gauge = Gauge(site)
    try:
        for step in range(load.steps):
            load.prepare(step)
            began_s = time.perf_counter()
            work = load.work(step)
            took_s = time.perf_counter() - began_s
            record.steps.append(gauge.sample(work, took_s, load.content_bytes()))
            _show(f"step {step + 1} of {load.steps}: {rate(record.steps[-1:]):,.0f} {load.unit}", record)
            save()
        until_s, content_bytes = time.monotonic() + settle_s, load.content_bytes()
        record.idle.append(gauge.sample(Work(), 0, content_bytes))
        while not record.has_settled() and time.monotonic() < until_s:
            time.sleep(_IDLE_STEP_S)
            record.idle.append(gauge.sample(Work(), 0, content_bytes))
            _show("idle", record)
        programs.drop_caches(also_names=True)
        load.check()
        record.idle.append(gauge.sample(Work(), 0, content_bytes))  # cold reads may cause a failover, too
    except OSError as error:
        raise BenchError(f"a program got an error: {error}") from error
    finally:
        record.checked_files = load.checked_files
        record.problems += [f"{name} has ended" for name in gauge.ended_processes()]


def _show(what: str, record: Record) -> None:
    last = (record.idle or record.steps)[-1]
    space = f"{last.space_factor:.2f} times the space needed"
    memory = f"{sum(last.memory_bytes.values()) / MIB:,.0f} MiB of memory"
    print(
        f"{time.strftime('%X')} {what}, {space}, {memory}, {last.failovers} failovers",
        file=sys.stderr,
    )


def _save(path: Path, options: argparse.Namespace, records: dict[str, Record]) -> str:
    """Write both files, and return the Markdown."""
    asked = {name: value for name, value in vars(options).items() if name != "folder"}
    results.save(path, {"options": asked, **{part: record.as_json() for part, record in records.items()}})
    titles = {
        FILES: f"{options.files:,} small files",
        CHURN: f"{options.minutes:g} minutes of changes to {options.live_mib:,} MiB, with snapshots",
    }
    report = "\n".join(
        f"{titles[part]}, on {hardware_of(options)}.\n\n{record.as_markdown()}"
        for part, record in records.items()
    )
    path.with_suffix(".md").write_text(report, encoding="utf-8")
    return report


def parse_options(arguments: Sequence[str] | None = None) -> argparse.Namespace:
    """The options. Exits 2 if they are bad."""
    parser = command_line.Parser("benches.endurance", __doc__, _EXAMPLES)
    parts = [FILES, CHURN]
    parser.add_argument("--only", type=some_of(parts), default=parts, help="files or churn (both)")
    parser.add_argument(
        "--files", type=within(100, 20_000_000), default=1_000_000, help="for files (1000000)"
    )
    parser.add_argument("--minutes", type=within(0.05, 10_080.0), default=60.0, help="of churn (60)")
    parser.add_argument("--live-mib", type=within(8, 65_536), default=1024, help="the files of churn (1024)")
    parser.add_argument(
        "--settle-minutes", type=within(0.0, 1440.0), default=15.0, help="the longest wait for the space (15)"
    )
    parser.add_site_options(HDD)
    options = parser.parse_args(arguments)
    for part in options.only if options.disks == HDD else ():
        content_bytes = (
            content_bytes_of(options.files)
            if part == FILES
            else options.live_mib * MIB * (1 + KEPT_SNAPSHOTS)
        )
        if (most_bytes := needed_bytes(content_bytes) * SPACE_FACTOR) > MEMORY_BYTES:
            parser.error(
                f"the part {part} may need {most_bytes / (1 << 30):.1f} GiB, but modelled disks get "
                f"{MEMORY_BYTES >> 30} GiB of memory: lower {'--files' if part == FILES else '--live-mib'}, "
                "or use --disks ssd"
            )
    return options


if __name__ == "__main__":
    sys.exit(main())
