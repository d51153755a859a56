"""Cut the link, fill the target and kill either site under PostgreSQL, an S3 client and a mount."""

import os
import subprocess
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from random import Random

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from benches.mirror.wan import free_port, wan_to
from benches.postgres import PostgresServer
from tests.cluster.trees import describe
from tests.mirrors.churn import Churn, without_times
from tests.mirrors.sites import MIB, snapshots_of, status, wait_in_sync
from tests.s3.clusters import s3_cluster
from tests.s3.sdk import connect
from tests.support.clusters.harness import run, wait_until
from tests.support.clusters.small_disks import cluster_on_small_disks, take_bytes
from tests.support.run.sampling import rounds
from wormfs.client.calls import Target, call_master
from wormfs.rpc import methods
from wormfs.rpc.v1.cluster_pb2 import GetStatusRequest
from wormfs.rpc.v1.mirrors_pb2 import MirrorRequest

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.unsampled, pytest.mark.timeout(7200)]

SHARE = "site"
KEYS, ROWS, GROUPS = 7, 5000, 50
FAULTS = ("cut the link", "fill the target", "kill the target", "kill the source's master")
TABLES = f"""
CREATE TABLE counter AS SELECT 0 AS step;
CREATE TABLE rows AS SELECT id, 0::bigint AS total FROM generate_series(1, {ROWS}) id;
CREATE INDEX ON rows (total);
"""
SMALL_LOG = ("min_wal_size=2MB", "max_wal_size=2MB")  # so that checkpoints run all the time


def object_of(step):
    random = Random(step)
    return b"%08d" % step + random.randbytes(random.choice((100, 50_000, 1_200_000)))


class Writers(threading.Thread):
    """Each step commits to the database, then puts an object, then changes the tree."""

    def __init__(self, psql, gateways, churn):
        super().__init__(daemon=True)
        self._psql, self._gateways, self._churn = psql, gateways, churn
        self.trees = [without_times(churn.model)]  # after each step
        self.stop, self.error = threading.Event(), None

    def run(self):
        try:
            while not self.stop.wait(0.05):
                self._step(len(self.trees))
        except Exception as error:
            self.error = error

    def _step(self, step):
        update = f"UPDATE rows SET total = total + {step} WHERE id % {GROUPS} = {step % GROUPS}"
        print(
            f"WITH done AS ({update}) UPDATE counter SET step = {step} RETURNING step;", file=self._psql.stdin
        )
        assert self._psql.stdout.readline() == f"{step}\n"
        wait_until(lambda: self._put(step), "a gateway takes the object", 120)
        self._churn.step()
        self.trees.append(without_times(self._churn.model))

    def _put(self, step):
        self._gateways.append(gateway := self._gateways.pop(0))
        with suppress(BotoCoreError, ClientError):
            return gateway.put_object(Bucket=SHARE, Key=f"objects/{step % KEYS}", Body=object_of(step))

    def wait_for_steps(self, count):
        wanted = len(self.trees) + count
        wait_until(lambda: self.error or len(self.trees) >= wanted, "the writers go on", 120)
        if self.error:
            raise self.error


def step_of_files(top, writers):
    """The last step whose object is there. The tree must be as just before that, or just after."""
    objects = {each.name: each.read_bytes() for each in (top / "objects").iterdir()}
    step = max(int(each[:8]) for each in objects.values())
    assert objects == {str(each % KEYS): object_of(each) for each in range(step - KEYS + 1, step + 1)}
    wait_until(lambda: len(writers.trees) > step, "the writers end that step", 120)
    assert without_times(top / "tree") in writers.trees[step - 1 : step + 1]
    return step


def step_of_database(folder, sockets):
    (folder / "postmaster.pid").unlink()  # the process runs on this machine, too
    server = PostgresServer(folder, sockets)
    server.start(*SMALL_LOG)
    try:
        step = int(server.run("psql", "-Atc", "SELECT step FROM counter"))
        totals = server.run("psql", "-Atc", "SELECT total FROM rows ORDER BY id").split()
        server.run("pg_amcheck", "--install-missing", "--heapallindexed", "--table=rows")
    finally:
        server.stop()
    assert [*map(int, totals)] == [sum(range(row % GROUPS, step + 1, GROUPS)) for row in range(1, ROWS + 1)]
    return step


def known_space(cluster):
    """Whether the master knows of space on each disk, and then for metadata. It polls these separately."""
    target = Target((cluster.addresses,), 60)
    for disk in call_master(target, methods.CLUSTER_GET_STATUS, GetStatusRequest(), patience_s=60).map.disks:
        yield disk.free_bytes > 100 * MIB
    yield run("mkdir", f"/{time.time_ns()}", "--cluster", cluster.addresses).returncode == 0


