"""`python -m wormfs.sim.costs`: runs patterns of access, and prints what they cost. Exit code 0: all held."""

import argparse
import gc
import os
import sys
import time

from wormfs.sim.__main__ import seed_range
from wormfs.sim.costs.patterns import NAMED, made_up
from wormfs.sim.costs.world import simulate_costs


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m wormfs.sim.costs", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"by default all of: {', '.join(NAMED)}")
    parser.add_argument(
        "--seed", "--seeds", type=seed_range, default=(), metavar="N|A-B", help="made-up patterns"
    )
    parser.add_argument("--quiet", action="store_true", help="print only the patterns that fail")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(NAMED):
        parser.error(f"no pattern is named {min(unknown)}; choose from {', '.join(NAMED)}")
    return arguments


def main() -> int:
    """Returns the exit code."""
    if os.environ.get("PYTHONHASHSEED") != "0":  # str hashes order sets: a seed must mean one run
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "wormfs.sim.costs", *sys.argv[1:]])
    arguments = _arguments()
    runs = [(name, NAMED[name], 0) for name in arguments.names or (() if arguments.seed else NAMED)]
    runs += [(f"seed {seed}", made_up(seed), seed) for seed in arguments.seed]
    began_s, failed = time.monotonic(), []
    for name, pattern, seed in runs:
        outcome = simulate_costs(pattern, seed)
        gc.collect()
        if outcome.problems:
            failed.append(name)
        if outcome.problems or not arguments.quiet:
            costs = [cost for cost in outcome.costs if cost.needed_bytes or not cost.holds]
            errors = [f"FAILED: {error}" for error in outcome.errors]
            print(f"{name}: {pattern}", *costs, *errors, "", sep="\n", flush=True)
    print(
        f"{len(runs) - len(failed)} of {len(runs)} patterns hold; it took {time.monotonic() - began_s:.0f} s"
    )
    if failed:
        print("FAILED:", ", ".join(failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
