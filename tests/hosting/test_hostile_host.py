"""A real hosted node answers the master and mounts as an enemy would. The others go on."""

import json
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.hosting.hosted_cluster import HostedCluster, Place, hosted_cluster
from tests.security.by_hand import connected
from tests.support.clusters.harness import run, run_well, wait_until
from tests.support.clusters.live_files import is_stored_under
from tests.unit.node.chunk_damage import flip
from wormfs.core.errors import ProtocolError
from wormfs.rpc import methods as m
from wormfs.security.ca import hosted_dns_name
from wormfs.security.credentials import TlsCredentials

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]
CONTENT = random.Random(1).randbytes(1 << 20)
ENEMY = "host/mallory/box-1"
PROGRAM = [sys.executable, str(Path(__file__).with_name("hostile_node.py"))]
Attack = Callable[..., None]


def _with_enemy(folder: Path, repair_after: str) -> Iterator[HostedCluster]:
    """The server has four chunks of each stripe of /private/file, and the enemy two."""
    (folder / "file").write_bytes(CONTENT)
    with hosted_cluster(folder / "c", [], disks=4, settings={"repair_after": repair_after}) as made:
        made.wormfs("user", "add", "mallory", "--no-password")
        made.add_host("mallory", PROGRAM)
        made.wait_online()
        made.wormfs("put", folder / "file", "/private/file")
        wait_until(lambda: {len(each) for each in made.places("/private/file")} == {6}, "it is wide", 60)
        yield made


@pytest.fixture(scope="module")
def cluster(short_folder: Callable[[], Path]) -> Iterator[HostedCluster]:
    yield from _with_enemy(short_folder(), "2s")


@pytest.fixture
def unsuspecting(short_folder: Callable[[], Path]) -> Iterator[HostedCluster]:
    """Earlier attacks leave the shared cluster with chunks to move and stripes to widen, at any moment."""
    yield from _with_enemy(short_folder(), "1h")  # a host that is slow is not marked out


@pytest.fixture
def attack(cluster: HostedCluster) -> Iterator[Attack]:
    """Has the enemy do these things until the test ends."""
    file = cluster.hosts[ENEMY].folder / "attacks"

    def begin(*attacks: str) -> None:
        file.write_text("\n".join(attacks), "ascii")

    yield begin
    begin()


def output_of(cluster: HostedCluster, *arguments: str) -> str:
    """Of a command that may find problems."""
    config = cluster.server.config_of(cluster.server.folder / "security")
    done = run(*arguments, "--config", config, timeout_s=90)
    assert cluster.server.process.poll() is None, cluster.server.log.read_text("utf-8")[-2000:]
    return done.stdout


def scrubbed(cluster: HostedCluster, *options: str) -> list[str]:
    """What a scrub finds."""
    return output_of(cluster, "scrub", "--watch", *options).split("\n")[:-2]


def first_chunk(cluster: HostedCluster, *, hosted: bool) -> Place:
    return next(each for each in cluster.places("/private/file")[0] if (each.node == ENEMY) == hosted)


def is_harmless(text: str) -> bool:
    return text.isprintable() and len(text) < 1000


async def test_a_host_has_no_part_in_monitoring(cluster: HostedCluster) -> None:
    """With a copy of the ledger it would read the alerts, and could keep all servers from sending them."""
    host, tls = cluster.hosts[ENEMY], TlsCredentials(cluster.server.folder / "security").client_context()
    async with connected(cluster.server.streams, tls) as server:
        await server.call(m.MONITORING_NOTE_BACKUP, m.MONITORING_NOTE_BACKUP.request())
        activity = await server.call(m.MONITORING_GET_ACTIVITY, m.MONITORING_GET_ACTIVITY.request())
    assert not (host.folder / "ledger").exists()
    assert len(activity.nodes) == 1
    async with connected(f"{hosted_dns_name(ENEMY)}@{host.address}", tls) as link:
        with pytest.raises(ProtocolError, match="is asked for chunks only"):
            await link.call(m.MONITORING_SHARE_LEDGER, m.MONITORING_SHARE_LEDGER.request())
    assert not (host.folder / "ledger").exists()


def test_a_scrub_ignores_chunks_that_it_did_not_ask_for(cluster: HostedCluster, attack: Attack) -> None:
    attack("invents damage")
    assert scrubbed(cluster) == []


def test_errors_of_a_host_are_short_and_printable(cluster: HostedCluster, attack: Attack) -> None:
    attack("sends nasty errors")
    found = scrubbed(cluster)
    assert "all is well" in found[0]
    assert all(map(is_harmless, found))


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("lists for ever", "its list is too long"),
        ("sends long messages", "is too large"),
        ("lists nasty texts", "all is well"),
        ("pushes", "that nobody asked for"),
    ],
)
def test_fsck_ends(cluster: HostedCluster, attack: Attack, name: str, problem: str) -> None:
    attack(name)
    lines = [each["problem"] for each in json.loads(output_of(cluster, "fsck", "--json"))["problems"]]
    assert problem in lines[0]
    assert all(map(is_harmless, lines))


@pytest.mark.unsampled
def test_fsck_gives_a_slow_host_one_minute(cluster: HostedCluster, attack: Attack, tmp_path: Path) -> None:
    """A second look at all chunks of the host would take over five minutes."""
    (tmp_path / "long").write_bytes(CONTENT * 4)
    cluster.wormfs("put", tmp_path / "long", "/private/long")
    attack("hides its chunks slowly")
    lines = [each["problem"] for each in json.loads(output_of(cluster, "fsck", "--json"))["problems"]]
    assert lines == [f"{ENEMY} answers too slowly, and is not checked whole"]
    cluster.wormfs("rm", "/private/long")


