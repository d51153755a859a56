"""What the commands that start a site share: their options, their folder, and how they end."""

import argparse
import os
import signal
import sys
import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

from benches import programs
from benches.peers.site import HDD, SSD, Hardware
from benches.peers.spinning_disks import MEMORY_BYTES


class Parser(argparse.ArgumentParser):
    """Refuses a bad option in one line."""

    def __init__(self, module: str, description: str | None, examples: str) -> None:
        super().__init__(
            prog=f"python -m {module}",
            description=description,
            epilog=f"examples:{examples}",
            formatter_class=argparse.RawDescriptionHelpFormatter,
        )

    def error(self, message: str) -> NoReturn:
        self.exit(2, f"bench: {message}; see --help\n")

    def add_site_options(self, disks: str) -> None:
        """--disks, with this default, and --round-trip-ms, --link-mbit and --folder."""
        self.add_argument(
            "--disks",
            choices=(SSD, HDD),
            default=disks,
            help=f"{SSD}: folders on this machine's disk; {HDD}: models of 7,200 rpm disks, in up to "
            f"{MEMORY_BYTES >> 30} GiB of memory ({disks})",
        )
        network = self.add_mutually_exclusive_group()
        network.add_argument(
            "--link-mbit",
            type=within(10, 100_000),
            default=0,
            metavar="RATE",
            help="Mbit/s of each machine's link, such as 1000 (no limit)",
        )
        network.add_argument(
            "--round-trip-ms",
            type=within(0.0, 100.0),
            default=0.0,
            metavar="MS",
            help="between any two machines, up to 100 (0)",
        )
        self.add_argument("--folder", type=_folder, help="where the systems store data (a temporary folder)")


def hardware_of(options: argparse.Namespace) -> Hardware:
    """What the options of `add_site_options` ask for."""
    return Hardware(options.disks, options.round_trip_ms, options.link_mbit)


def within[Number: (int, float)](least: Number, most: Number) -> Callable[[str], Number]:
    """The type of an option whose value is a number in this range."""

    def number(text: str) -> Number:
        value = type(least)(text)
        if not least <= value <= most:
            raise argparse.ArgumentTypeError(f"{text} is not between {least:,} and {most:,}")
        return value

    return number


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    """The type of an option whose value is a list of these names, with commas."""

    def names(text: str) -> list[str]:
        for name in text.split(","):
            if name not in known:
                raise argparse.ArgumentTypeError(f"there is no part {name!r}, only {', '.join(known)}")
        return text.split(",")

    return names


def _folder(text: str) -> Path:
    if not os.path.isdir(text):
        raise argparse.ArgumentTypeError(f"{text} is not a folder")
    return Path(text)


def begin() -> None:
    """Exit unless this is root. From now on a signal ends the process through its clean-up."""
    if os.geteuid():
        sys.exit("bench: mounts and network namespaces need root")
    for number in programs.ENDING_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, lambda received, _: sys.exit(128 + received))


@contextmanager
def work_folder(prefix: str, parent: Path | None) -> Iterator[Path]:
    """A temporary folder. Programs of other users can reach the mounts in it."""
    temporary = tempfile.TemporaryDirectory(prefix=prefix, dir=parent)
    try:
        os.chmod(temporary.name, 0o711)
        yield Path(temporary.name).resolve()
    finally:
        with programs.uninterrupted():
            temporary.cleanup()
