"""Which disks count as fast, and how the embedded engine moves its metadata to them and back."""

import os
import shutil
import sqlite3
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from tests.storm.disks import LoopDisk, tool
from tests.support.clusters.small_disks import small_disk, take_bytes
from tests.unit.metadata.test_metadata_copies import formed, make, names_on
from wormfs.core.errors import ConfigError, DataLossError, DiskError, WormError
from wormfs.core.events import NodeLabelled
from wormfs.core.features import Feature
from wormfs.core.placement.fast_disks import SYNCS_NEEDED, DriveSpeed, is_faster, is_one_copy_enough
from wormfs.core.state import Decision
from wormfs.core.types import Policy
from wormfs.metadata import upkeep
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.replica import Replica
from wormfs.metadata.space import NodeFolders
from wormfs.metadata.state.cluster import SqliteFeatures
from wormfs.node.fast_disks import folders, planner, survey
from wormfs.node.fast_disks.planner import FastDisks
from wormfs.node.space import places_of
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1.cluster_pb2 import NodeInfo
from wormfs.settings.node import MetadataConfig, NodeConfig, PolicyConfig, load_node_config
from wormfs.system.block_devices import Drive
from wormfs.system.mounts import file_system_of

SEGMENT = 64 << 10
SSD, HDD = DriveSpeed(1, best_s=0.0003, sync_count=1), DriveSpeed(2, best_s=0.008, sync_count=SYNCS_NEEDED)


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (SSD, HDD, True),
        (SSD._replace(kind="hdd"), HDD._replace(kind="ssd"), True),
        (SSD, HDD._replace(sync_count=12), False),
        (SSD, HDD._replace(best_s=0.002), False),
        (SSD._replace(best_s=0.004), HDD, False),
        (SSD._replace(is_suitable=False), HDD, False),
        (SSD._replace(drive=2), HDD, False),
        (SSD._replace(kind="ssd"), HDD._replace(kind="hdd", best_s=0.0001), True),
        (SSD._replace(kind="ssd", best_s=0.005), HDD._replace(kind="hdd"), True),
        (SSD._replace(kind="ssd", best_s=0.02), HDD._replace(kind="hdd"), False),
    ],
)
def test_a_disk_is_fast_beside_a_clearly_slower_one(one, other, expected):
    assert is_faster(one, other) == expected


def test_one_copy_needs_three_servers_and_more_than_m():
    cases = [(3, 3, 2), (2, 3, 1), (3, 1, 1), (3, 3, 3), (5, 3, 4)]
    found = [is_one_copy_enough(replicas=replicas, members=members, m=m) for replicas, members, m in cases]
    assert found == [True, False, False, False, True]


@pytest.mark.parametrize(
    ("file_system", "device", "is_suitable", "kind"),
    [
        ("ext4", "sda", True, "hdd"),
        ("xfs", "vda", True, ""),
        ("tmpfs", "", False, "hdd"),
        ("overlay", "", False, "hdd"),
        ("nfs4", "", False, "hdd"),
        ("ext4", "mmcblk0", False, "hdd"),
        ("ext4", "sdz", False, "hdd"),
    ],
)
def test_memory_overlays_and_cards_are_unsuitable(
    tmp_path, monkeypatch, file_system, device, is_suitable, kind
):
    (tmp_path / "block/sdz").mkdir(parents=True)
    (tmp_path / "block/sdz/removable").write_text("1\n")
    table = tmp_path / "mountinfo"
    table.write_text(f"1 0 8:1 / / rw - btrfs /dev/a rw\n2 1 8:2 / {tmp_path} rw - {file_system} x rw\n")
    monkeypatch.setattr(survey, "file_system_of", lambda folder: file_system_of(folder, table))
    monkeypatch.setattr(survey, "drive_of", lambda *_: Drive(device and f"/dev/{device}", "hdd"))
    assert survey.describe(tmp_path / "block", tmp_path)[1:3] == (kind, is_suitable)


def block_device(system, name, *below, uuid=""):
    """An entry of a made-up sysfs. `sda/sda1` is a partition."""
    node = system / "block" / name
    (node / "slaves").mkdir(parents=True, exist_ok=True)
    if "/" in name:
        (node / "partition").touch()
    if uuid:
        (node / "dm").mkdir()
        (node / "dm/uuid").write_text(f"{uuid}\n")
    for each in below:
        (node / "slaves" / each.name).symlink_to(each)
    return node


