"""Upgrade and kill a mount's process under PostgreSQL, a build and fsx, on three servers with etcd and TLS.

Exits 1 if a program gets an error or a wrong byte, or if the pause of an upgrade reaches a second.
"""

import argparse
import signal
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from random import Random

from benches import fs, programs, results
from benches.peers import deployed
from benches.stay.loads import Appends, Build, Fsx, Load, Names, Postgres, Probe, RandomWrites
from wormfs.system.mount_control import upgrade
from wormfs.system.mounts import read_record

PAUSE_GOAL_S = 1.0


def _kill(point: Path) -> None:
    old = read_record(point)
    assert old is not None
    old.process.send(signal.SIGKILL)
    programs.wait_until(lambda: read_record(point) != old, "the next process")


def _measure(point: Path, probe: Probe, loads: list[Load], rounds: int) -> dict[str, list[float]]:
    """The longest wait of a call in each upgrade and each kill."""
    pauses: dict[str, list[float]] = {"upgrade": [], "kill": []}
    random = Random(1)
    with ExitStack() as stack:
        for load in (probe, *loads):
            stack.enter_context(load.running())
        for number in range(rounds):
            for kind, replace in (("upgrade", upgrade), ("kill", _kill)):
                time.sleep(random.uniform(0, 0.3))
                probe.longest_s = 0.0
                replace(point)
                probe.wait_for_steps(2)
                pauses[kind].append(probe.longest_s)
            for load in loads:
                load.wait_for_steps(0)
            print(
                f"round {number + 1}:",
                *[f"{kind} {each[-1]:.2f} s" for kind, each in pauses.items()],
                file=sys.stderr,
            )
    return pauses


def main() -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(prog="python -m benches.stay", description=__doc__)
    parser.add_argument("--rounds", type=int, default=200, help="each has an upgrade and a kill (200)")
    parser.add_argument("--fsx", type=Path, help="the program ltp/fsx of xfstests; else fsx is left out")
    parser.add_argument("--share", action="store_true", help="bind the clients to a share")
    parser.add_argument("--idle", action="store_true", help="measure the pauses without any load")
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="wormfs-stay-") as folder,
        deployed.started("wormfs-share" if arguments.share else "wormfs", Path(folder)) as (site, _),
    ):
        Path(folder).chmod(0o755)
        client, other = site.clients
        loads: list[Load] = []
        if not arguments.idle:
            loads += [kind(client.mount / kind.__name__) for kind in (Appends, Names, RandomWrites, Build)]
            if arguments.fsx:
                loads.append(Fsx(client.mount / "Fsx", arguments.fsx.absolute(), client.make_folder("fsx")))
            # The first one ends last, so nothing slows down its checks.
            loads.insert(0, Postgres(client.mount / "Postgres", client.make_folder("postgres")))
        pauses = _measure(client.mount, Probe(client.mount / "Probe"), loads, arguments.rounds)
        for load in loads:
            load.verify(other.mount / load.folder.name)
        fs.wormfs("mount", "--flush", str(client.mount))
        server = site.servers[0]
        server.run(Path(sys.executable).with_name("wormfs"), "fsck", "--config", server.folder / "admin.yaml")
    steps = {load.folder.name: load.steps for load in loads}
    rows = [
        [kind, str(len(each)), f"{statistics.median(each):.2f}", f"{max(each):.2f}"]
        for kind, each in pauses.items()
    ]
    print(results.markdown_table(["pause of", "count", "median s", "longest s"], rows))
    print(f"no error and no wrong byte in these steps: {steps}")
    results.write({"pauses_s": pauses, "steps": steps}, prefix="stay")
    return int(max(pauses["upgrade"]) >= PAUSE_GOAL_S)


if __name__ == "__main__":
    sys.exit(main())
