"""`python -m wormfs.sim.year`: runs the year, and prints what came of it. Exit code 0: every promise held."""

import argparse
import sys
import time

from wormfs.sim.year.story import OWNERS, USER, YearOutcome
from wormfs.sim.year.world import simulate_year


def _print(outcome: YearOutcome) -> None:
    print(*outcome.diary, "", sep="\n")
    about = {f"user/{name}": text for name, text in (OWNERS | {USER: "pays for the files"}).items()}
    for account, units in outcome.balances.items():
        print(f"{account:14}{units:>14,} units  {about.get(account, '')}".rstrip())
    print(f"{'sum':14}{sum(outcome.balances.values()):>14,} units, after {outcome.hours:,} hours\n")
    print("proofs of chunks:", ", ".join(f"{count:,} {name}" for name, count in outcome.proofs.items()))
    print(f"a chunk was proved every {outcome.proved_every_hours:.1f} hours on average")
    print(
        f"{outcome.cheated_chunks} chunks were deleted or forged; {outcome.read_bytes:,} bytes were read back"
    )
    for problem in outcome.problems:
        print(f"FAILED: {problem}")


def main() -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(prog="python -m wormfs.sim.year", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--days", type=int, default=365, help="from 120 to 390 (365)")
    arguments = parser.parse_args()
    if not 120 <= arguments.days <= 390:
        parser.error("--days must lie between 120 and 390")
    began_s = time.monotonic()
    outcome = simulate_year(arguments.seed, arguments.days)
    _print(outcome)
    print(
        f"\n{'FAILED' if outcome.problems else 'no byte is lost'}; it took {time.monotonic() - began_s:.0f} s"
    )
    return 1 if outcome.problems else 0


if __name__ == "__main__":
    sys.exit(main())