@pytest.mark.parametrize(
    ("top", "expected"),
    [
        ("sda/sda1", {False}),
        ("luks", {True}),
        ("lvm-on-luks", {True}),
        ("luks-on-raid", {True}),
        ("raid-on-luks/part", {True}),
        ("lvm-on-both", {True, False}),
        ("lvm", {False}),
        ("integrity", {False}),
    ],
)
@pytest.mark.parametrize("file_system", ["xfs", "btrfs"])
def test_encryption_is_found_through_stacks_of_devices(tmp_path, monkeypatch, file_system, top, expected):
    add = partial(block_device, tmp_path)
    part, sdb = add("sda/sda1"), add("sdb")
    luks, plain = add("luks", part, uuid="CRYPT-LUKS2-01-luks"), add("plain", sdb, uuid="CRYPT-PLAIN-plain")
    add("lvm-on-luks", luks, uuid="LVM-1")
    add("lvm-on-both", luks, sdb, uuid="LVM-2")
    add("lvm", part, uuid="LVM-3")
    add("luks-on-raid", add("md0", part, sdb), uuid="CRYPT-LUKS1-02-raid")
    add("raid-on-luks", luks, plain)
    add("raid-on-luks/part")
    add("integrity", sdb, uuid="CRYPT-INTEGRITY-integrity")
    number, node = tmp_path.stat().st_dev, tmp_path / "block" / top
    if file_system == "btrfs":  # its st_dev is no block device
        entry = tmp_path / "fs/btrfs/1234/devices" / node.name
        (tmp_path / "fs/btrfs/other/devices").mkdir(parents=True)
        (tmp_path / "fs/btrfs/other/devices/sdb").symlink_to(sdb)
    else:
        entry = tmp_path / f"dev/block/{os.major(number)}:{os.minor(number)}"
    entry.parent.mkdir(parents=True)
    entry.symlink_to(node)
    monkeypatch.setattr(survey, "file_system_of", lambda _: (file_system, f"/dev/{node.name}"))
    assert survey.describe(tmp_path, tmp_path).encrypted == expected


@pytest.mark.parametrize("value", ["ssd", "[auto, /a]", "[/a, /a]", "[/disk/in]"])
def test_a_wrong_setting_is_refused(tmp_path, value):
    (tmp_path / "node.yaml").write_text(f"disks: [/disk]\nmetadata: {{fast_disks: {value}}}\n")
    with pytest.raises(ConfigError, match="fast_disks"):
        load_node_config(tmp_path / "node.yaml", environment={})


class Server:
    """Four data disks and a home. `speeds`: by folder; the others spin."""

    def __init__(self, root, monkeypatch, m=2):
        self.root, self.home = root, root / "home"
        self.fast = self.home / "metadata-a"
        self.disks = [root / f"disk-{number}" for number in range(4)]
        for folder in (self.home, *self.disks):
            folder.mkdir(parents=True, exist_ok=True)
        self.config = NodeConfig(disks=tuple(self.disks), home=self.home, name="a", policy=PolicyConfig(1, m))
        self.speeds = {self.home: SSD}
        monkeypatch.setattr(survey, "describe", lambda folder: self.speeds.get(folder, HDD))
        monkeypatch.setattr(folders, "system_reserve_bytes", lambda _: 0)

    def set(self, *fast_disks):
        metadata = replace(self.config.metadata, fast_disks=tuple(map(type(self.root), fast_disks)))
        self.config = replace(self.config, metadata=metadata)

    @asynccontextmanager
    async def running(self, *, create=False):
        disks = [disk for disk in self.disks if disk.exists()]
        self.planner = FastDisks(self.config, [SimpleDisk(disk) for disk in disks])
        with ExitStack() as stack:
            stack.callback(self.planner.close)
            await self.planner.open()
            places, copies = places_of(self.config, self.planner), self.config.policy.m + 1
            pointers.refuse_outdated(places.fast, disks, "forget them", DiskGuard())
            machine = Machine.open(disks, copies=copies, create=create, segment_bytes=SEGMENT, places=places)
            stack.callback(machine.close)
            if not machine.cluster.id:
                machine.cluster.form("cluster", "test", Policy(2, 1, 65536))
            self.keeper = machine.keeper
            yield machine

    async def settle(self):
        for _ in range(3):
            await self.planner.look(lambda: self.keeper)
            await upkeep.care(self.keeper)

    def holding(self, part):
        return sorted(path.parents[1] for path in self.root.glob(f"**/metadata/{part}"))


