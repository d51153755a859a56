"""`make fuzz`: strangers, and a member of the cluster, send nonsense to the ports of a real node.

The node must go on serving, log no traceback, and need no more memory and descriptors than before.
"""

import argparse
import ssl
import statistics
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random, SystemRandom

import trio

from tests.security.closed_node import ClosedNode, closed_node
from tests.security.hostile_input import KINDS, Attack
from tests.support.clusters.harness import wait_until
from wormfs.core.auth.identities import Kind

_STRANGERS = 8
"""So many connect at the same time."""
_ANSWER_S = 0.02
"""A stranger listens for so long before it leaves."""
_PATIENCE_S = 5.0
_SAMPLE_S = 0.25
_GROWTH_MAX_BYTES = 24 << 20
_SPARE_DESCRIPTORS = 10


def _trusting() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


_TRUSTING = _trusting()


@dataclass(slots=True)
class Report:
    """What a run did, and found."""

    attacks: Counter[str] = field(default_factory=Counter)
    memory_bytes: list[int] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def growth_bytes(self) -> int:
        """Between the second fifth of the run and the last one."""
        fifth = len(self.memory_bytes) // 5
        if not fifth:
            return 0
        early, late = self.memory_bytes[fifth : 2 * fifth], self.memory_bytes[-fifth:]
        return int(statistics.median(late) - statistics.median(early))


async def attack_once(node: ClosedNode, attack: Attack, member: ssl.SSLContext) -> None:
    """Connect, send everything, listen a moment, leave."""
    with trio.move_on_after(_PATIENCE_S):
        try:
            host, _, port = (node.grpc if attack.grpc else node.streams).rpartition(":")
            stream: trio.abc.Stream = await trio.open_tcp_stream(host, int(port))
            if attack.tls:
                stream = trio.SSLStream(
                    stream, member if attack.member else _TRUSTING, server_hostname="node.wormfs"
                )
            try:
                for piece in attack.pieces:
                    await stream.send_all(piece)
                with trio.move_on_after(_ANSWER_S):
                    while await stream.receive_some():
                        pass
            finally:
                await trio.aclose_forcefully(stream)
        except OSError, trio.BrokenResourceError, trio.ClosedResourceError:
            pass  # the node sent the stranger away


async def _strangers(node: ClosedNode, kinds: list[str], seed: int, seconds: float) -> Report:
    report = Report()
    member = node.machine(Kind.CLIENT, "member").client_context()
    numbers = iter(range(seed, sys.maxsize))

    async def stranger() -> None:
        for number in numbers:
            kind = kinds[number % len(kinds)]
            await attack_once(node, KINDS[kind](Random(number)), member)
            report.attacks[kind] += 1

    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for _ in range(_STRANGERS):
                nursery.start_soon(stranger)
            while node.process.poll() is None:
                report.memory_bytes.append(node.memory_bytes())
                await trio.sleep(_SAMPLE_S)  # the memory is measured over real time
            nursery.cancel_scope.cancel()
    return report


def fuzz(node: ClosedNode, kinds: list[str], seed: int, seconds: float) -> Report:
    """Attack a node. The report names every problem."""
    before = node.descriptors()
    report = trio.run(_strangers, node, kinds, seed, seconds)
    if node.process.poll() is not None:
        report.problems.append(f"the node's process has ended with {node.process.returncode}")
        return report
    try:
        node.wormfs("status")
    except AssertionError as error:
        report.problems.append(f"the node does not serve any more: {error}")
    if report.growth_bytes > _GROWTH_MAX_BYTES:
        report.problems.append(f"the node's memory grew by {report.growth_bytes >> 20} MiB")
    log = node.log.read_text(encoding="utf-8", errors="replace").splitlines()
    report.problems += [line for line in log if "Traceback" in line][:10]
    try:
        wait_until(lambda: node.descriptors() <= before + _SPARE_DESCRIPTORS, "connections are closed")
    except AssertionError:
        report.problems.append(f"{node.descriptors()} open descriptors, {before} before")
    return report


def main() -> int:
    """The exit code: 0 if the node held."""
    parser = argparse.ArgumentParser(prog="make fuzz", description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0, help="how long to go on")
    parser.add_argument("--seed", type=int, help="of the first attack; the next ones count up")
    parser.add_argument("--kind", choices=KINDS, action="append", help="only this; may be repeated")
    arguments = parser.parse_args()
    seed = SystemRandom().randrange(1 << 32) if arguments.seed is None else arguments.seed
    with tempfile.TemporaryDirectory(prefix="wormfs-fuzz-") as folder, closed_node(Path(folder)) as node:
        begun_s = time.monotonic()
        report = fuzz(node, arguments.kind or list(KINDS), seed, arguments.seconds)
        took_s = time.monotonic() - begun_s
    counts = ", ".join(f"{count} {kind}" for kind, count in sorted(report.attacks.items()))
    print(f"seed {seed}, {took_s:.0f} s: {counts}")
    peak = max(report.memory_bytes, default=0)
    print(f"the node's memory: {peak >> 20} MiB at most, grew by {report.growth_bytes >> 20} MiB")
    for problem in report.problems:
        print(f"PROBLEM: {problem}")
    return 1 if report.problems else 0


if __name__ == "__main__":
    sys.exit(main())
