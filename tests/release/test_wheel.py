"""The wheel works in a virtual environment that has only the wheel and its dependencies."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from random import Random
from zipfile import ZipFile

import pytest

from tests.cluster.files import LONG_BYTES, SMALL_BYTES, KnownFiles, digest
from tests.release.installed import NEW, ROOT, cluster_in, logged_in
from tests.release.load import Load
from tests.support.clusters.harness import mount_pid


def packed_files() -> set[str]:
    (wheel,) = ROOT.glob("dist/wormfs-*.whl")
    with ZipFile(wheel) as archive:
        return {name for name in archive.namelist() if ".dist-info/" not in name}


def test_the_wheel_has_every_file_of_the_packages_and_no_other() -> None:
    sources = {
        str(path.relative_to(ROOT))
        for package in ("wormfs", "fuse_client")
        for path in (ROOT / package).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts and path.suffix not in (".c", ".h")
    }
    assert packed_files() == {name for name in sources if not name.startswith("wormfs/sim/")}


def test_no_module_needs_a_library_that_only_developers_have() -> None:
    files = [name for name in packed_files() if name.endswith(".py") and "__" not in name]
    files.remove("wormfs/fs/fsspec.py")  # only fsspec itself imports it
    modules = sorted(name.removesuffix(".py").replace("/", ".") for name in files)
    NEW.run("python", "-c", f"import {', '.join(modules)}")


def test_a_cluster_of_the_wheel_serves_mounts_and_the_page(short_folder: Callable[[], Path]) -> None:
    with cluster_in(short_folder()) as cluster:
        NEW.run("wormfs", "dev", "up", "--dir", cluster.folder, "--nodes", "1", "--disks", "6")
        one, other = NEW.mount(cluster, "one"), NEW.mount(cluster, "other")
        known = KnownFiles.write(one, Random(1), {SMALL_BYTES: 2, LONG_BYTES: 1})
        assert {path: digest(other / path.name) for path in known.digests} == known.digests
        os.close(os.open(one, os.O_TMPFILE | os.O_RDWR))  # only the compiled extension answers this
        libraries = Path(f"/proc/{mount_pid(one)}/maps").read_text()
        assert "site-packages/fuse_client/native/requests" in libraries
        assert "site-packages/wormfs/rpc/native_records" in libraries
        assert "site-packages/wormfs/native/library" in libraries
        assert list(cluster.folder.glob("*/*/metadata/state/state.db-sums"))
        assert "libisal" in libraries
        with logged_in(cluster) as client:
            assert "<script" in client.get("/").text
            for script in (ROOT / "wormfs/web/static").rglob("*.js"):
                assert (
                    client.get(f"/web/{script.relative_to(ROOT / 'wormfs/web/static')}").content
                    == script.read_bytes()
                )
            client.put("/api/v1/files/content?path=/upload", content=b"by HTTP").raise_for_status()
        assert (one / "upload").read_bytes() == b"by HTTP"
        script = (
            f"import wormfs; wormfs.connect(config='{cluster.config}').write_bytes('/upload', b'by Python')"
        )
        NEW.run("python", "-c", script)
        assert (one / "upload").read_bytes() == b"by Python"


def test_a_mount_imports_nothing_from_the_current_folder(tmp_path: Path) -> None:
    (tmp_path / "trio.py").write_text("raise SystemExit(99)")
    command = [f"{NEW.folder}/bin/wormfs", "mount", ".", "--foreground", "--cluster", "unix:/nowhere"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False, timeout=60)
    assert done.returncode == 3, done.stderr


@pytest.mark.timeout(400)
def test_files_survive_a_killed_master(short_folder):
    size = ("--nodes", "3", "--disks", "2", "--policy", "4+2", "--engine", "etcd")
    load = Load()
    with cluster_in(short_folder()) as cluster:
        NEW.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        one, other = NEW.mount(cluster, "one"), NEW.mount(cluster, "other")
        with load.running(one, other):
            load.goes_on()
            master = NEW.status(cluster)["master"][-1]
            NEW.run("wormfs", "dev", "stop", "--kill", "--dir", cluster.folder, "--node", master)
            load.goes_on()
        load.check(NEW.mount(cluster, "cold"))

        NEW.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", master)
        NEW.ask(cluster, "node", "ready", "--wait", "120")
        with logged_in(cluster) as client:
            assert client.get("/api/v1/files/content?path=/journal").content == (one / "journal").read_bytes()
        assert len(list(cluster.folder.glob("*/*/metadata/state/state.db-sums"))) == 3
        NEW.ask(cluster, "fsck", "--verify-data")
        NEW.run("wormfs", "dev", "stop", "--dir", cluster.folder, "--node", master)  # signals its etcd
        assert not [line for line in cluster.log_tails(100_000) if "Traceback" in line or "Warning:" in line]
