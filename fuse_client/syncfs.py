"""`wormfs mount --syncfs`: sync(2) and syncfs(2) wait for the mount's dirty data.

Linux 6.18 and later send FUSE_SYNCFS to mounts of the type fuseblk (fs/fuse/inode.c). Such a mount needs a
block device, which the kernel never reads: it gets a loop device that ends with the mount.
"""

import contextlib
import errno
import fcntl
import os
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path

from fuse_client.notify import kernel_version
from fuse_client.raw_requests import Opcode, RawRequest, answers
from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import NotSupportedError
from wormfs.system import linux

FIRST_KERNEL = (6, 18)
_LOOP_CONFIGURE, _LOOP_CTL_GET_FREE, _AUTOCLEAR = 0x4C0A, 0x4C82, 4  # linux/loop.h
_LOOP_CONFIG = struct.Struct("=I56xI240x")  # struct loop_config: descriptor, info.lo_flags
_DEVICE_BYTES = 1 << 16


class SyncHandlers:
    """One mount's handler."""

    def __init__(self, filesystem: FileSystem) -> None:
        self._filesystem = filesystem

    @answers(Opcode.SYNCFS)
    async def syncfs(self, request: RawRequest) -> bytes:
        """Make all dirty data durable. The kernel has written back its own pages."""
        await self._filesystem.sync(keeps_losses=True)
        return b""


@contextlib.contextmanager
def block_device(source: str) -> Iterator[None]:
    """In this block, the relative path `source` is a new block device. Raises NotSupportedError.

    The mount table shows this path, and commands find the cluster and the share in it.
    """
    if kernel_version() < FIRST_KERNEL or os.getuid() != 0:
        raise NotSupportedError(
            "--syncfs needs root, and Linux 6.18 or later; use `wormfs mount --flush` instead"
        )
    with contextlib.ExitStack() as stack:
        try:
            device = _new_loop_device(stack)
            stack.enter_context(contextlib.chdir(stack.enter_context(tempfile.TemporaryDirectory())))
            Path(source).parent.mkdir(parents=True, exist_ok=True)
            Path(source).symlink_to(device)
        except OSError as error:
            raise NotSupportedError(f"--syncfs needs a loop device: {error}; try `modprobe loop`") from None
        yield


def _new_loop_device(stack: contextlib.ExitStack) -> str:
    """The path of a loop device. It is freed when neither `stack` nor a mount has it open."""
    with (
        open("/dev/loop-control", "rb", 0) as control,
        open(linux.memfd_create("wormfs-syncfs"), "r+b", 0) as content,
    ):
        content.truncate(_DEVICE_BYTES)
        while True:
            path = f"/dev/loop{fcntl.ioctl(control, _LOOP_CTL_GET_FREE)}"
            device = os.open(path, os.O_RDWR)
            stack.callback(os.close, device)
            try:
                fcntl.ioctl(device, _LOOP_CONFIGURE, _LOOP_CONFIG.pack(content.fileno(), _AUTOCLEAR))
            except OSError as error:
                if error.errno != errno.EBUSY:  # else another program has just taken it
                    raise
            else:
                return path