class SimpleDisk(SimpleNamespace):
    __hash__ = object.__hash__

    def __init__(self, path):
        super().__init__(path=path, online=True, is_slow=False)


def names(machine):
    return [entry.name for entry in machine.execute(fs.ReadDirRequest(inode=1, limit=99)).reply.entries]


@pytest.fixture
def server(tmp_path, monkeypatch):
    return Server(tmp_path / "server", monkeypatch)


@pytest.fixture
async def moved(server):
    async with server.running(create=True) as machine:
        make(machine, b"a")
        await server.settle()
    return server


async def test_the_state_and_one_copy_move_to_the_fast_disk_and_back(moved):
    assert (moved.holding("state"), moved.holding("log")) == ([moved.fast], [*moved.disks[:2], moved.fast])
    moved.set("none")
    async with moved.running() as machine:
        await moved.settle()
        assert names(machine) == [b"a"]
        assert "fast_disks: none" in moved.planner.place(moved.keeper).remedy
    assert moved.holding("log") == moved.disks[:3]
    assert not moved.fast.exists()
    assert not moved.holding(pointers.NAME)


def encrypt(server, home):
    server.speeds = dict.fromkeys(server.disks, HDD._replace(encrypted=frozenset({True})))
    server.speeds[server.home] = SSD._replace(encrypted=frozenset(home))


@pytest.mark.parametrize("home", [{False}, {True, False}, set(), {True}], ids=str)
async def test_auto_keeps_the_metadata_of_encrypted_disks_off_a_plain_one(server, home):
    encrypt(server, home)
    async with server.running(create=True):
        await server.settle()
        problem = server.planner.place(server.keeper).problem
    assert os.listdir(server.home) == ([server.fast.name] if home == {True} else [])
    assert ("is not encrypted" in problem) == (home != {True})


async def test_a_plain_disk_has_the_metadata_only_while_the_setting_names_it(server):
    encrypt(server, {False})
    server.set(server.home)
    async with server.running(create=True):
        await server.settle()
    assert server.holding("state") == [server.fast]
    server.set("auto")
    async with server.running():
        await server.settle()
    assert (server.holding("log"), os.listdir(server.home)) == (server.disks[:3], [])


async def test_a_later_measurement_moves_nothing(moved):
    moved.speeds = {}
    async with moved.running():
        await moved.settle()
        assert moved.planner.place(moved.keeper).is_fast
    assert moved.holding("state") == [moved.fast]


async def test_load_hides_a_fast_disk_only_for_a_while(server, monkeypatch):
    server.speeds = {server.home: HDD._replace(drive=1)}
    monkeypatch.setattr(survey, "PAUSE_MIN_S", 0.0)
    monkeypatch.setattr(survey, "measure", lambda folder, _: server.speeds[folder])
    async with server.running(create=True):
        await server.settle()
        assert server.holding("log") == server.disks[:3]
        assert not server.holding(pointers.NAME)
        server.speeds = {server.home: SSD}
        await server.settle()
    assert server.holding("state") == [server.fast]


@pytest.mark.parametrize("shares_drive", [False, True])
async def test_a_fast_data_disk_comes_before_the_system_disk(server, shares_drive):
    server.speeds[server.disks[3]] = SSD if shares_drive else SSD._replace(drive=3)
    async with server.running(create=True):
        await server.settle()
    assert server.holding("state") == [server.disks[3]]
    third = server.disks[1] if shares_drive else server.fast
    assert set(server.holding("log")) == {server.disks[0], server.disks[3], third}


async def test_a_fast_drive_gets_one_copy_and_is_reported(server):
    server.speeds |= dict.fromkeys(server.disks[2:4], SSD._replace(drive=3))
    async with server.running(create=True):
        server.keeper.mover.drives = dict.fromkeys(server.disks[2:4], 1)
        await server.settle()
        server.planner._keeper = lambda: server.keeper
        reported = server.planner.report().hardware
    assert len({*server.holding("log")} & {*server.disks[2:4]}) == 1
    assert [(each.path, bool(each.hardware.drives)) for each in reported] == [(str(server.fast), True)]


async def test_nothing_moves_before_the_upgrade_is_finalized(server, monkeypatch):
    async with server.running(create=True):
        with monkeypatch.context() as patch:
            patch.setattr(SqliteFeatures, "has", lambda _, feature: feature is not Feature.FAST_DISKS)
            await server.settle()
        assert (server.holding("log"), os.listdir(server.home)) == (server.disks[:3], [])
        assert "upgrade finalize" in server.planner.place(server.keeper).remedy
        await server.settle()
    assert server.holding("state") == [server.fast]