@pytest.mark.parametrize("name", ["doubts the capabilities of mounts", "keeps mounts waiting"])
def test_writes_go_past_an_owner_who_takes_no_chunks(
    cluster: HostedCluster, attack: Attack, name: str
) -> None:
    attack(name)
    with cluster.mounted() as point:
        (point / "first").write_bytes(CONTENT)
        log = cluster.server.folder / "mount.log"
        failure_count = log.read_text("utf-8").count("is written again")
        (point / "second").write_bytes(CONTENT)
        assert log.read_text("utf-8").count("is written again") == failure_count > 0
        assert (point / "first").read_bytes() == (point / "second").read_bytes() == CONTENT


def test_a_host_that_flaps_does_not_keep_stripes_narrow(cluster: HostedCluster, attack: Attack) -> None:
    attack("flaps", "refuses mounts")
    wait_until(lambda: "news" in cluster.server.log.read_text("utf-8"), "the host flaps")
    with cluster.mounted() as point:
        (point / "narrow").write_bytes(CONTENT)
    wait_until(lambda: {len(each) for each in cluster.places("/private/narrow")} == {6}, "it is widened", 60)


def test_a_forged_chunk_is_replaced_although_its_host_keeps_it(
    cluster: HostedCluster, attack: Attack
) -> None:
    attack("deletes nothing")
    forged = cluster.places("/private/file")[-1]
    place = next(each for each in forged if each.node == ENEMY)
    flip(place.file, 40_000, fix_checksums=True)
    assert "is rebuilt" in scrubbed(cluster, "--parity")[0]
    assert place not in cluster.places("/private/file")[-1]


def test_repair_goes_past_an_owner_who_takes_no_chunks(cluster: HostedCluster, attack: Attack) -> None:
    attack("refuses the master")
    first_chunk(cluster, hosted=False).file.write_bytes(b"")
    assert "is rebuilt" in scrubbed(cluster)[0]
    assert ENEMY not in {each.node for each in cluster.places("/private/file")[0]}


def test_no_plain_byte_reaches_a_host_when_a_share_is_removed(cluster: HostedCluster) -> None:
    """The mount has placements on hosted disks in stock, from the time when its file was encrypted."""
    word = b"a word that no host may read ..."
    cluster.wormfs("mkdir", "/gone")
    cluster.wormfs("share", "create", "/gone", "--encrypted")
    point, config = (
        cluster.server.folder / "all",
        cluster.server.config_of(cluster.server.folder / "security"),
    )
    point.mkdir()
    run_well("mount", point, "--config", config)
    try:
        with (point / "gone" / "file").open("wb", buffering=0) as file:
            file.write(CONTENT)
            os.fsync(file.fileno())
            cluster.wormfs("share", "remove", "gone")
            cluster.wormfs("share", "create", "/gone")
            os.fchmod(file.fileno(), 0o600)
            file.write(word * 32_768)
        assert (point / "gone" / "file").read_bytes() == CONTENT + word * 32_768
    finally:
        run_well("umount", point)
    assert not is_stored_under(cluster.hosts[ENEMY].folder, word)


@contextmanager
def restored(cluster: HostedCluster, meanwhile: Callable[[], None]) -> Iterator[None]:
    """The server loses its metadata, and runs from its backup. `meanwhile`: called while it is down."""
    server = cluster.server
    server.process.kill()
    server.process.wait()
    meanwhile()
    disks = sorted(server.folder.glob("disk-*"))
    for disk in disks:
        shutil.rmtree(disk / "metadata", ignore_errors=True)
    settings = {"name": "node-1", "disks": list(map(str, disks)), "home": str(server.folder / "home")}
    config = server.folder / "node.yaml"
    config.write_text(json.dumps(settings | {"security": {"folder": str(server.folder / "security")}}))
    run_well("metadata", "restore", server.folder / "backup", "--node-config", config)

    def is_back(process: subprocess.Popen[bytes]) -> bool:
        text, host = server.log.read_text("utf-8"), cluster.hosts[ENEMY]
        assert process.poll() is None, text
        assert host.process.poll() is None, host.log
        return f"{ENEMY} has joined" in text and "node-1 serves" in text

    with server.log.open("wb") as log, subprocess.Popen(server.process.args, stderr=log) as process:
        try:
            wait_until(partial(is_back, process), "the host is back", 90)
            yield
        finally:
            process.kill()


def test_after_a_restore_only_the_true_chunk_is_adopted(unsuspecting: HostedCluster) -> None:
    """A chunk has moved since the backup. Two hosted disks claim it, and the first one lies."""
    cluster = unsuspecting
    cluster.wormfs("metadata", "backup", cluster.server.folder / "backup")
    folder, stripe = cluster.hosts[ENEMY].folder, cluster.places("/private/file")[1]
    old = next(each.file for each in stripe if each.node == ENEMY)
    disks = [folder / f"disk-{number}" for number in range(1, 24)]
    free = [disk for disk in disks if not any(each.file.is_relative_to(disk) for each in stripe)]
    forged, true = (disk.joinpath(*old.relative_to(folder).parts[1:]) for disk in free[:2])

    def move():
        for path in (forged, true):
            path.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(old, path)
        flip(forged, 40_000, fix_checksums=True)
        old.unlink()

    with restored(cluster, move):
        config = cluster.server.config_of(cluster.server.folder / "security")
        assert "collected: " in run("fsck", "--collect-unknown", "--config", config).stdout
        assert (forged.exists(), true.exists()) == (False, True)
        assert Place(ENEMY, true) in cluster.places("/private/file")[1]
