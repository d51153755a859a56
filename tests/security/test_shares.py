"""A machine that is bound to a share: what it sees, and what it cannot reach in any way."""

import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
import yaml

from tests.cluster.files import scatter
from tests.cluster.test_quotas import fill
from tests.security.closed_node import ClosedNode, closed_node
from tests.support.clusters.harness import run, run_well, wait_until
from wormfs.core.auth.identities import Kind

BYTES = os.urandom(3 << 20)


@pytest.fixture(scope="module")
def node(short_folder: object) -> Iterator[ClosedNode]:
    """A closed node with the share /photos, and a file outside."""
    with closed_node(short_folder(), disks=3, local=False) as node:  # type: ignore[operator]
        admin(node, "mkdir", "/photos")
        (node.folder / "bytes").write_bytes(BYTES)
        for path in ("/photos/inside", "/secret"):
            admin(node, "put", node.folder / "bytes", path)
        admin(node, "share", "create", "/photos")
        yield node


def admin(node: ClosedNode, *command: str | Path) -> str:
    """A command of an administrator that must succeed; its output."""
    return run_well(*command, "--config", written(node, "admin", node.folder / "security"))


def written(node: ClosedNode, name: str, identity: Path) -> Path:
    """A client.yaml."""
    file = node.folder / f"{name}.yaml"
    content = {"cluster": [node.streams], "identity": str(identity)}
    file.write_text(yaml.safe_dump(content), encoding="utf-8")
    return file


def config_of(node: ClosedNode, name: str) -> Path:
    """The client.yaml of a machine with an identity."""
    node.machine(Kind.CLIENT, name)
    return written(node, name, node.folder / f"client-{name}")


@pytest.fixture
def point(tmp_path: Path) -> Iterator[Path]:
    """A mount point, unmounted at the end."""
    made = tmp_path / "mnt"
    made.mkdir()
    yield made
    run("umount", made)  # also of a mount that has no access any more: it must end


def mount(config: Path, point: Path) -> None:
    run_well("mount", point, "--config", config, "--log-file", point.with_name("log"))


def test_a_bound_machine_writes_packs_of_its_own(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "camera")
    admin(node, "mkdir", "/camera")
    admin(node, "share", "create", "/camera")
    admin(node, "share", "grant", "camera", "camera", "--only", "--owner", "1000:100")
    mount(config, point)
    for number in range(8):
        (point / str(number)).write_bytes(BYTES[number:150_000])
    assert {each.stat().st_uid for each in point.iterdir()} == {1000}
    run_well("umount", point)
    assert "pack cannot be written" not in point.with_name("log").read_text("utf-8")
    assert "pack" in admin(node, "locate", "/camera/7")
    mount(config, point)
    assert all((point / str(number)).read_bytes() == BYTES[number:150_000] for number in range(8))


def test_a_bound_machine_writes_and_reads_overlays(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "database")
    admin(node, "share", "grant", "photos", "database", "--only")
    mount(config, point)
    content = bytearray(8 << 20)
    (point / "table").write_bytes(content)
    scatter(point / "table", content, Random(1), 100)
    assert "overlay" in admin(node, "locate", "/photos/table")
    run_well("umount", point)
    mount(config, point)
    assert (point / "table").read_bytes() == content
    (point / "table").unlink()


@pytest.mark.unsampled
def test_a_share_does_not_keep_a_pack_with_files_from_outside(
    node: ClosedNode, point: Path, tmp_path: Path
) -> None:
    for side in ("in", "out"):
        (tmp_path / "mail" / side).mkdir(parents=True)
        for number in range(8):
            (tmp_path / "mail" / side / str(number)).write_bytes(f"{side} {number} ".encode() * 500)
    admin(node, "put", "-r", tmp_path / "mail", "/mail")
    admin(node, "pack", "/mail", "--watch")
    old = admin(node, "locate", "/mail/out/0").splitlines()[1]
    assert old in admin(node, "locate", "/mail/in/0")
    admin(node, "share", "create", "/mail/in", "--name", "mail")
    config = config_of(node, "reader")
    admin(node, "share", "grant", "mail", "reader", "--only")
    mount(config, point)
    assert [(point / str(n)).read_bytes() for n in range(8)] == [b"in %d " % n * 500 for n in range(8)]
    assert old not in admin(node, "locate", "/mail/in/0")