async def test_segments_for_the_history_move_too(server):
    (server.disks[0] / "metadata/past").mkdir(parents=True)
    (server.disks[2] / "metadata/past").mkdir(parents=True)
    async with server.running(create=True):
        await server.settle()
    first = f"metadata/past/{1:020d}.log"
    assert (server.fast / first).read_bytes() == (server.disks[0] / first).read_bytes()


@pytest.mark.parametrize("m", [0, 2])
async def test_a_new_system_disk_loses_nothing(tmp_path, monkeypatch, m):
    server = Server(tmp_path, monkeypatch, m)
    async with server.running(create=True) as machine:
        await server.settle()
        make(machine, b"a")
    shutil.rmtree(server.fast)
    async with server.running() as machine:
        await server.settle()
        assert names(machine) == [b"a"]
    assert server.holding("state") == [server.fast]


async def test_a_renamed_node_finds_its_metadata_without_m_data_disks(moved):
    moved.config = replace(moved.config, name="b")
    for disk in moved.disks[:2]:
        shutil.rmtree(disk)
    async with moved.running() as machine:
        await moved.settle()
        assert names(machine) == [b"a"]
    assert (moved.holding("state"), moved.fast.exists()) == ([moved.home / "metadata-b"], False)


async def test_an_old_or_empty_home_is_never_served(moved, tmp_path, monkeypatch):
    monkeypatch.setattr(planner, "POINTER_S", 0.0)
    shutil.copytree(moved.home, tmp_path / "image")
    async with moved.running() as machine:
        make(machine, b"b")
        await machine.log.wait_durable(machine.sequence)
        await moved.settle()
    shutil.rmtree(moved.home)
    for disk in moved.disks[:2]:
        disk.rename(disk.with_suffix(".away"))
    with pytest.raises(DataLossError, match="no metadata under"):
        await moved.running().__aenter__()
    shutil.copytree(tmp_path / "image", moved.home)
    with pytest.raises(DiskError, match="is out of date"):
        await moved.running().__aenter__()
    moved.disks[0].with_suffix(".away").rename(moved.disks[0])
    async with moved.running() as machine:
        assert names(machine) == [b"a", b"b"]


async def test_fast_disks_that_all_come_from_an_old_image_are_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(planner, "POINTER_S", 0.0)
    server = Server(tmp_path / "server", monkeypatch, m=1)
    ssds = [server.home / "1", server.home / "2"]
    monkeypatch.setattr(FastDisks, "_space", lambda _, folder, *__: (ssds.index(folder.parent), ""))
    for ssd in ssds:
        ssd.mkdir()
    server.set(*ssds)
    async with server.running(create=True):
        await server.settle()
    assert server.holding("log") == [ssd / "metadata-a" for ssd in ssds]
    shutil.copytree(server.home, tmp_path / "image")
    async with server.running() as machine:
        make(machine, b"a")
        await machine.log.wait_durable(machine.sequence)
        await server.settle()
    async with server.running():
        pass
    shutil.rmtree(server.home)
    (tmp_path / "image").rename(server.home)
    with pytest.raises(DiskError, match="is out of date"):
        await server.running().__aenter__()


def take_away(*folders):
    for folder in folders:
        folder.rename(folder.with_suffix(".away"))


def bring_back(*folders):
    for folder in folders:
        folder.with_suffix(".away").rename(folder)


@pytest.mark.parametrize("how", ["crash", "settled", "fails while running"])
async def test_a_fast_disk_that_has_missed_changes_is_not_served_without_the_newer_copies(moved, how):
    if how != "fails while running":
        take_away(moved.home)
    async with moved.running() as machine:
        if how == "fails while running":
            take_away(moved.home)
            moved.keeper.log.copies.check()
        make(machine, b"b")
        await machine.log.wait_durable(machine.sequence)
        if how == "settled":  # the node forgets the fast disk
            moved.speeds = {}
            await moved.settle()
        newer = moved.keeper.copy_disks()
    bring_back(moved.home)
    take_away(*newer)
    with pytest.raises(DiskError, match="is out of date"):
        async with moved.running() as machine:
            assert names(machine) == [b"a", b"b"]
    bring_back(newer[0])
    async with moved.running() as machine:
        assert names(machine) == [b"a", b"b"]


