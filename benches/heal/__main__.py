"""`make bench-heal`: one of six disks is wiped while a user works. WormFS, MooseFS and GlusterFS in one run.

The clock runs from the kill of the disk's process until all that the disk held is back. Then as many other
disks are killed as the system survives, and every file is compared.

Needs root. Exits 1 if a system failed, if WormFS needs more than half the time of a peer, or if its user
keeps less than 60 percent of the rate before. MooseFS without its limits of replication is shown, but is no
goal: it leaves its user a sixth of the rate or less.
"""

import argparse
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from benches import results
from benches.heal.files import check_all, files_of, working_user, write_all
from benches.heal.patients import OURS, PATIENTS, UNLIMITED, Patient
from benches.programs import BenchError, exit_at_sigterm, run

WANTED_TIME_SHARE = 0.5
WANTED_RATE_SHARE = 0.6
_WARM_S, _BEFORE_S = 3.0, 20.0


@dataclass(frozen=True, slots=True)
class Figures:
    """Rates are the user's rounds a second. Without `is_healed`, `healed_s` is how long the bench waited."""

    version: str
    healed_s: float
    rate_before: float
    rate_meanwhile: float
    is_healed: bool

    @property
    def rate_share(self) -> float:
        return self.rate_meanwhile / self.rate_before


def main() -> int:
    """Measure, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m benches.heal", description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=PATIENTS, default=list(PATIENTS), help="(all)")
    parser.add_argument("--scale", type=float, default=1.0, help="share of the files (1.0)")
    parser.add_argument("--patience", type=float, default=600, help="seconds to wait for healing (600)")
    parser.add_argument("--folder", type=Path, help="where the systems store data (a temporary folder)")
    options = parser.parse_args()
    exit_at_sigterm()
    found: dict[str, Figures] = {}
    problems = []
    for system in options.systems:
        try:
            with (
                tempfile.TemporaryDirectory(prefix="wormfs-heal-", dir=options.folder) as folder,
                PATIENTS[system](Path(folder).resolve()) as patient,
            ):
                found[system] = _measure(system, patient, options.scale, options.patience)
        except (BenchError, OSError) as error:  # the other figures are worth having all the same
            problems.append(f"{system}: {error}")
    problems += shortfalls(found)
    figures = {system: asdict(each) for system, each in found.items()}
    path = results.write({"scale": options.scale, "systems": figures, "problems": problems}, prefix="heal-")
    print(f"{_table(found)}\nwritten to {path}")
    for problem in problems:
        print(f"bench: {problem}", file=sys.stderr)
    return 1 if problems else 0


def shortfalls(found: dict[str, Figures]) -> list[str]:
    """A line for each goal that WormFS has missed."""
    if (ours := found.get(OURS)) is None:
        return []
    lines = [
        f"{OURS} needs {ours.healed_s / peer.healed_s:.2f} of the time of {name}, not {WANTED_TIME_SHARE}"
        for name, peer in found.items()
        if name not in (OURS, UNLIMITED) and ours.healed_s > WANTED_TIME_SHARE * peer.healed_s
    ]
    if ours.rate_share < WANTED_RATE_SHARE:
        lines.append(
            f"the user of {OURS} keeps {ours.rate_share:.0%} of the rate, not {WANTED_RATE_SHARE:.0%}"
        )
    return lines


def _measure(system: str, patient: Patient, scale: float, patience_s: float) -> Figures:
    def tell(step: str) -> None:
        print(f"{time.strftime('%X')} {system}: {step}", file=sys.stderr)

    large, small = files_of(scale)
    files = large + small
    tell(f"writing {len(large):,} files of 1 MiB and {len(small):,} of 16 KiB")
    write_all(patient.mount, files)
    _drop_caches()
    with working_user(patient.mount, scale) as user:
        time.sleep(_WARM_S)
        user.rate()
        time.sleep(_BEFORE_S)
        rate_before, began_s = user.rate(), time.monotonic()
        patient.replace_disk(files)
        tell(f"the disk is replaced after {time.monotonic() - began_s:.1f} s")
        while not (is_healed := patient.is_healed()) and time.monotonic() < began_s + patience_s:
            time.sleep(patient.poll_s)
        figures = Figures(patient.version, time.monotonic() - began_s, rate_before, user.rate(), is_healed)
    if not is_healed:
        if system == OURS:
            raise BenchError(f"not healed after {patience_s:.0f} s")
        return figures
    tell(f"healed after {figures.healed_s:.1f} s; reading all files without other disks")
    patient.lose_other_disks()
    _drop_caches()
    check_all(patient.mount, files)
    return figures


def _drop_caches() -> None:
    run("sync")
    Path("/proc/sys/vm/drop_caches").write_text("3", encoding="ascii")


def _table(found: dict[str, Figures]) -> str:
    lines = [
        [
            f"{system} {each.version}",
            f"{'' if each.is_healed else 'over '}{each.healed_s:.1f}",
            *(f"{figure:.1f}" for figure in (each.rate_before, each.rate_meanwhile)),
            f"{each.rate_share:.0%}",
        ]
        for system, each in found.items()
    ]
    return results.markdown_table(["system", "healed, s", "rounds/s before", "meanwhile", "kept"], lines)


if __name__ == "__main__":
    sys.exit(main())
