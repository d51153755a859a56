"""Measures what a hostile host can do: `python -m tests.hosting.attack_figures`, as root.

It takes two minutes.
"""

import math
import os
import random
import tempfile
import time
import zlib
from collections.abc import Callable
from pathlib import Path

import trio

from tests.hosting.hosted_cluster import HostedCluster, hosted_cluster
from tests.hosting.test_cheats import CHEAT, CHEATS, PROGRAM, begin_anew, counted, disks_of
from tests.support.clusters.harness import wait_until
from wormfs.client.content import chunk_calls, stripe_writer
from wormfs.client.filesystem import open_filesystem
from wormfs.codec.checksums import block_checksums
from wormfs.codec.chunk_format import parse_header
from wormfs.core.auth.identities import Kind
from wormfs.hosting.proofs import answer, draw_challenge
from wormfs.security.credentials import use
from wormfs.sim.seams import replaced

OWNERS = ["anna", "bert", "carl", "dora"]


def seconds(do: Callable[[], object]) -> float:
    began_s = time.monotonic()
    do()
    return time.monotonic() - began_s


def spy(cluster: HostedCluster) -> None:
    """What one host learns from its own disk."""
    sizes, written_s, word = {}, {}, b"the same secret, again and again "
    with cluster.mounted() as point:
        for number in range(20):
            file, size_bytes = point / f"secret-{number}", random.randrange(100_000, 2_000_000)
            file.write_bytes((word * size_bytes)[:size_bytes])
            sizes[file.stat().st_ino], written_s[file.stat().st_ino] = size_bytes, time.time()
    guessed: dict[int, int] = {}
    contents, errors_s = b"", []
    for path in cluster.hosts[CHEAT].chunks():
        stored = path.read_bytes()
        header = parse_header(stored).header
        end_bytes = header.stripe_index * header.stripe_size_bytes + header.stripe_length_bytes
        guessed[header.file] = max(guessed.get(header.file, 0), end_bytes)
        contents += stored[header.header_bytes :]
        errors_s.append(abs(path.stat().st_mtime - written_s[header.file]))
    errors = [size - guessed.get(inode, 0) for inode, size in sizes.items()]
    print(f"reading: the word is {contents.count(word)} times in {len(contents):,} bytes")
    print(f"  zlib makes {len(zlib.compress(contents)) / len(contents):.3f} of them")
    print(f"sizes: {errors.count(0)} of 20 exact; the largest error is {max(errors):,} bytes")
    print(f"times: the largest error is {max(errors_s):.2f} s")
    cluster.wormfs("rm", *(f"/private/secret-{number}" for number in range(20)))


def cheat(cluster: HostedCluster, folder: Path) -> None:
    for name, (plant, verdict) in CHEATS.items():
        plant(cluster.hosts[CHEAT], begin_anew(cluster, folder))
        began_s = time.monotonic()
        while not counted(disks_of(cluster)[CHEAT], verdict):
            time.sleep(0.05)
        reputation = disks_of(cluster)[CHEAT]["reputation"]
        print(f"{name}: {verdict} after {time.monotonic() - began_s:.1f} s, reputation {reputation}")


def frame(cluster: HostedCluster, folder: Path) -> None:
    """A machine that may write the share sends wrong chunks to one honest host."""
    begin_anew(cluster, folder)
    victim = disks_of(cluster)["host/anna/box-1"]["disk"]

    def put(peer, stripe, request, chunk, done, **more):
        if request.disk == victim:
            chunk = memoryview(os.urandom(len(chunk)))
            request.checksums = block_checksums(chunk)
        return chunk_calls.start_put(peer, stripe, request, chunk, done, **more)

    async def write() -> None:
        async with open_filesystem([cluster.server.streams], label="framer") as fs:
            private = (await fs.lookup(1, b"private")).attributes.inode
            _, handle = await fs.create(private, b"framing", 0o600, 0, 0, os.O_RDWR)
            await fs.write(handle, 0, os.urandom(1 << 20))
            await fs.flush(handle)
            await fs.release(handle)

    use(cluster.server.machine(Kind.CLIENT, "framer"))
    with replaced(stripe_writer, "start_put", put):
        trio.run(write)
    use(None)
    wait_until(lambda: counted(disks_of(cluster)["host/anna/box-1"], "wrong") > 0, "the host is blamed")
    print("framing: an honest host has the reputation", disks_of(cluster)["host/anna/box-1"]["reputation"])
    cluster.wormfs("hosts", "pardon", str(victim))


def refuse(cluster: HostedCluster, folder: Path) -> None:
    """More and more owners stop their nodes, before repair begins."""
    (folder / "large").write_bytes(os.urandom(32 << 20))
    cluster.wormfs("put", folder / "large", "/private/large")
    for count, host in enumerate([*cluster.hosts.values()][:4]):
        with cluster.mounted() as point:
            try:
                print(
                    f"{count} owners refuse: 32 MiB are read in {seconds((point / 'large').read_bytes):.2f} s"
                )
            except OSError as error:
                print(f"{count} owners refuse: {error.strerror}")
        host.kill()


def pace(cluster: HostedCluster, folder: Path) -> None:
    """How many proofs the master gets when it asks as fast as it can."""
    (folder / "many").write_bytes(os.urandom(256 << 20))
    cluster.wormfs("put", folder / "many", "/private/many")

    def look() -> tuple[float, int, float]:
        ticks = Path(f"/proc/{cluster.server.process.pid}/stat").read_text("ascii").split()[13:15]
        busy_s = sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
        return time.monotonic(), counted(disks_of(cluster)["host/anna/box-1"], "passed"), busy_s

    time.sleep(3)
    before = look()
    time.sleep(15)
    took_s, count, busy_s = (new - old for old, new in zip(before, look(), strict=True))
    print(
        f"samples: {count / took_s:.0f} stripes a second; {busy_s / count * 1000:.2f} ms of the server each"
    )
    chunk = os.urandom(1 << 20)
    for links in (0, 64, 10_000):
        challenge = draw_challenge(len(chunk), links, random.Random())
        best_s = math.inf
        for _ in range(5):
            began_s = time.monotonic()
            answer(challenge, CHEAT, chunk)
            best_s = min(best_s, time.monotonic() - began_s)
        print(f"a digest of 1 MiB with {links} links: {best_s * 1000:.1f} ms")


def main() -> None:
    settings = {"hosting.hour": "1s", "hosting.prove_every": "0.5s"}
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with hosted_cluster(folder / "a", OWNERS, settings=settings) as cluster:
            cluster.wormfs("user", "add", "mallory", "--no-password")
            cluster.add_host("mallory", PROGRAM).wait()
            spy(cluster)
            cheat(cluster, folder)
            frame(cluster, folder)
        with hosted_cluster(folder / "b", [*OWNERS, "eve"]) as cluster:
            refuse(cluster, folder)
        settings |= {"hosting.prove_every": "0.1s", "hosting.read_per_round": "0"}
        with hosted_cluster(folder / "c", [*OWNERS, "eve"], settings=settings) as cluster:
            pace(cluster, folder)


if __name__ == "__main__":
    main()