@contextmanager
def fault(kind, source, target, wan):
    if kind == "cut the link":
        wan.cut()
        yield
        wan.mend()
    elif kind == "fill the target":
        ballast = [take_bytes(target.disk(1, disk)) for disk in (1, 2, 3)]
        wait_until(lambda: status(source, SHARE).problem, "a transfer fails", 90)
        yield
        # Else the second wait may end before the node has noticed the full disks, instead of afterwards.
        wait_until(lambda: not any(known_space(target)), "the node knows that it is full", 90)
        for each in ballast:
            each.unlink()
        wait_until(lambda: all(known_space(target)), "the node sees the free space")
    elif kind == "kill the target":
        target.stop(1, kill=True)
        target.start(1)
        yield
    else:
        master = source.master()
        source.stop(master, kill=True)
        yield
        source.start(master)


def begin_promotion(target):
    """It ends only when the metadata has space, so nobody may wait for it on full disks.

    A single node whose last commit found the disk full answers nobody while it rebuilds its state.
    """
    request = MirrorRequest(share=SHARE)
    call_master(Target((target.addresses,), 60), methods.MIRRORS_PROMOTE_MIRROR, request, patience_s=60)


def test_each_promotion_finds_a_state_that_the_source_had(short_folder, tmp_path):
    seed, folder = int(os.environ.get("WORMFS_SEED", "1")), short_folder()
    random, port = Random(seed), free_port()
    for name in ("sockets-a", "sockets-b"):
        (folder / name).mkdir()
    with ExitStack() as stack:
        s3 = stack.enter_context(s3_cluster(folder / "a", nodes=3))
        small = cluster_on_small_disks(folder, nodes=1, sizes_mib=lambda _: (2000,) * 3)
        a, b, wan = s3.cluster, stack.enter_context(small).up(), stack.enter_context(wan_to(port, 0.02))
        stack.callback(lambda: print(*a.log_tails(40), sep="\n"))
        gateways = [stack.enter_context(closing(connect(s3, each))) for each in s3.endpoints]
        gateways[0].create_bucket(Bucket=SHARE)
        here, there = a.mount("m", "--hard", "--share", SHARE), b.mount("m", "--hard") / SHARE
        here.chmod(0o755)
        (here / "database").mkdir()
        server = PostgresServer(here / "database", folder / "sockets-a")
        server.initialize("--wal-segsize=1")
        server.start(*SMALL_LOG)
        stack.callback(server.stop)
        server.run("psql", "-c", TABLES)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        psql = stack.enter_context(subprocess.Popen(server.command("psql", "-Atq"), cwd="/", **pipes))
        writers = Writers(psql, gateways, Churn(here / "tree", tmp_path / "model", seed))
        writers.start()
        stack.callback(writers.join)
        stack.callback(writers.stop.set)
        writers.wait_for_steps(KEYS + 1)
        token = b.wormfs("mirror token", "--listen", str(port), "--address", wan.address).strip()
        a.wormfs("mirror add", SHARE, "--to", token, "--every", "1s")
        wait_in_sync(a, SHARE, 180)

        steps, promotions = [], 0
        for _ in range(rounds(1, 25)):
            promoted = random.sample(FAULTS, 2)
            for kind in random.sample(FAULTS, len(FAULTS)):
                with fault(kind, a, b, wan):
                    time.sleep(random.uniform(0, 2))
                    if kind in promoted:
                        begin_promotion(b)
                if kind in promoted:
                    b.wormfs("mirror promote", SHARE)
                    steps.append(step_of_files(there, writers))
                    assert step_of_database(there / "database", folder / "sockets-b") - steps[-1] in (0, 1)
                    promotions += 1
                    b.wormfs("mirror failback", SHARE)
                else:
                    b.wormfs("snapshot create", "seen", "--share", SHARE)
                    steps.append(step_of_files(there / ".snapshots/seen", writers))
                b.wormfs("snapshot remove", *snapshots_of(b, SHARE), "--share", SHARE, "--yes")
                print(time.strftime("%T"), kind, kind in promoted, "step", steps[-1], flush=True)
                writers.wait_for_steps(3)
                wait_in_sync(a, SHARE, 120)
                time.sleep(random.uniform(0, 1))
        assert steps == sorted(set(steps))
        print(f"{len(steps)} faults, {promotions} promotions, {len(writers.trees)} steps")

        writers.stop.set()
        writers.join()
        server.stop()
        wait_in_sync(a, SHARE)
        assert describe(there) == describe(here)
        assert "both sites are equal" in a.wormfs("mirror verify", SHARE)
        for cluster in (a, b):
            cluster.fsck(after_kills=True)
            assert not [each for each in cluster.folder.glob("node-*/log") if "Traceback" in each.read_text()]
