"""`wormfs mount --upgrade` and `--flush`: work on one running mount, or on all of this user."""

import argparse
import os
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from wormfs.cli.output import print_json
from wormfs.core.errors import DataLossError, InvalidError, NotSupportedError, UnavailableError, WormError
from wormfs.system import mounts
from wormfs.system.mount_channel import TAKEOVER_S, Channel, Message, Word

_OF_NEW_MOUNTS = (
    "join",
    "foreground",
    "flag",
    "share",
    "metrics",
    "read_only",
    "log_file",
    "no_supervisor",
    "syncfs",
    "hard",
    "soft",
    "cluster",
    "config",
    "wait",
)
_FLUSHES_AT_ONCE = 16


def run_upkeep(arguments: argparse.Namespace) -> int:
    """Upgrade or flush mounts. One that fails does not stop the others."""
    for name in _OF_NEW_MOUNTS:
        if getattr(arguments, name):
            raise InvalidError(
                f"--{name.replace('_', '-')} is for a new mount: a running one keeps its options"
            )
    points = _points(arguments.mountpoint)
    rows: list[dict[str, object]] = []
    code = 0
    with ThreadPoolExecutor(1 if arguments.upgrade else _FLUSHES_AT_ONCE) as pool:
        work, done = (upgrade, "upgraded") if arguments.upgrade else (_flush, "flushed")
        for point, future in [(point, pool.submit(work, point)) for point in points]:
            try:
                figures = future.result()
            except WormError as error:
                print(f"wormfs: {point} is not {done}: {error.message}", file=sys.stderr)
                rows.append({"mountpoint": str(point), "error": error.message})
                code = error.exit_code
                continue
            rows.append({"mountpoint": str(point), **figures})
            if arguments.upgrade and (record := mounts.read_record(point)) and record.lacks:
                print(f"wormfs: {point}: {record.lacks}", file=sys.stderr)
            if not arguments.json:
                details = " (process {pid}, pause {pause_s:.2f} s)".format(**figures) if figures else ""
                print(f"{done} {point}{details}")
    if arguments.json:
        print_json({"mounts": rows})
    return code


def _points(given: str | None) -> list[Path]:
    if given is None:  # bind mounts, and mounts of other users, have no record here
        return sorted({each.point for each in mounts.kernel_mounts() if mounts.read_record(each.point)})
    point = mounts.absolute_point(given)
    if not given or mounts.find_kernel_mount(point) is None:
        raise InvalidError(f"{point} is not a WormFS mount")
    return [point]


def upgrade(point: Path) -> dict[str, float]:
    """Hand a mount to a process of this installation. Returns its id and the pause. Raises WormError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(3 * TAKEOVER_S)
        try:
            connection.connect(str(mounts.control_path(point)))
        except OSError:
            raise NotSupportedError(
                "this user runs no supervisor for it (mounts of release 0.4.0 have none); "
                "unmount, and mount again"
            ) from None
        channel = Channel(connection)
        channel.send(Message(Word.UPGRADE, sys.executable))
        reply = channel.receive()
    if reply is None:
        raise UnavailableError("its supervisor did not answer; see the mount's log")
    if reply.word == Word.FAILED:
        raise reply.as_error()
    return {"pid": reply.pid, "pause_s": round(reply.pause_s, 3)}


def _flush(point: Path) -> dict[str, float]:
    try:
        mounts.write_back_pages(point)
        descriptor = os.open(point, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)  # that of a directory flushes all files
        finally:
            os.close(descriptor)
    except OSError as error:
        raise DataLossError(f"{error.strerror}; see the mount's log") from None
    return {}
