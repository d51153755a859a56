"""What is said of the line in fstab, or of the mount unit, for a disk."""

from pathlib import Path

import pytest

from wormfs.store.boot_mounts import advice_for
from wormfs.system.mount_table import MountEntry

SYSTEM = MountEntry(Path("/"), "8:1", "/", "ext4", "/dev/sda1")
DISK = MountEntry(Path("/w/d"), "8:17", "/", "xfs", "/dev/sdb1", ("rw", "noatime", "attr2"))
SAFE = "nofail,x-systemd.device-timeout=5min"


@pytest.fixture
def root(tmp_path):
    (tmp_path / "etc/systemd/system").mkdir(parents=True)
    (tmp_path / "dev/disk/by-uuid").mkdir(parents=True)
    (tmp_path / "dev/disk/by-uuid/ab-12").symlink_to("../../sdb1")
    return tmp_path


def advised(root, fstab, disks=("/w/d",), mounts=(DISK,)):
    (root / "etc/fstab").write_text(f"UUID=1 / ext4 defaults 0 1\n\nnonsense\n{fstab}\n")
    return advice_for(map(Path, disks), root, [SYSTEM, *mounts])


@pytest.mark.parametrize(
    ("fstab", "problem", "line"),
    [
        ("# UUID=ab-12 /w/d xfs nofail", "is not in /etc/fstab", f"UUID=ab-12 /w/d xfs noatime,{SAFE} 0 0"),
        (
            "UUID=ab-12\t/w/d/  xfs defaults 0 2",
            "lacks `nofail`",
            f"UUID=ab-12 /w/d/ xfs defaults,{SAFE} 0 2",
        ),
        ("LABEL=nofail /w/d", "lacks `nofail`", f"LABEL=nofail /w/d auto defaults,{SAFE} 0 0"),
        ("UUID=ab-12 /w/d xfs noauto,nofail", "has `noauto`", f"UUID=ab-12 /w/d xfs {SAFE} 0 0"),
        ("/dev/sdb1 /w/d xfs nofail 0 0", "may be another drive", f"UUID=ab-12 /w/d xfs {SAFE} 0 0"),
        ("UUID=old /w/d xfs nofail 0 0", "another file system", f"UUID=ab-12 /w/d xfs {SAFE} 0 0"),
        (
            "/dev/vg/a /w/d xfs x-systemd.device-timeout=9",
            "`nofail`",
            "/dev/vg/a /w/d xfs x-systemd.device-timeout=9,nofail 0 0",
        ),
        ("/bay/a /w/d ext4 loop 0 0", "lacks `nofail`", "/bay/a /w/d ext4 loop,nofail 0 0"),
    ],
)
def test_the_printed_line_mends_the_problem(root, fstab, problem, line):
    (advice,) = advised(root, fstab, ["/w/d/one", "/w/d/two"])
    assert problem in advice.problem
    assert advice.line == line
    assert advised(root, line) == []


@pytest.mark.parametrize(
    "fstab",
    ['UUID="AB-12" /w/d xfs nofail', "/dev/disk/by-id/x /w/d xfs noauto,nofail,x-systemd.automount 0 0"],
)
def test_a_right_line_gets_no_warning(root, fstab):
    assert advised(root, fstab) == []


def test_a_line_may_name_its_folder_through_a_symbolic_link(root):
    (root / "srv").symlink_to("var/srv")
    mounts = [DISK._replace(point=root / "var/srv/d")]
    assert advised(root, f"UUID=ab-12 {root}/srv/d xfs nofail", [root / "srv/d"], mounts) == []


def test_a_source_that_is_no_device_gets_only_nofail(root):
    pool = DISK._replace(kind="fuse.mergerfs", source="1:2")
    (advice,) = advised(root, "/mnt/1:/mnt/2 /w/d fuse.mergerfs defaults", mounts=[pool])
    assert advice.line == "/mnt/1:/mnt/2 /w/d fuse.mergerfs defaults,nofail 0 0"


def test_mounts_of_the_system_of_zfs_and_of_container_managers_get_no_line(root):
    mounts = [
        DISK._replace(point=Path("/var")),
        MountEntry(Path("/tank"), "0:40", "/", "zfs", "tank"),
        MountEntry(Path("/volume"), "8:33", "/of/host", "xfs", "/dev/sdc1"),
    ]
    assert advised(root, "", ["/w/d", "/var/d", "/tank", "/volume"], mounts) == []


def test_a_bind_mount_needs_two_lines_and_a_subvolume_its_name(root):
    bound = DISK._replace(point=Path("/w/a b"), root="/x")
    subvolume = MountEntry(Path("/w/s"), "0:31", "/s", "btrfs", "/dev/sdb1", ("subvolid=256", "subvol=/s"))
    assert [each.line for each in advised(root, "", ["/w/a b", "/w/s"], [DISK, bound, subvolume])] == [
        f"UUID=ab-12 /w/d xfs noatime,{SAFE} 0 0",
        "/w/d/x /w/a\\040b none bind,nofail 0 0",
        f"UUID=ab-12 /w/s btrfs subvol=/s,{SAFE} 0 0",
    ]


@pytest.mark.parametrize(
    ("options", "link", "problem"),
    [
        ("nofail", "multi-user.target.wants", ""),
        ("noatime", "local-fs.target.wants", "server's boot"),
        ("nofail", "local-fs.target.requires", "server's boot"),
        ("nofail", "", "is not enabled"),
    ],
)
def test_a_mount_unit_counts_as_a_line(root, options, link, problem):
    unit = root / "etc/systemd/system/w-d.mount"
    unit.write_text(f"[Mount]\nWhat=/dev/disk/by-uuid/ab-12\nWhere = /w/d\nType=xfs\nOptions={options}\n")
    if link:
        (unit.parent / link).mkdir()
        (unit.parent / link / unit.name).symlink_to(unit)
    assert [problem in each.problem and SAFE in each.line for each in advised(root, "")] == [True] * bool(
        problem
    )
