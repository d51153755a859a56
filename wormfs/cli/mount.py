"""`wormfs mount` and `wormfs umount`: new mounts, and work on running ones."""

import argparse
import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from wormfs.cli.connection import add_cluster_options, configured_target
from wormfs.cli.export_source import flags_for_exports
from wormfs.cli.habits import report
from wormfs.cli.output import print_json
from wormfs.cli.parsing import Subparsers, command, log_level, seconds
from wormfs.cli.secrets import take_secret
from wormfs.client.calls import wait_for_master
from wormfs.client.joining import Joiner, join
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import ConfigError, InvalidError, NotPermittedError, UnavailableError, WormError
from wormfs.discovery.search import note_found
from wormfs.fs.nearby import find_again, find_by_token, found_last
from wormfs.security.credentials import TlsCredentials, has_identity
from wormfs.settings.client import SYSTEM_FILE, ClientConfig, identity_folders, load_client_config
from wormfs.settings.kinds import LOG_LEVELS
from wormfs.system import mounts
from wormfs.system.mount_control import (
    become_mount,
    default_log_file,
    end_mount,
    flush,
    start_mount,
    upgrade,
    usable_point,
)
from wormfs.system.mount_options import KERNEL_FLAGS, selinux_option
from wormfs.system.mounts import absolute_point
from wormfs.system.retry import retry


def add_parsers(subparsers: Subparsers) -> None:
    """Add `mount` and `umount`."""
    mounting = command(
        subparsers,
        "mount",
        run_mount,
        examples=(
            "wormfs mount /mnt/wormfs --hard",
            "wormfs mount /mnt/wormfs --hard --cluster host1:7400,host2:7400",
            "wormfs mount /mnt/wormfs --hard --cluster host1:7400 --join TOKEN   # the first time",
            "wormfs mount /mnt/wormfs --hard --join TOKEN   # if a server with hosting is on this network",
            "wormfs mount --upgrade   # all mounts go on with the installed release; programs only pause",
        ),
    )
    mounting.add_argument("mountpoint", metavar="MOUNTPOINT", nargs="?", help="a directory")
    upkeep = mounting.add_mutually_exclusive_group()
    upkeep.add_argument(
        "--upgrade", action="store_true", help="hand this running mount, or all, to a new process"
    )
    upkeep.add_argument(
        "--flush", action="store_true", help="make the dirty data of this running mount, or all, durable"
    )
    mounting.add_argument("--no-supervisor", action="store_true", help="let the mount end with its process")
    mounting.add_argument(
        "--syncfs", action="store_true", help="make sync and syncfs wait for this mount (root, Linux 6.18)"
    )
    waits = mounting.add_mutually_exclusive_group()
    waits.add_argument(
        "--hard", action="store_true", help="mount at once; calls wait for the cluster without limit"
    )
    waits.add_argument("--soft", action="store_true", help="calls time out, whatever client.yaml says")
    mounting.add_argument("--json", action="store_true", help="print the result as JSON")
    add_cluster_options(mounting)
    mounting.add_argument(
        "--join",
        default="",
        metavar="TOKEN",
        help="get this machine's identity with a join token first; `-`: type the token, or pipe it",
    )
    mounting.add_argument("--foreground", action="store_true", help="stay; log to standard error")
    _add_kernel_options(mounting)
    mounting.add_argument(
        "--wait",
        type=seconds,
        default=0.0,
        metavar="TIME",
        help="how long a soft mount or --join waits for a cluster that is not there yet (0)",
    )
    mounting.add_argument("--share", default="", metavar="SHARE", help="show this share as the root")
    mounting.add_argument("--metrics", metavar="HOST:PORT", help="serve /metrics for Prometheus there")
    mounting.add_argument("--read-only", action="store_true", help="refuse every change")
    mounting.add_argument("--log-file", type=Path, metavar="FILE", help="else in /var/log/wormfs (root)")
    mounting.add_argument(
        "--log-level",
        type=log_level,
        choices=LOG_LEVELS,
        default="info",
        help="what is logged (info)",
    )
    unmounting = command(
        subparsers,
        "umount",
        run_umount,
        examples=("wormfs umount /mnt/wormfs",),
    )
    unmounting.add_argument("mountpoint", metavar="MOUNTPOINT", help="where it is mounted")
    unmounting.add_argument(
        "--force", action="store_true", help="fail waiting calls, and drop what cannot be written in 30 s"
    )


