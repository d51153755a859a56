"""Identifies the machine of a process, and finds out if a node's unix socket can be reached from here.

The boot id identifies a running kernel. Containers share the kernel, but may have different sockets at the
same path. So a node's `machine_id` also has the device and inode of the socket's folder. /etc/machine-id is
not used: cloned machines may have the same one.
"""

import os
from functools import cache
from pathlib import Path

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


@cache
def package_version() -> str:
    """The version of WormFS that was installed at the first call."""
    from importlib import metadata  # noqa: PLC0415 - a slow import

    try:
        return metadata.version("wormfs")
    except metadata.PackageNotFoundError:
        return "unknown"


@cache
def kernel_id() -> str:
    """The running kernel's boot id; empty when /proc does not show it."""
    try:
        return BOOT_ID.read_text(encoding="ascii").strip()
    except OSError:
        return ""


def machine_id(unix_socket: Path | None = None) -> str:
    """`BOOT_ID:DEVICE:INODE` of the folder that holds a socket; `BOOT_ID` without a socket.

    All containers on one kernel see the same device number for a folder.
    """
    if unix_socket is None or not kernel_id():
        return kernel_id()
    try:
        folder = os.stat(unix_socket.parent)
    except OSError:
        return kernel_id()
    return f"{kernel_id()}:{folder.st_dev}:{folder.st_ino}"


def kernel_of(machine: str) -> str:
    """The boot id in a node's `machine_id`: equal for all nodes on one kernel."""
    return machine.partition(":")[0]


def reaches(address: str, machine: str) -> bool:
    """Whether `address` of the node with this `machine_id` leads to the same node from here."""
    if not address.startswith("unix:"):
        return True
    if not kernel_id() or kernel_of(machine) != kernel_id():
        return False
    own = machine_id(Path(address.removeprefix("unix:")))
    return own == machine != kernel_id()
