"""`init`, `join` and `disk add` print the line of /etc/fstab that a disk lacks, and the line works."""

import json
import os
from contextlib import ExitStack

import pytest

from tests.monitoring.watched import free_address
from tests.support.clusters.harness import run
from tests.support.clusters.small_disks import small_disk
from tests.support.network.net_hosts import run_tool

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.geteuid() != 0, reason="loop devices need root")]


def test_commands_warn_and_go_on(tmp_path):
    with ExitStack() as stack:
        first, second = (stack.enter_context(small_disk(tmp_path / name, 32)) for name in ("a disk", "b"))
        given = "--node-config", tmp_path / "etc/node.yaml"
        done = run("init", "--disks", first, "--address", free_address("127.0.0.1"), *given, "--json")
        assert done.returncode == 0, done.stderr
        (advice,) = json.loads(done.stdout)["fstab"]
        assert (advice["path"], f"\n{advice['line']}\n" in done.stderr) == (str(first), True)
        assert "nofail" in advice["line"]

        added = run("disk", "add", second, *given, "--json")
        assert added.returncode == 0, added.stderr
        assert f"{second} is not in /etc/fstab" in added.stderr
        assert json.loads(added.stdout)["added"][0]["fstab"][0]["line"] in added.stderr

        (tmp_path / "fstab").write_text(f"{advice['line']}\n")
        (first / "mark").touch()
        run_tool("umount", str(first))
        run_tool("mount", "--fstab", str(tmp_path / "fstab"), str(first))
        assert (first / "mark").exists()
