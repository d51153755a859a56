"""The drives under a folder, from an imitation of sysfs; and the kernel under a container."""

import itertools
import os
import subprocess
import sys
from pathlib import Path

import pytest

from wormfs.rpc.hardware_messages import hardware_message, hardware_record
from wormfs.system import hardware
from wormfs.system.hardware import BootTimes, container_of, hardware_of
from wormfs.system.machine import BOOT_ID
from wormfs.system.mount_table import MountEntry, read_mounts


class Machine:
    """Block devices and mounts below a folder, which itself lies on the drive sdz."""

    def __init__(self, folder):
        self.folder, self.system, self.mounts = folder, folder / "sys", []
        (self.system / "dev/block").mkdir(parents=True)
        self.device("sdz")
        self.mount("", "sdz")

    def device(self, name, *, below=(), image=None, offset=0, controller=""):
        node = self.system / "block" / name
        (node / "slaves").mkdir(parents=True)
        (self.system / "dev/block" / node.name).symlink_to(node)
        if "/" in name:
            (node / "partition").touch()
        for each in below:
            (node / "slaves" / each).symlink_to(self.system / "dev/block" / each)
        if image:
            (node / "loop").mkdir()
            (node / "loop/backing_file").write_bytes(os.fsencode(f"{image}\n"))
            (node / "loop/offset").write_text(f"{offset}\n")
            (node / "loop/sizelimit").write_text("0\n")
        if controller:
            (self.system / controller).mkdir(parents=True, exist_ok=True)
            (self.system / controller / "model").touch()
            (node / "device").symlink_to(self.system / controller)

    def mount(self, name, device, kind="ext4", source="", root="/"):
        (self.folder / name).mkdir(exist_ok=True)
        self.mounts.append(MountEntry(self.folder / name, device, root, kind, source))
        return self.of(name)

    def of(self, name):
        (self.folder / name).mkdir(exist_ok=True)
        return hardware_of(self.folder / name, self.mounts, self.system)


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


def test_stacks_of_devices_end_at_whole_drives(machine):
    for name in ("sda", "sda/sda1", "sda/sda2", "sdb"):
        machine.device(name)
    machine.device("md0", below=["sda2", "sdb"])
    machine.device("dm-0", below=["md0"])
    for name in ("nvme0n1", "nvme0n2", "nvme0n2/nvme0n2p1"):
        machine.device(name, controller="nvme0")
    expected = {"sda1": {"sda"}, "dm-0": {"sda", "sdb"}, "nvme0n1": {"nvme0"}, "nvme0n2p1": {"nvme0"}}
    for device, drives in expected.items():
        assert machine.mount(device, device) == (drives, drives, {device}, "", "")


@pytest.mark.parametrize("owner", ["nvme/nvme0", "nvme-subsystem/nvme-subsys0"])
@pytest.mark.parametrize(
    ("model", "transport", "drive_count"),
    [
        ("SAMSUNG MZQL23T8HCLS-00A07", "pcie", 1),
        ("NetApp ONTAP Controller", "tcp", 2),
        ("nvme_card-pd", "pcie", 2),
        ("MSFT NVMe Accelerator v1.0", "pcie", 2),
        ("VMware Virtual NVMe Disk", "pcie", 2),
    ],
)
def test_only_the_namespaces_of_a_physical_nvme_drive_share_it(machine, owner, model, transport, drive_count):
    """With native multipath a namespace belongs to the subsystem, which has links to its controllers."""
    controller = machine.system / "nvme/nvme0"
    for folder in (controller, machine.system / owner):
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "model").write_text(f"{model:40}\n")
    (controller / "transport").write_text(f"{transport}\n")
    if "subsys" in owner:
        (machine.system / owner / "nvme0").symlink_to(controller)
    for name in ("nvme0n1", "nvme0n2"):
        machine.device(name, controller=owner)
    assert len({machine.mount(name, name).drives for name in ("nvme0n1", "nvme0n2")}) == drive_count


def test_pools(machine):
    for name in ("sda", "sdb"):
        machine.device(name)
        (machine.system / "fs/btrfs/uuid/devices").mkdir(parents=True, exist_ok=True)
        (machine.system / "fs/btrfs/uuid/devices" / name).symlink_to(machine.system / "block" / name)
    assert machine.mount("b", "0:31", "btrfs", "/dev/sdb").drives == {"sda", "sdb"}
    zfs = [machine.mount(f"z{at}", f"0:4{at}", "zfs", name) for at, name in enumerate(("a/1", "a/2", "b"))]
    assert zfs[0].drives == zfs[1].drives != zfs[2].drives
    assert machine.mount("t", "0:50", "tmpfs", "tmpfs") == ({"tmpfs 0:50"}, {"tmpfs 0:50"}, set(), "", "")


