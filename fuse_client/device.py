"""Attaching to the kernel: mount options, the FUSE device, the kernel's limits for this mount.

`wormfs mount --syncfs`: sync(2) and syncfs(2) wait for the mount's dirty data.

Linux 6.18 and later send FUSE_SYNCFS to mounts of the type fuseblk (fs/fuse/inode.c). Such a mount needs a
block device, which the kernel never reads: it gets a loop device that ends with the mount.
"""

import contextlib
import errno
import fcntl
import logging
import os
import shutil
import struct
import tempfile
from collections.abc import Collection, Iterator
from pathlib import Path

import pyfuse3

from fuse_client import libfuse
from fuse_client.handlers import MountOperations
from fuse_client.notify import kernel_version
from fuse_client.raw_requests import Opcode, RawRequest, answers
from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import InvalidError, NotSupportedError
from wormfs.system import linux
from wormfs.system.mount_options import SELINUX_OPTIONS, has_selinux
from wormfs.system.mounts import connection_folder, find_kernel_mount

_log = logging.getLogger(__name__)
_READ_AHEAD_KB = 128
"""The kernel reads up to twice as far ahead of any program, and never learns from waste. The client does the
rest (client/content/read_ahead.py). This is the kernel's default, but an older release may have raised it."""
_MAX_BACKGROUND = 64  # asynchronous requests (readahead, mmap write-back) the kernel keeps in flight
_CONGESTION = 48
BLOCK_FLAG = "blkdev"
"""Makes a mount of the type fuseblk."""
_UNKNOWN_TO_LIBFUSE = {"nodiratime", "noacl"}  # the mount follows these itself


FIRST_KERNEL = (6, 18)
_LOOP_CONFIGURE, _LOOP_CTL_GET_FREE, _AUTOCLEAR = 0x4C0A, 0x4C82, 4  # linux/loop.h
_LOOP_CONFIG = struct.Struct("=I56xI240x")  # struct loop_config: descriptor, info.lo_flags
_DEVICE_BYTES = 1 << 16


def mount_options(source: str, *, read_only: bool, flags: Collection[str] = ()) -> set[str]:
    """Options of the mount; `flags`: further options of mount(8).

    The kernel checks permissions. As root every user may enter, and set-id bits and device nodes
    work as on a local disk; the kernel forces nosuid and nodev on mounts of others.
    """
    options = {"default_permissions", f"fsname={source}", "subtype=wormfs"}
    if os.getuid() == 0:
        options |= {"allow_other", "suid", "dev"}
    if read_only:
        options.add("ro")
    passed = set(flags) - _UNKNOWN_TO_LIBFUSE
    labels = {flag for flag in flags if flag.partition("=")[0] in SELINUX_OPTIONS}
    if labels and not has_selinux():  # the kernel would refuse them, so mount(8) drops them, too
        passed -= labels
    options -= {flag.removeprefix("no") for flag in flags}
    return options | {flag.replace(",", r"\,") for flag in passed}  # libfuse also splits between quotes


def check_device() -> None:
    """Raises InvalidError when this machine or user cannot mount FUSE file systems."""
    try:
        os.close(os.open("/dev/fuse", os.O_RDWR))
    except OSError as error:
        raise InvalidError(
            f"cannot open /dev/fuse: {error.strerror}; load the kernel module (modprobe fuse), "
            "and in a container pass the device in"
        ) from None
    if os.getuid() != 0 and shutil.which("fusermount3") is None:
        raise InvalidError("fusermount3 is missing, which users other than root need to mount; install fuse3")


def attach(
    operations: MountOperations, point: Path, *, source: str, read_only: bool, flags: Collection[str] = ()
) -> None:
    """Mount. Raises InvalidError with libfuse's own reason."""
    with (
        block_device(source) if BLOCK_FLAG in flags else contextlib.nullcontext(),
        _captured_stderr() as reasons,
    ):
        try:
            pyfuse3.init(operations, str(point), mount_options(source, read_only=read_only, flags=flags))
        except RuntimeError as error:
            reason = "; ".join(reasons()) or str(error)
            raise InvalidError(f"cannot mount at {point}: {reason}") from None
    libfuse.take_over()


@contextlib.contextmanager
def _captured_stderr() -> Iterator[_DeviceReader]:
    """Capture what C code prints to standard error: libfuse reports its errors only there."""
    # In memory, because a takeover must work with a full system disk, too.
    with os.fdopen(linux.memfd_create("libfuse-errors"), "rb") as caught:
        before = os.dup(2)
        os.dup2(caught.fileno(), 2)
        try:
            yield _DeviceReader(caught.fileno())
        finally:
            os.dup2(before, 2)
            os.close(before)


class _DeviceReader:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def __call__(self) -> list[str]:
        text = os.pread(self._descriptor, 4096, 0).decode("utf-8", "replace")
        return [line.strip() for line in text.splitlines() if line.strip()]


def tune(point: Path) -> None:
    """Set the kernel's readahead and its number of background requests, if this process may do so."""
    mount = find_kernel_mount(point)
    if mount is None:
        return
    connection = connection_folder(mount.device)
    _set(
        Path("/sys/class/bdi", mount.device + "-fuseblk" * mount.has_block_device, "read_ahead_kb"),
        _READ_AHEAD_KB,
    )
    _set(connection / "max_background", _MAX_BACKGROUND)
    _set(connection / "congestion_threshold", _CONGESTION)


def max_background(point: Path) -> int:
    """How many background requests the kernel sends at a time; 0 if it does not tell."""
    mount = find_kernel_mount(point)
    try:
        return int((connection_folder(mount.device) / "max_background").read_bytes()) if mount else 0
    except OSError, ValueError:
        return 0


def _set(path: Path, value: int) -> None:
    try:
        path.write_text(str(value), encoding="ascii")
    except OSError as error:
        _log.debug("%s stays as it is: %s", path, error.strerror)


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
