"""`wormfs export` on real mounts, and what mounts do for the servers."""

import ctypes
import errno
import json
import os
import socket
import struct

import pytest

from tests.support.clusters.harness import run, run_well
from wormfs.system.mount_socket import ask_mount

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]


@pytest.fixture(scope="module")
def served(module_cluster):
    """A cluster with a mount of all files, and one of the share `books`."""
    cluster = module_cluster(nodes=1, disks=3, policy="2+1")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("WORMFS_EXPORT_DIR", str(cluster.folder / "exports"))
        (cluster.mount() / "books/deep").mkdir(parents=True)
        cluster.wormfs("share create", "/books")
        cluster.mount("books", "--share", "books")
        yield cluster


def test_an_export_is_listed_watched_and_removed(served):
    point, metric = served.mounts[1], 'wormfs_mount_export_up{protocol="smb",share="books"} '
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        listen = f"127.0.0.1:{server.getsockname()[1]}"
        (made,) = json.loads(run_well("export", "smb", "books", "--listen", listen, "--json"))
        assert (made["path"], made["up"]) == (str(point), False)
        assert f"{metric}0" in ask_mount(point, "/metrics")
        server.listen()
        assert f"{metric}1" in ask_mount(point, "/metrics")
        assert run_well("export", "list").split()[-1] == "up"
    run_well("export", "remove", "smb", "books")
    assert "books" not in (served.folder / "exports/smb.conf").read_text()
    assert metric not in ask_mount(point, "/metrics")


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["smb", "films"], "there is no share films"),
        (["smb", "books", "--mount", "/tmp"], "not mounted at '/tmp'"),
        (["smb", "books", "--user", ""], "cannot name a user"),
        (["nfs", "books", "--ignore-acls"], "--allow"),
        (["nfs", "books", "--allow", "127.0.0.1"], "--flag noacl"),
    ],
)
def test_a_refusal_is_one_line_and_writes_nothing(served, tmp_path, arguments, said):
    done = run(
        "export", *arguments[:2], "--mount", served.mounts[0], *arguments[2:], "--dir", tmp_path / "new"
    )
    assert (bool(done.returncode), done.stderr.count("\n"), said in done.stderr) == (True, 1, True), (
        done.stderr
    )
    assert not (tmp_path / "new").exists()


def test_nfs_gets_the_mount_without_acls_also_after_a_new_mount(served):
    def source_of(*arguments):
        listed = json.loads(run_well("export", *arguments, "--json"))
        return next(each["mount"] for each in listed if each["protocol"] == arguments[0])

    nfs, stored = ("nfs", "books", "--allow", "127.0.0.1"), served.folder / "exports/exports.json"
    refused = run("export", *nfs)
    assert (refused.returncode, "--share books --flag noacl" in refused.stderr) == (2, True)
    point = served.mount("nfs", "--share", "books", "--flag", "noacl")
    assert (source_of(*nfs), source_of("smb", "books")) == (str(point), str(served.mounts[1]))
    assert "acls" not in stored.read_text()  # release 0.5.0 can read the file
    assert run("export", "list").stderr == ""
    served.unmount(point)
    served.mount("nfs", "--share", "books")
    with pytest.raises(OSError, match="not supported"):
        os.getxattr(point, "system.posix_acl_access")

    stored.write_text(stored.read_text().replace(str(point), str(served.mounts[1])))  # as 0.5.0 made it
    assert "ignores the ACLs" in run("export", "list").stderr
    for protocol in ("nfs", "smb"):
        run_well("export", "remove", protocol, "books")
    served.unmount(point)


def test_a_share_shows_its_snapshots_by_time(served):
    whole, point = served.mounts
    (point / "deep/file").write_text("old")
    served.wormfs("snapshot create", "one")
    (point / "deep/file").write_text("new")
    assert os.listdir(point / ".snapshots") == ["one"]
    (top,) = (point / ".snapshots/.by-time").iterdir()
    assert (top / "deep/file").read_text() == "old"
    assert not (top / "deep").samefile(point / ".snapshots/one/deep")  # a directory may have only one path
    with pytest.raises(OSError, match=os.strerror(errno.EROFS)):
        (top / "new").touch()
    assert not any((each / ".snapshots/.by-time").exists() for each in (whole, point / "deep"))
    served.wormfs("snapshot delete", "one")
    assert not top.exists()


def test_the_previous_versions_of_a_share_include_its_own_snapshots(served):
    point = served.mounts[1]
    (point / "deep/file").write_text("old")
    served.wormfs("snapshot create", "own", "--share", "books")
    (point / "deep/file").write_text("new")
    assert [(each / "deep/file").read_text() for each in (point / ".snapshots/.by-time").iterdir()] == ["old"]
    served.wormfs("snapshot delete", "own", "--share", "books")


def entries_after(folder, offset, flags=0):
    """Open a directory, seek, and read once, as an NFS server does. Returns offsets by name."""
    descriptor, buffer = os.open(folder, os.O_DIRECTORY | flags), ctypes.create_string_buffer(1024)
    os.lseek(descriptor, offset, os.SEEK_SET)
    size, at, found = ctypes.CDLL(None).getdents64(descriptor, buffer, len(buffer)), 0, {}
    os.close(descriptor)
    while at < size:
        offset, length = struct.unpack_from("=8xQH", buffer, at)
        found[buffer.raw[at + 19 :].partition(b"\0")[0].decode()] = offset
        at += length
    return found


def test_directory_offsets_are_valid_after_a_close_and_on_another_mount(served):
    folders, names = (served.mounts[0] / "books/list", served.mounts[1] / "list"), []
    folders[0].mkdir()
    for length in range(1, 60):
        names.append("n" * length)
        (folders[0] / names[-1]).touch()
    seen, offset = [], 0
    for turn in range(len(names)):
        if not (found := entries_after(folders[turn % 2], offset)):
            break
        seen += found
        offset = found[seen[-1]]
    assert seen == [".", "..", *names]
    assert names[0] in entries_after(folders[0], (1 << 62) + 1)  # no name has this one