async def test_the_admin_can_accept_the_older_metadata_of_a_fast_disk(moved):
    take_away(moved.home)
    async with moved.running() as machine:
        make(machine, b"b")
        newer = moved.keeper.copy_disks()
    bring_back(moved.home)
    take_away(*newer)
    pointers.forget_sequences(moved.disks)
    for _ in range(2):
        async with moved.running() as machine:
            assert names(machine) == [b"a"]


async def test_a_fast_disk_that_is_current_is_served_without_the_other_copies(moved):
    for disk in moved.disks[:2]:
        take_away(disk)
        async with moved.running() as machine:
            make(machine, disk.name.encode())
    async with moved.running() as machine:
        assert names(machine) == [b"a", b"disk-0", b"disk-1"]


async def test_hung_data_disks_do_not_silence_the_fast_one(tmp_path):
    threads = trio.to_thread.current_default_thread_limiter()
    threads.total_tokens = 1
    async with threads:
        assert await survey.Calls().on(tmp_path, os.path.isdir, tmp_path)


@pytest.mark.parametrize(
    ("catalog_every_s", "replicas", "members", "data_copies"),
    [(5.0, "abc", "abc", 0), (0.0, "abc", "abc", 1), (5.0, "abd", "abc", 1), (5.0, "abc", "abd", 1)],
)
async def test_without_a_catalog_or_three_servers_a_replica_keeps_a_copy_on_a_data_disk(
    server, catalog_every_s, replicas, members, data_copies
):
    """The nodes a and d are one server."""
    with closing(formed(server.disks, 2, SEGMENT)) as machine:
        events = [NodeLabelled(number, "", "big", 0) for number in (1, 4)]
        for name in "abcd":
            machine.cluster.register_node(NodeInfo(name=name, addresses=[f"{name}:7400"]))
        machine.change(lambda _: Decision(tuple(events)))
    online = {"abcd".index(name) + 1 for name in replicas}
    etcd = MetadataConfig(engine="etcd", endpoints=tuple(f"{host}:1" for host in members))
    config = replace(server.config, metadata=etcd, catalog_every_s=catalog_every_s)
    with (
        closing(FastDisks(config, [SimpleDisk(disk) for disk in server.disks])) as fast,
        closing(Replica.open(server.disks, segment_bytes=SEGMENT, has_peers=True)) as replica,
    ):
        for _ in range(3):
            await fast.look(lambda: replica.keeper, AsyncMock(return_value=online))
            await upkeep.care(replica.keeper)
        await replica.log.wait_durable(replica.sequence)
    assert server.holding("log") == [*server.disks[:data_copies], server.fast]
    assert pointers.promised(server.disks, replica.log.log_id) == replica.sequence


async def test_the_metadata_leaves_a_system_disk_that_fills_up_and_returns(moved, monkeypatch):
    async with moved.running() as machine:
        with monkeypatch.context() as patch:
            patch.setattr(
                folders, "system_reserve_bytes", lambda _: shutil.disk_usage(moved.home).free * 5 // 4
            )
            await moved.settle()
            make(machine, b"b")
        assert (moved.holding("log"), moved.fast.exists()) == (moved.disks[:3], False)
        assert moved.planner.place(moved.keeper).is_full
        await moved.settle()
        assert (names(machine), moved.keeper.disk) == ([b"a", b"b"], moved.fast)


async def test_a_fast_disk_that_fails_is_left_alone_for_a_while(moved):
    async with moved.running() as machine:
        await moved.settle()
        shutil.rmtree(moved.fast)
        await upkeep.care(moved.keeper)
        await moved.settle()
        assert moved.planner.place(moved.keeper).has_failed
        assert (moved.holding("log"), names(machine)) == (moved.disks[:3], [b"a"])


async def test_a_namesake_keeps_out_of_the_folder(moved):
    async with moved.running():
        other = FastDisks(moved.config, [SimpleDisk(moved.disks[0])])
        await other.open()
        assert (other.with_copies(), other.has_failed(moved.fast)) == ((), True)


async def test_a_replica_begun_without_the_fast_disk_does_not_replace_the_longer_one(moved):
    for disk in moved.disks[:2]:
        shutil.rmtree(disk / "metadata")
    Replica.open(moved.disks, segment_bytes=SEGMENT, has_peers=True).close()
    replica = Replica.open(moved.disks, segment_bytes=SEGMENT, places=NodeFolders(fast=(moved.fast,)))
    assert replica.cluster_id == "cluster"
    replica.close()