def _add_kernel_options(mounting: argparse.ArgumentParser) -> None:
    mounting.add_argument(
        "--flag",
        action="append",
        default=[],
        choices=KERNEL_FLAGS,
        help="an option of mount(8) that the kernel keeps to; may be repeated",
    )
    mounting.add_argument(
        "--selinux",
        action="append",
        default=[],
        metavar="context=CONTEXT",
        help="label all files so; also fscontext, defcontext and rootcontext. Ignored without SELinux",
    )


def run_mount(arguments: argparse.Namespace) -> int:
    """Mount. Raises WormError with one line that says why not."""
    if arguments.upgrade or arguments.flush:
        return run_upkeep(arguments)
    if arguments.mountpoint is None:
        raise InvalidError("MOUNTPOINT is required: wormfs mount /mnt/wormfs --hard")
    arguments.join = take_secret(arguments.join, "join token")
    point = usable_point(arguments.mountpoint)
    _warn_of_hidden_files(point)
    arguments.flag = [*arguments.flag, *flags_for_exports(point, arguments.flag)]
    until_s = time.monotonic() + arguments.wait
    if arguments.join:
        join_cluster(arguments)
    arguments.cluster = ",".join(_addresses(arguments, until_s))  # they may be found on the local network
    if arguments.foreground:
        become_mount(point, _process_options(arguments))
    log_file = arguments.log_file.absolute() if arguments.log_file else default_log_file(point)
    process = start_mount(point, _process_options(arguments), log_file)
    if reason := mounts.mount_state(point).waits_for:
        print(f"wormfs: programs wait in {point} until its cluster answers. {reason}", file=sys.stderr)
    text = f"mounted {point} (process {process}, log {log_file})"
    return report(arguments, {"mountpoint": str(point), "pid": process, "log_file": str(log_file)}, text)


def run_umount(arguments: argparse.Namespace) -> int:
    """Unmount and wait for the mount process. Raises WormError when something is not written."""
    point = absolute_point(arguments.mountpoint)
    is_forced = getattr(arguments, "force", False)  # callers of release 0.5.0 do not pass it
    if not end_mount(point, force=is_forced):
        note = "had died, and what was not synced is lost; the dead mount is removed"
        print(f"wormfs: the mount process of {point} {note}", file=sys.stderr)
    return 0


def _hard_flag(arguments: argparse.Namespace) -> bool | None:
    """As ClientConfig.is_hard takes it. Callers of `join_cluster` from 0.6.0 may pass neither flag."""
    return True if getattr(arguments, "hard", False) else False if getattr(arguments, "soft", False) else None


def _search(
    arguments: argparse.Namespace, config: ClientConfig, find: Callable[[float], tuple[str, ...]]
) -> tuple[str, ...]:
    """Servers on the local network. A hard mount does not wait for them if it knows where they were."""
    last = found_last(config) if config.is_hard(_hard_flag(arguments)) else ()
    if not last:
        return find(arguments.wait)
    with suppress(UnavailableError):
        return find(0)
    return last


def _addresses(arguments: argparse.Namespace, until_s: float) -> Sequence[str]:
    """Those of the cluster. Only a soft mount waits for it here. Raises WormError."""
    config = load_client_config(
        cluster=arguments.cluster,
        config=arguments.config,
        find=lambda read: _search(arguments, read, partial(find_again, read)),
    )
    if not config.is_hard(_hard_flag(arguments)):
        target = configured_target(config, arguments.wait)
        if arguments.wait > 0:
            wait_for_master(target, max(0.0, until_s - time.monotonic()))
    return config.cluster


def _warn_of_hidden_files(point: Path) -> None:
    with suppress(OSError):  # no permission to list the folder
        hidden = len(os.listdir(point))
        if hidden:
            them = "its file is" if hidden == 1 else f"its {hidden} files are"
            print(f"wormfs: {point} is not empty: {them} hidden until it is unmounted", file=sys.stderr)


def _process_options(arguments: argparse.Namespace) -> list[str]:
    made = ["--log-level", arguments.log_level, "--cluster", arguments.cluster]
    if arguments.config is not None:
        made += ["--config", str(arguments.config.absolute())]
    if arguments.read_only:
        made.append("--read-only")
    if arguments.no_supervisor:
        made.append("--no-supervisor")
    if (is_hard := _hard_flag(arguments)) is not None:
        made.append("--hard" if is_hard else "--no-hard")
    if arguments.syncfs:
        made.append("--syncfs")
    if arguments.share:
        made += ["--share", arguments.share]
    if arguments.metrics is not None:
        made += ["--metrics", arguments.metrics]
    for flag in (*arguments.flag, *map(selinux_option, arguments.selinux)):
        made += ["--flag", flag]
    return made


