"""A client can use a node's unix socket only if it sees the same folder."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from wormfs.system import machine

KERNEL = machine.kernel_id()


def test_a_socket_is_reached_in_the_folder_that_the_node_has_it_in(tmp_path: Path) -> None:
    address = f"unix:{tmp_path}/sock"
    told = machine.machine_id(tmp_path / "sock")
    assert machine.kernel_of(told) == KERNEL
    assert machine.reaches(address, told)
    assert machine.reaches("10.0.0.1:7400", told)
    (tmp_path / "other").mkdir()
    assert not machine.reaches(f"unix:{tmp_path}/other/sock", told)
    assert not machine.reaches(address, told.replace(KERNEL, "another-kernel"))  # a clone of this machine
    assert not machine.reaches(address, KERNEL)  # a node without a socket, or of an older version
    assert not machine.reaches(f"unix:{tmp_path}/gone/sock", told)


@pytest.mark.process
@pytest.mark.skipif(os.getuid() != 0, reason="mounts")
def test_containers_of_one_kernel_do_not_take_each_others_sockets_for_their_own(tmp_path: Path) -> None:
    """Both have their own /run/wormfs/node.sock."""
    told = machine.machine_id(tmp_path / "sock")
    program = f"from wormfs.settings import machine; print(machine.reaches('unix:{tmp_path}/sock', '{told}'))"
    script = f'mount -t tmpfs tmpfs "{tmp_path}"; exec "{sys.executable}" -c "{program}"'
    inside = subprocess.run(
        ["unshare", "--mount", "sh", "-c", script], capture_output=True, text=True, timeout=60, check=True
    )
    assert inside.stdout == "False\n"
    assert machine.reaches(f"unix:{tmp_path}/sock", told)