def at_each_step(patch, step):
    """Call `step` before each call that changes a folder, or makes something durable."""
    for name in ("fsync", "rename", "replace", "unlink", "rmdir"):
        real = getattr(os, name)
        patch.setattr(os, name, lambda *given, real=real, **more: (step(), real(*given, **more))[1])


async def check_after_crash(server, *, is_back):
    async with server.running() as machine:
        assert names(machine) == [b"a"]
        await server.settle()
        assert (server.keeper.disk == server.fast) != is_back
    assert (len(server.holding("log")), len(server.holding("state"))) == (3, 1)
    assert server.fast.exists() != is_back


@pytest.mark.parametrize("stride", [16, pytest.param(1, marks=pytest.mark.unsampled)])
@pytest.mark.parametrize("is_back", [False, True], ids=["there", "back"])
async def test_a_kill_at_any_step_of_a_move_loses_nothing(server, tmp_path, monkeypatch, is_back, stride):
    images, steps = [], count()

    def take_image():
        if not next(steps) % stride:
            images.append(tmp_path / f"image-{len(images)}")
            with suppress(shutil.Error):  # another thread has renamed a file
                shutil.copytree(server.root, images[-1])

    async with server.running(create=True) as machine:
        make(machine, b"a")
        if is_back:
            await server.settle()
    server.set("none" if is_back else "auto")
    async with server.running():
        with monkeypatch.context() as patch:
            at_each_step(patch, take_image)
            await server.settle()
    assert len(images) > 30 // stride
    for image in images:
        shutil.rmtree(server.root)
        image.rename(server.root)
        await check_after_crash(server, is_back=is_back)


@pytest.mark.unsampled
@pytest.mark.process
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("is_back", [False, True], ids=["there", "back"])
async def test_a_power_cut_at_any_step_of_a_move_loses_nothing(tmp_path, monkeypatch, is_back):
    drives = [
        LoopDisk(tmp_path / f"{at}.img", tmp_path / name, 32 << 20) for at, name in enumerate(("s", "s/home"))
    ]
    with ExitStack() as stack:
        for drive in drives:
            drive.path.mkdir()
            drive.make()
            stack.callback(tool, "umount", "--lazy", drive.path)
        for cut_at in count():
            server, steps = Server(tmp_path / "s", monkeypatch), count()
            async with server.running(create=True) as machine:
                make(machine, b"a")
                if is_back:
                    await server.settle()
            server.set("none" if is_back else "auto")

            def cut(steps=steps, cut_at=cut_at):
                if next(steps) == cut_at:
                    for drive in drives:
                        drive.cut_power()

            with suppress(OSError, WormError, sqlite3.Error):
                async with server.running():
                    with monkeypatch.context() as patch:
                        at_each_step(patch, cut)
                        await server.settle()
            if next(steps) <= cut_at:
                assert cut_at > 30
                return
            for drive in reversed(drives):
                drive.unmount()
            for image in tmp_path.glob("*.img"):  # else `mount` may find the old file system still attached
                tool("cp", "--sparse=always", image, tmp_path / "copy")
                (tmp_path / "copy").replace(image)
            for drive in drives:
                drive.mount()
            await check_after_crash(server, is_back=is_back)
            for folder in (*server.disks, server.fast):
                shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.process
async def test_a_lone_copy_on_a_full_disk_goes_to_a_data_disk_without_other_servers(tmp_path):
    disks = [tmp_path / "disk"]
    disks[0].mkdir()
    with small_disk(tmp_path / "ssd", 16) as ssd:
        with closing(formed([ssd], 1, SEGMENT)) as machine:
            make(machine, b"a")
            await machine.keeper.checkpointer.store()
            make(machine, b"b")
            sequence = machine.sequence
        replica = Replica.open(disks, segment_bytes=SEGMENT, places=NodeFolders(fast=(ssd,)), has_peers=True)
        await upkeep.care(replica.keeper)
        assert not replica.has_lost_its_disk
        take_bytes(ssd)
        assert replica.has_lost_its_disk
        await replica.begin_again(disks)
        assert (replica.sequence, replica.log.copy_disks()) == (sequence, disks)
        replica.close()
        assert names_on(ssd, *disks) == [b"a", b"b"]


@pytest.mark.process
def test_a_loop_device_is_no_other_drive_than_its_image(tmp_path):
    with small_disk(tmp_path / "loop", 8) as loop:
        assert survey.describe(loop).drive == survey.describe(tmp_path).drive
        assert survey.measure(loop, DriveSpeed(1)).best_s < 60