# --- --join TOKEN: get this machine's identity ----------------------------------------------------


_JOIN_PAUSE_S = 1.0


def join_cluster(arguments: argparse.Namespace) -> None:
    """Use the token of `--join`, and keep the identity for later commands. Raises WormError."""
    token = parse_token(arguments.join)
    until_s = time.monotonic() + arguments.wait
    nearby: list[str] = []

    def find(read: ClientConfig) -> tuple[str, ...]:
        nearby.extend(_search(arguments, read, partial(find_by_token, token)))
        return tuple(nearby)

    config = load_client_config(cluster=arguments.cluster, config=arguments.config, find=find)
    folder, is_hard = identity_folders(config)[0], config.is_hard(_hard_flag(arguments))
    # A container has --join at each start, and its hard mount must not depend on the cluster then.
    is_optional = is_hard and has_identity(folder)
    tolerated = (NotPermittedError, UnavailableError) if is_optional else (NotPermittedError,)

    async def work() -> TlsCredentials:
        attempt = partial(join, Joiner(token, Kind.CLIENT), config.cluster, folder)
        limit_s = 0.0 if is_optional else until_s - time.monotonic()
        return await retry(attempt, pause_s=_JOIN_PAUSE_S, limit_s=limit_s)

    try:
        found = trio.run(work)
        if nearby:
            note_found(folder, nearby)
    except tolerated as error:
        if not has_identity(folder):
            raise
        print(f"wormfs: this machine keeps the identity that it has: {error.message}", file=sys.stderr)
        return
    except OSError as error:
        raise ConfigError(f"the identity cannot be kept in {folder}: {error.strerror}") from None
    print(f"this machine is {found.identity.short} now (identity in {folder})")
    if nearby:
        print(f"found the cluster on the local network: {', '.join(nearby)}")
    elif config.identity is None:
        remember(config.cluster, folder.with_name("client.yaml"), is_hard=is_hard)


def remember(cluster: Sequence[str], file: Path, *, is_hard: bool = False) -> None:
    """Let later commands find the cluster by themselves, unless a client.yaml says where it is."""
    if not any(each.exists() for each in (file, SYSTEM_FILE)):
        options = "options:\n  hard: true\n" if is_hard else ""
        file.write_text(f"cluster: {json.dumps(cluster)}\n{options}", encoding="utf-8")
        print(f"{file} has the addresses of the cluster: commands need no --cluster any more")


# --- --upgrade and --flush: one running mount, or all of this user --------------------------------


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
    work, done = (upgrade, "upgraded") if arguments.upgrade else (flush, "flushed")
    limiter = trio.CapacityLimiter(1 if arguments.upgrade else _FLUSHES_AT_ONCE)
    rows: dict[Path, dict[str, object]] = {
        each: {"mountpoint": str(each)} for each in _points(arguments.mountpoint)
    }
    code = 0

    async def tend(point: Path) -> None:
        nonlocal code
        try:  # a hard mount may never answer, and a signal must still end the command
            figures = (
                await trio.to_thread.run_sync(work, point, limiter=limiter, abandon_on_cancel=True) or {}
            )
        except WormError as error:
            print(f"wormfs: {point} is not {done}: {error.message}", file=sys.stderr)
            rows[point]["error"], code = error.message, error.exit_code
            return
        rows[point] |= figures
        if arguments.upgrade and (record := mounts.read_record(point)) and record.lacks:
            print(f"wormfs: {point}: {record.lacks}", file=sys.stderr)
        if not arguments.json:
            details = " (process {pid}, pause {pause_s:.2f} s)".format(**figures) if figures else ""
            print(f"{done} {point}{details}")

    async def tend_all() -> None:
        async with trio.open_nursery() as nursery:
            for point in rows:
                nursery.start_soon(tend, point)

    trio.run(tend_all)
    if arguments.json:
        print_json({"mounts": list(rows.values())})
    return code


def _points(given: str | None) -> list[Path]:
    if given is None:  # bind mounts, and mounts of other users, have no record here
        return sorted({each.point for each in mounts.kernel_mounts() if mounts.read_record(each.point)})
    point = mounts.absolute_point(given)
    if not given or mounts.find_kernel_mount(point) is None:
        raise InvalidError(f"{point} is not a WormFS mount")
    return [point]
