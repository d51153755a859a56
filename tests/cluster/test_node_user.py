"""A node whose home belongs to the user wormfs runs as this user, and root leaves no files there."""

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
import yaml

from tests.support.clusters.harness import WORMFS, run_well
from wormfs.client.renewal import renew
from wormfs.security.credentials import TlsCredentials

pytestmark = pytest.mark.cluster
UID = 61234


@pytest.fixture
def server(short_folder: Callable[[], Path]) -> Path:
    folder = short_folder()
    for name in ("home", "disk/lost+found"):
        (folder / name).mkdir(parents=True)
    os.chown(folder / "home", UID, UID)
    (folder / "passwd").write_text(f"root:x:0:0::/root:\nwormfs:x:{UID}:{UID}::{folder}/home:\n")
    settings = {
        "home": f"{folder}/home",
        "disks": [f"{folder}/disk"],
        "mounted_disks": False,
        "unix_socket": f"{folder}/home/sock",
        "listen": "127.0.0.1:740",  # only root's capability opens this port
        "policy": {"k": 1, "m": 0},
    }
    (folder / "node.yaml").write_text(yaml.safe_dump(settings))
    return folder


def with_user(server: Path, *command: str | Path) -> list[str | Path]:
    """The command, on a machine that has the user wormfs."""
    script = 'mount --bind "$0" /etc/passwd && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, server / "passwd", *command]


def of_others(server: Path) -> list[str]:
    paths = [*server.glob("home/**/*"), server / "disk", *server.glob("disk/**/*")]
    return [path.name for path in paths if path.lstat().st_uid != UID]


@pytest.fixture
def node(server: Path) -> Iterator[subprocess.Popen[bytes]]:
    if not all(folder.stat().st_mode & 1 for folder in Path(__file__).parents):
        pytest.skip("other users cannot read this working copy")
    with subprocess.Popen(with_user(server, f"{WORMFS}-node", "--config", server / "node.yaml")) as process:
        try:
            run_well("node", "ready", "--wait", "60", "--cluster", f"unix:{server}/home/sock")
            yield process
        finally:
            process.terminate()


def test_the_node_gives_up_root_and_owns_all_its_files(server: Path, node: subprocess.Popen[bytes]) -> None:
    status = Path(f"/proc/{node.pid}/status").read_text()
    assert f"Uid:\t{UID}\t{UID}\t{UID}\t{UID}\n" in status
    assert f"Groups:\t{UID} \n" in status
    assert "CapPrm:\t0000000000000400\n" in status
    assert "CapAmb:\t0000000000000400\n" in status
    address = f"unix:{server}/home/sock"
    run_well("metadata", "backup", server / "backup", "--cluster", address)
    trio.run(
        renew, TlsCredentials(server / "home/security"), [address]
    )  # as a mount of root does after 30 days
    node.terminate()
    assert node.wait(30) == 0
    (server / "disk/metadata").rename(server / "lost")
    restore = (WORMFS, "metadata", "restore", f"{server}/backup", "--node-config", f"{server}/node.yaml")
    subprocess.run(with_user(server, *restore), check=True, timeout=60)
    assert (server / "disk/metadata").is_dir()
    assert of_others(server) == ["lost+found"]


def test_root_adds_disks_that_the_node_could_not_write(server: Path, node: subprocess.Popen[bytes]) -> None:
    """A new one, and one whose files have the uid of another server's user."""
    new, secret = server / "new", server / "secret"
    new.mkdir(mode=0o700)
    secret.touch()

    def disk(action: str, *more: str) -> str:
        command = with_user(server, WORMFS, "disk", action, new, "--node-config", server / "node.yaml", *more)
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout

    assert disk("add") == f"{new} is disk 2\n"
    disk("detach", "--yes")
    for path in (new, *new.rglob("*")):
        os.chown(path, UID + 1, UID + 1)
    (new / "chunks/link").symlink_to(secret)
    (new / "chunks/name").hardlink_to(secret)
    assert disk("add") == f"{new} is disk 2, with its chunks\n"
    assert [path.name for path in (new, *new.glob("chunks/*")) if path.lstat().st_uid != UID] == ["name"]
    assert secret.stat().st_uid == 0
    assert node.poll() is None

    disk("detach", "--yes")
    before = (server / "node.yaml").read_text()
    script = f'mount -t tmpfs none {new} && exec "$0" disk add {new} --node-config {server}/node.yaml'
    done = subprocess.run(
        with_user(server, "sh", "-c", script, WORMFS), capture_output=True, timeout=60, check=False
    )
    assert b"the node does not see what is mounted there" in done.stderr  # its mounts are its own
    assert (server / "node.yaml").read_text() == before


def test_folders_with_content_and_targets_of_the_users_links_stay_roots(server: Path) -> None:
    (server / "disk/letter").touch()
    (server / "cron.d").mkdir()
    (server / "home/audit").symlink_to(server / "cron.d")
    command = with_user(server, f"{WORMFS}-node", "--config", server / "node.yaml", "--forget-missing-disks")
    command += ["--set", f"audit.folder={server}/home/audit"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert f"chown -R wormfs: {server}/disk" in done.stderr
    assert (server / "disk").stat().st_uid == (server / "cron.d").stat().st_uid == 0