def test_the_lowest_folder_or_image_stands_for_a_drive(machine):
    for at, name in enumerate("aab"):
        (machine.folder / name).touch()
        machine.device(f"loop{at}", image=machine.folder / name)
    found = [machine.mount(f"l{at}", f"loop{at}") for at in range(3)]
    found += [machine.of("l2/inner"), machine.of("plain"), machine.mount("bound", "sdz", root="/x")]
    assert {(*each.drives, *each.file_systems) for each in found} == {("sdz", "sdz")}
    assert [each.folder_in for each in found] == ["", "", "", "loop2", "sdz", ""]
    pairs = {(a, b) for a in range(6) for b in range(a) if found[a].trial_drives & found[b].trial_drives}
    assert pairs == {(1, 0), (3, 2)}


def test_images_that_cannot_be_seen_from_a_container(machine):
    images = ["/of/host", "/of/host", "/gone (deleted)", "/gone (deleted)", machine.folder / "l4/itself"]
    for at, image in enumerate(images):
        machine.device(f"loop{at}", image=image, offset=(at + 1) << 20)
    found = [machine.mount(f"l{at}", f"loop{at}").trial_drives for at in range(5)]
    assert {(a, b) for a in range(5) for b in range(a) if found[a] & found[b]} == {(1, 0)}


def test_images_of_the_host_do_not_lie_on_the_drive_of_a_container(machine):
    """Their paths are even equal once the mount namespace that attached them has ended."""
    for at in range(2):
        machine.device(f"loop{at}", image=machine.folder / "images/100/vm-100-disk-0.raw")
    first, second = (machine.mount(f"l{at}", f"loop{at}").drives for at in range(2))
    assert first
    assert not first & second


def test_an_image_does_not_share_a_drive_with_the_one_that_had_its_loop_device_before(machine):
    """The master keeps the report of a killed node for some seconds."""
    for name in "ab":
        (machine.folder / name).touch()
    machine.device("loop0", image=machine.folder / "a")
    before = machine.mount("l", "loop0")
    (machine.system / "block/loop0/loop/backing_file").write_text(f"{machine.folder / 'b'}\n")
    assert not before.trial_drives & machine.of("l").trial_drives


def test_an_image_whose_name_is_not_utf8_can_be_reported(machine):
    machine.device("loop0", image="/of/host/\udcff", offset=512)
    found = machine.mount("l", "loop0")
    assert hardware_record(hardware_message(found)) == found


def test_the_table_of_mounts_has_escapes(tmp_path):
    (tmp_path / "t").write_bytes(
        b"2 1 8:2 /a\\040b /c\\040\xff rw,noatime shared:1 - xfs /dev/d rw,noquota\n"
    )
    options = ("rw", "noatime", "rw", "noquota")
    assert read_mounts(tmp_path / "t") == [(Path("/c \udcff"), "8:2", "/a b", "xfs", "/dev/d", options)]


@pytest.mark.parametrize(
    ("source", "file", "text", "expected"),
    [
        ("/.lxc-boot-id", "none", "", (True, False)),
        ("/.#proc-sys-kernel-random-boot-id12//deleted", "none", "", (True, False)),
        ("/id", "run/systemd/container", "lxc-libvirt\n", (True, False)),
        ("", "run/host/container-manager", "systemd-nspawn\n", (True, False)),
        ("/id", "proc/1/environ", "A=1\0container=lxc\0", (True, False)),
        ("", "run/systemd/container", "by-hand\n", (True, True)),
        ("/id", "none", "", (True, True)),
        ("", "run/systemd/container", "docker\n", (False, False)),
        ("", "proc/1/environ", "container=crio\0", (False, False)),
        ("", "none", "", (False, False)),
    ],
)
def test_only_a_container_of_no_known_manager_is_simulated(
    tmp_path, monkeypatch, source, file, text, expected
):
    monkeypatch.delenv("container", raising=False)
    for name in (file, "proc/self/ns/pid"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    found = container_of([MountEntry(BOOT_ID if source else Path("/proc"), "0:9", source, "tmpfs")], tmp_path)
    assert (found.number > 0, found.is_simulated) == expected


def test_the_boot_time_before_a_step_of_the_clock_is_kept(monkeypatch):
    monkeypatch.setattr(hardware, "_boot_time_ns", iter([10**9, 5, 5, 6, 6, 7]).__next__)
    times = BootTimes()
    assert [times.latest_ns() for _ in range(6)] == [[], [5], [5], [6, 5], [6, 5], [7, 6]]


def test_there_is_no_boot_time_where_the_coarse_clocks_are_fine_ones(monkeypatch):
    readings = itertools.islice(itertools.count(1), 1000)  # as in gVisor; an endless loop uses them up
    with monkeypatch.context() as patch:
        patch.setattr(hardware.time, "clock_gettime_ns", lambda _: next(readings))
        assert BootTimes().latest_ns() == []


@pytest.mark.process
def test_a_time_namespace_has_the_boot_time_of_its_host():
    within = ["unshare", "--time", "--monotonic=86400", "--fork"]
    if subprocess.run([*within, "true"], check=False, capture_output=True).returncode:
        pytest.skip("time namespaces need root")
    code = "from wormfs.system.hardware import BootTimes; print(BootTimes().latest_ns())"
    assert (
        subprocess.check_output([*within, sys.executable, "-c", code], text=True)
        == f"{BootTimes().latest_ns()}\n"
    )
