"""`mount.wormfs` and `umount.fuse.wormfs`: the helpers that mount(8) and umount(8) run for WormFS.

So /etc/fstab may have a line `10.0.0.1:7400,10.0.0.2:7400 /mnt/wormfs wormfs hard,_netdev,nofail 0 0`.
With `wormfs` instead of addresses the cluster in /etc/wormfs/client.yaml is mounted.
"""

import argparse
import sys
from collections.abc import Sequence

from wormfs.cli.main import main as run_command
from wormfs.cli.parsing import Parser
from wormfs.core.errors import InvalidError
from wormfs.system.mount_control import detach, remount, update_user_table
from wormfs.system.mount_options import KERNEL_FLAGS, arguments_for, split_options

WAIT_S = 60
"""How long a soft mount waits for the cluster: at boot its nodes may still be starting."""
ANY_CLUSTER = ("wormfs", "none")
_USAGE, _FAILED = 1, 32  # mount(8)

_EPILOG = f"""\
options of -o:
  ro, {", ".join(KERNEL_FLAGS)}, context=CONTEXT: as in mount(8)
  hard: mount at once, also without the cluster; in an outage calls wait without limit
  soft: in an outage calls fail after a time
  wait=SECONDS: how long a soft mount waits for a cluster that is not up yet ({WAIT_S});
    with more than 80, also raise x-systemd.mount-timeout
  share=NAME, config=FILE, log-file=FILE, log-level=LEVEL, metrics=HOST:PORT, syncfs, no-supervisor:
    as for `wormfs mount`
a line of /etc/fstab:
  10.0.0.1:7400,10.0.0.2:7400 /mnt/wormfs wormfs hard,_netdev,nofail,x-systemd.before=remote-fs.target 0 0"""


def mount_parser() -> argparse.ArgumentParser:
    """The command line of `mount.wormfs`."""
    parser = Parser(
        prog="mount.wormfs",
        description="Run by `mount -t wormfs` and by lines in /etc/fstab.",
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("source", help="ADDR[,ADDR] of nodes, or `wormfs`: the cluster of client.yaml")
    parser.add_argument("mountpoint")
    parser.add_argument("-o", dest="options", action="append", default=[], metavar="OPTION[,OPTION]")
    parser.add_argument("-s", dest="sloppy", action="store_true", help="ignore options that are not known")
    parser.add_argument("-f", dest="fake", action="store_true", help="do all but the mount itself")
    _add_hidden(parser, "nv", "tN")
    return parser


def mount(arguments: Sequence[str] | None = None) -> int:
    """Mount with the arguments of mount(8); returns 0 when the mount has appeared."""
    parsed = mount_parser().parse_args(arguments)
    if "remount" in (options := ",".join(parsed.options)).split(","):
        return remount(parsed.mountpoint, options)
    try:
        command = _mount_command(parsed)
    except InvalidError as error:
        print(f"mount.wormfs: {error.message}", file=sys.stderr)
        return _USAGE
    if parsed.fake:
        return 0
    if run_command(command):
        return _FAILED
    update_user_table(parsed.source, parsed.mountpoint)
    return 0


def _mount_command(parsed: argparse.Namespace) -> list[str]:
    """The arguments of `wormfs`. Raises InvalidError."""
    command, wait = ["mount", parsed.mountpoint], str(WAIT_S)
    if parsed.source not in ANY_CLUSTER:
        command += ["--cluster", parsed.source]
    for option in split_options(parsed.options):
        name, _, value = option.partition("=")
        if (generic := arguments_for(option)) is not None:
            command += generic
        elif name in ("syncfs", "no-supervisor"):
            command.append(f"--{name}")
        elif name in ("share", "config", "log-file", "log-level", "metrics") and value:
            command += [f"--{name}", value]
        elif name == "wait" and value:
            wait = value
        elif not parsed.sloppy:
            raise InvalidError(f"unknown option {option}")
    return [*command, "--wait", wait]


def unmount_parser() -> argparse.ArgumentParser:
    """The command line of `umount.fuse.wormfs`."""
    parser = Parser(prog="umount.fuse.wormfs", description="Run by `umount`.")
    parser.add_argument("mountpoint")
    _add_hidden(parser, "nlfvr", "tN")
    return parser


def unmount(arguments: Sequence[str] | None = None) -> int:
    """Unmount with the arguments of umount(8); returns when all data is written to the cluster."""
    parsed = unmount_parser().parse_args(arguments)
    if parsed.l or parsed.f:  # lazy or forced
        return detach(parsed.mountpoint, force=parsed.f)
    if run_command(["umount", parsed.mountpoint]):
        return _FAILED
    update_user_table(None, parsed.mountpoint)
    return 0


def _add_hidden(parser: argparse.ArgumentParser, flags: str, with_value: str) -> None:
    """Accept and hide options that mount(8) and umount(8) may pass to their helpers."""
    for flag in flags:
        parser.add_argument(f"-{flag}", help=argparse.SUPPRESS, action="store_true")
    for flag in with_value:
        parser.add_argument(f"-{flag}", help=argparse.SUPPRESS)
