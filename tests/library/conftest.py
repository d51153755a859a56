import itertools
import os
import subprocess
import sys
from textwrap import dedent

import pytest

import wormfs

_numbers = itertools.count()


@pytest.fixture(scope="module")
def served(module_cluster):
    return module_cluster(nodes=1, disks=6)


@pytest.fixture(params=[True, False], ids=["direct", "through a node"])
def fs(served, request):
    with wormfs.connect(config=served.config, direct=request.param) as connected:
        yield connected


@pytest.fixture
def other(served):
    """A second client."""
    with wormfs.connect(config=served.config) as connected:
        yield connected


@pytest.fixture
def top(served):
    """An empty directory."""
    path = f"/{os.getpid()}-{next(_numbers)}"
    with wormfs.connect(config=served.config, direct=False) as connected:
        connected.mkdir(path)
    return path


@pytest.fixture
def program(served, top, tmp_path):
    """Runs a script that finds the cluster as commands do, and has the directory in `top`."""

    def run(script, code=0, **given):
        (tmp_path / "script.py").write_text(f"import os, wormfs\ntop = {top!r}\n{dedent(script)}")
        command = [
            sys.executable,
            "-W",
            "error::ResourceWarning",
            "-W",
            "ignore:This process",
            tmp_path / "script.py",
        ]
        environment = os.environ | {"WORMFS_CLUSTER": served.addresses}
        done = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=100, check=False, **given
        )
        assert (done.returncode, done.stderr) == (code, "")
        return done.stdout

    return run