def test_a_bound_machine_mounts_its_share_and_nothing_else(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "laptop")
    admin(node, "share", "grant", "photos", "laptop", "--only", "--owner", "1000:100")
    mount(config, point)
    assert os.listdir(point) == ["inside"]
    assert (point / "inside").read_bytes() == BYTES
    assert (point / "inside").stat().st_uid == 1000
    (point / "made").write_bytes(BYTES[::-1])
    assert "1000" in admin(node, "stat", "/photos/made")
    os.rename(point / "made", point / "moved")
    run_well("umount", point)
    admin(node, "get", "/photos/moved", node.folder / "back")
    assert (node.folder / "back").read_bytes() == BYTES[::-1]


def test_commands_of_a_bound_machine_see_the_share_only(node: ClosedNode, tmp_path: Path) -> None:
    config = config_of(node, "tool")
    assert "secret" in run_well("ls", "/", "--config", config)  # it is not bound yet
    admin(node, "share", "grant", "photos", "tool", "--only")
    assert "inside" in run_well("ls", "/", "--config", config)
    run_well("get", "/inside", tmp_path / "got", "--config", config)
    assert (tmp_path / "got").read_bytes() == BYTES
    for path in ("/secret", "/../secret", "/photos/inside"):
        refused = run("get", path, tmp_path / "never", "--config", config)
        assert refused.returncode == 1, path
        assert not (tmp_path / "never").exists()


def test_a_bound_machine_configures_the_bucket_only_if_it_manages_it(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "app")
    admin(node, "share", "grant", "photos", "app", "--only", "--manage")
    run_well("mount", point, "--config", config)
    os.setxattr(point, "trusted.s3.policy", b"{}")
    run_well("umount", point)
    admin(node, "share", "grant", "photos", "app")
    run_well("mount", point, "--config", config)
    with pytest.raises(PermissionError):
        os.removexattr(point, "trusted.s3.policy")
    with pytest.raises(PermissionError):
        os.setxattr(point, "trusted.s3.bucket", b"{}")
    assert os.getxattr(point, "trusted.s3.policy") == b"{}"


def test_a_machine_that_may_only_read_changes_nothing(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "tv")
    admin(node, "share", "grant", "photos", "tv", "--only", "--read-only")
    mount(config, point)
    assert (point / "inside").read_bytes() == BYTES
    with pytest.raises(OSError, match="Read-only"):
        (point / "new").write_bytes(b"1")
    with pytest.raises(OSError, match="Read-only"):
        (point / "inside").unlink()
    assert run("rm", "/inside", "--config", config).returncode == 1
    assert "inside" in admin(node, "ls", "/photos")


def test_revoked_access_ends_at_once_also_for_open_files(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "phone")
    admin(node, "share", "grant", "photos", "phone", "--only")
    mount(config, point)
    with (point / "inside").open("rb", buffering=0) as opened:
        assert opened.read(10) == BYTES[:10]
        admin(node, "share", "revoke", "photos", "phone")

        def refused() -> bool:
            try:
                os.listdir(point)
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                os.pread(opened.fileno(), 1 << 20, 1 << 20)
            except OSError:
                return True
            return False

        wait_until(refused, "the mount has no access any more", 10)
    assert run("ls", "/", "--config", config).returncode == 1


@pytest.mark.unsampled
def test_a_copy_has_chunks_of_a_file_outside_which_stays_as_it_is(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "copier")
    admin(node, "share", "grant", "photos", "copier", "--only")
    admin(node, "cp", "/secret", "/photos/copy")
    mount(config, point)
    with (point / "copy").open("r+b") as copy:  # a part of a stripe: the mount reads the rest first
        copy.seek(1_000_000)
        copy.write(b"changed" * 100_000)
    run_well("umount", point)
    mount(config, point)
    assert (point / "copy").read_bytes() == BYTES[:1_000_000] + b"changed" * 100_000 + BYTES[1_700_000:]
    run_well("umount", point)
    admin(node, "get", "/secret", node.folder / "back")
    assert (node.folder / "back").read_bytes() == BYTES
    assert "may not" not in point.with_name("log").read_text("utf-8")


def test_a_bound_machine_is_held_to_the_quota_of_its_share(node: ClosedNode, point: Path) -> None:
    config = config_of(node, "limited")
    admin(node, "mkdir", "/limited")
    admin(node, "share", "create", "/limited")
    admin(node, "share", "grant", "limited", "limited", "--only")
    admin(node, "quota", "set", "--share", "limited", "--bytes", "5MiB")
    mount(config, point)
    assert fill(point / "file") == 5 << 20
    assert shutil.disk_usage(point) == (5 << 20, 5 << 20, 0)
    assert json.loads(run_well("du", "--json", "--config", config))[0]["bytes"] == 5 << 20
    assert run("quota", "unset", "--share", "limited", "--config", config).returncode == 1
    assert "has no space" in run("put", node.folder / "bytes", "/more", "--config", config).stderr
