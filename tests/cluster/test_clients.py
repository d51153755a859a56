"""`wormfs client list`, `client evict`, `locks` and `top`, with two real mounts."""

import errno
import json
import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import wormfs
from tests.conftest import ClusterFactory
from tests.monitoring.watched import ask
from tests.support.clusters.harness import Cluster, freeze, mount_pid, run, wait_until
from tests.support.files.lock_program import LockProgram
from wormfs.rpc import methods as m

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(180)]


def with_mounts(cluster: Cluster) -> Cluster:
    cluster.mount("holder", "--hard")
    cluster.mount("waiter")
    return cluster


@pytest.fixture(scope="module")
def one(module_cluster: ClusterFactory) -> Cluster:
    return with_mounts(module_cluster(nodes=1, disks=3, policy="2+1"))


@pytest.fixture
def programs() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def opened(programs: ExitStack, file: Path) -> LockProgram:
    program = programs.enter_context(LockProgram(file.parent))
    assert program.do(f"open x {file.name}") == "done"
    return program


def shown(cluster: Cluster, command: str, *arguments: str) -> Any:
    return json.loads(cluster.wormfs(command, *arguments, "--json"))


def client_at(cluster: Cluster, point: Path) -> dict[str, Any]:
    (found,) = (each for each in shown(cluster, "client list") if each["name"].endswith(f":{point}"))
    return dict(found)


def blocked(cluster: Cluster, programs: ExitStack, name: str) -> tuple[LockProgram, LockProgram]:
    """A program that holds bytes 10 to 19 of a file, and one on the other mount that waits for all bytes."""
    holder, waiter = (opened(programs, point / name) for point in cluster.mounts)
    assert holder.do("lock x w 10 10") == "done"
    waiter.begin("wait x w 0 0")
    wait_until(lambda: len(shown(cluster, "locks", f"/{name}")) == 2, "the master knows the waiter")
    return holder, waiter


def test_locks_names_holders_and_waiters(one: Cluster, programs: ExitStack) -> None:
    first, second = one.mounts
    (first / "db").mkdir()
    holder, waiter = blocked(one, programs, "db/pages")
    alone = opened(programs, second / "alone")
    assert alone.do("flock x r") == "done"  # its mount has the lock right: the master knows no lock
    ids = [client_at(one, point)["id"] for point in one.mounts]
    fields = (
        "path",
        "state",
        "client_id",
        "pid",
        "kind",
        "exclusive",
        "start_bytes",
        "end_bytes",
        "blocked_by",
    )
    assert [[each[name] for name in fields] for each in shown(one, "locks")] == [
        ["/db/pages", "held", ids[0], holder.pid, "fcntl", True, 10, 19, []],
        ["/db/pages", "waiting", ids[1], waiter.pid, "fcntl", True, 0, None, [ids[0]]],
        ["/alone", "held", ids[1], alone.pid, "flock", False, 0, None, []],
    ]
    assert opened(programs, first / "alone").do("flock x w nb") == "EAGAIN"  # the look has cost no lock
    _, held, waiting = one.wormfs("locks", first / "db").splitlines()
    assert held.split()[:6] == ["/db/pages", "held", "fcntl", "write", "10-19", str(ids[0])]
    assert f"waits for client {ids[0]} (" in waiting
    about = client_at(one, first)
    assert [about[name] for name in ("kind", "state", "hard", "blocked_locks")] == [
        "mount",
        "active",
        True,
        1,
    ]
    assert "its locks (1 request)" in one.wormfs("client list")
    (second / "alone").unlink()
    assert "removed, or in a snapshot" in one.wormfs("locks")
    assert holder.do("close x") == waiter.end() == "done"


def test_bad_input_evicts_nobody(one: Cluster) -> None:
    before = client_at(one, one.mounts[0])["id"]
    for words, code, text in (
        (["client", "evict", str(before)], 2, "confirm with --yes"),
        (["client", "evict", "99999", "--yes"], 1, "there is no client 99999"),
        (["client", "evict", "laptop"], 2, "a whole number"),
        (["locks", "/nowhere"], 1, "/nowhere: no such file"),
    ):
        done = run(*words, "--cluster", one.addresses)
        assert (done.returncode, done.stderr.count("\n"), text in done.stderr) == (code, 1, True), done.stderr
    after = client_at(one, one.mounts[0])
    assert (after["id"], after["state"]) == (before, "active")


def evict_a_busy_holder(cluster: Cluster, programs: ExitStack, meanwhile: Any = bool) -> None:
    first, second = cluster.mounts
    holder, waiter = blocked(cluster, programs, "busy")
    number = client_at(cluster, first)["id"]
    closed: list[str] = []
    has_lock = threading.Event()

    def go_on() -> tuple[str, ...]:
        result = waiter.end()
        has_lock.set()
        return result, waiter.do("write x waiter"), waiter.do("close x")

    with ThreadPoolExecutor() as pool:
        eviction = pool.submit(shown, cluster, "client evict", str(number), "--yes")
        other = pool.submit(meanwhile)
        granted = pool.submit(go_on)
        was_granted = False
        while (result := holder.do("write x holder")) == "done":
            assert not was_granted, "the holder writes on, although the waiter has the lock"
            was_granted = has_lock.is_set()
            if len(closed) < 50:
                (first / f"closed-{len(closed)}").write_text("kept")
                closed.append(f"closed-{len(closed)}")
        assert (result, granted.result()) == ("EIO", ("done",) * 3)
        assert eviction.result() == {"evicted": [number]}
        other.result()
    assert (holder.do("read x"), holder.do("lock x w 10 10")) == ("EIO", "EIO")
    holder.do("close x")
    assert [(point / "busy").read_text() for point in (first, second)] == ["waiter", "waiter"]
    assert {(second / name).read_text() for name in closed} == {"kept"}
    assert client_at(cluster, first)["id"] > number
    assert "an administrator has evicted" in (cluster.folder / f"{first.name}.log").read_text()
    assert "has ended already" in cluster.wormfs("client evict", str(number), "--yes")
    assert f"EvictClient id={number}" in cluster.wormfs("audit").replace(": ", "=")


