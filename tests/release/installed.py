"""The two versions that packaging/install_releases.sh installs, and clusters that run them."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx

from tests.support.clusters.harness import COMMAND_TIMEOUT_S, STATUS_CODES, Cluster
from wormfs.system.machine import package_version

ROOT = Path(__file__).parents[2]


@dataclass(frozen=True, slots=True)
class Release:
    """One version, in a virtual environment of its own."""

    version: str
    folder: Path

    def run(self, program: str, *arguments: str | Path, codes: tuple[int, ...] = (0,)) -> str:
        """The output of one of its programs. It runs in /, so that it imports nothing of the working copy."""
        done = subprocess.run(
            [self.folder / "bin" / program, *arguments],
            cwd="/",
            env=os.environ | {"PATH": f"{self.folder}/bin:{os.environ['PATH']}"},  # for its own etcd
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        assert done.returncode in codes, f"{self.version}: {program} {arguments}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, cluster: Cluster, *arguments: str | Path) -> str:
        return self.run("wormfs", *arguments, "--config", cluster.config)

    def status(self, cluster: Cluster) -> Any:
        return json.loads(
            self.run("wormfs", "status", "--json", "--config", cluster.config, codes=STATUS_CODES)
        )

    def mount(self, cluster: Cluster, name: str) -> Path:
        point = cluster.folder.with_name(name)
        point.mkdir(exist_ok=True)
        cluster.mounts.append(point)
        self.ask(cluster, "mount", point, "--log-file", cluster.folder / f"{name}.log")
        return point


_LAST = (ROOT / "packaging/last-release").read_text().split()[0]
OLD = Release(os.environ.get("WORMFS_TEST_RELEASE") or _LAST, ROOT / "build/releases/old")
NEW = Release(package_version(), ROOT / "build/releases/new")


@contextmanager
def cluster_in(folder: Path) -> Iterator[Cluster]:
    """A cluster that the caller starts. It is taken down at the end; after a failure its logs are printed."""
    cluster = Cluster(folder / "c")
    try:
        yield cluster
    except BaseException:
        print("\n".join(cluster.log_tails(40)))
        raise
    finally:
        cluster.tear_down()


@contextmanager
def logged_in(cluster: Cluster, release: Release = NEW) -> Iterator[httpx.Client]:
    """A client of the web page of node 1, which runs this release."""
    printed = release.run("wormfs", "dev", "up", "--dir", cluster.folder).split()
    login = {"name": "admin", "password": (cluster.folder / "admin-password").read_text().strip()}
    with httpx.Client(
        base_url=printed[printed.index("admin:") + 1], verify=False, trust_env=False, timeout=60
    ) as client:
        client.post("/api/v1/session", json=login).raise_for_status()
        yield client