def test_an_evicted_holder_never_writes_again_and_its_waiter_goes_on(
    one: Cluster, programs: ExitStack
) -> None:
    evict_a_busy_holder(one, programs)


@pytest.mark.unsampled
def test_an_eviction_survives_the_death_of_the_master(cluster: ClusterFactory, programs: ExitStack) -> None:
    three = with_mounts(cluster(nodes=3, disks=2, policy="2+1", engine="etcd"))
    master = three.master()

    def kill_the_master() -> None:
        wait_until(lambda: "evicting" in three.wormfs("client list"), "the eviction has begun")
        three.stop(master, kill=True)

    evict_a_busy_holder(three, programs, kill_the_master)


def test_a_frozen_hard_mount_is_shown_and_reports_what_it_lost(one: Cluster, programs: ExitStack) -> None:
    first, second = one.mounts
    (first / "frozen").write_text("old")
    (second / "unlocked").touch()  # a mount that is alone in a directory tells the master of new files later
    holder, number, pid = opened(programs, first / "frozen"), client_at(one, first)["id"], mount_pid(first)
    unlocked = opened(programs, first / "unlocked")
    assert holder.do("lock x w 0 0") == holder.do("write x new") == unlocked.do("write x new") == "done"
    freeze(pid)
    try:
        (lock,) = shown(one, "locks")
        assert (lock["path"], lock["state"], lock["client_id"]) == ("/frozen", "unknown", number)
        one.wormfs("client evict", str(number), "--yes")
        assert shown(one, "locks") == []
        seen = (second / "frozen").read_text()
    finally:
        os.kill(pid, signal.SIGCONT)
    assert (holder.do("write x late"), unlocked.do("close x")) == ("EIO", "done")
    # The write-back may have been faster than the signal. Then nothing is lost.
    assert (seen, holder.do("close x")) in [("old", errno.errorcode[errno.EIO]), ("new", "done")]
    assert [(second / name).read_text() for name in ("frozen", "unlocked")] == [seen, "new"]


def test_top_counts_library_and_grpc_clients_and_their_shares(one: Cluster, tmp_path: Path) -> None:
    (one.mounts[1] / "photos").mkdir()
    one.wormfs("share create", "/photos")
    (tmp_path / "file").write_bytes(bytes(3000))
    one.wormfs("put", tmp_path / "file", "/put")

    def moved() -> set[tuple[str, str, int, int]]:
        clients = ask(one, 1, m.MONITORING_GET_ACTIVITY).mounts
        return {(each.kind, each.share, each.written_bytes, each.read_bytes) for each in clients}

    with wormfs.connect(one.addresses, share="photos") as files:
        files.write_bytes("/a", bytes(5000))
        assert len(files.read_bytes("/a")) == 5000
        wanted = {("library", "photos", 5000, 5000), ("server", "", 3000, 0)}
        wait_until(lambda: wanted <= moved(), "both have reported")
        clients = ask(one, 1, m.MONITORING_GET_ACTIVITY).mounts
        assert all(each.to_cluster_bytes > each.written_bytes for each in clients if each.kind != "mount")
        top = shown(one, "top")
        text = one.wormfs("top", "--by", "share")
    assert sorted(each["kind"] for each in top["clients"]) == ["library", "mount", "mount", "server"]
    assert (len(top["mounts"]), {each["name"] for each in top["shares"]}) == (2, {"", "photos"})
    assert ("\nphotos " in text, "NODE" in text) == (True, False)


def test_nodes_and_disks_are_listed_and_several_ids_are_taken(one: Cluster) -> None:
    assert [(each["name"], each["online"]) for each in shown(one, "node list")] == [("node-1", True)]
    assert [line.split()[:3] for line in one.wormfs("disk list").splitlines()[1:]] == [
        [number, "node-1", "online"] for number in "123"
    ]
    tokens = [shown(one, "token create") for _ in range(2)]
    assert all(each["token"].startswith("worm1.") for each in tokens)
    numbers = [each["number"] for each in tokens]
    done = run("token", "remove", numbers[0], "0123456789", numbers[1], "--json", "--cluster", one.addresses)
    assert (done.returncode, json.loads(done.stdout), done.stderr.count("\n")) == (1, {"removed": numbers}, 1)
    (one.mounts[1] / "kept").mkdir()
    one.wormfs("share create", "/kept")
    done = run("share", "remove", "kept", "laptop", "--cluster", one.addresses)
    assert "`wormfs share revoke kept laptop`" in done.stderr
    assert shown(one, "share remove", "kept") == {"removed": ["kept"]}
