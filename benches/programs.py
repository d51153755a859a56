"""Other people's programs that benches need: how to get them, and how to run them."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from benches.results import ROOT

FOLDER = ROOT / "build" / "bench-programs"
"""Downloads stay here for the next run."""
ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_DEBIAN_UNSTABLE = (
    "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian sid main\n"
)


class BenchError(Exception):
    """Something could not be measured."""


class MissingProgramError(BenchError):
    """A peer is not installed, and cannot be had from a source that we trust."""


def exit_at_sigterm() -> None:
    """Make SIGTERM unwind the main thread, so that the clusters and peers of a benchmark end too."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))


def run(*command: str | Path, folder: Path | None = None, timeout_s: float = 900) -> str:
    """Run a command in `folder`, and return all that it printed. Raises BenchError if it fails."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:  # daemons would keep a pipe open
        try:
            done = subprocess.run(
                command,
                check=False,
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=timeout_s,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise BenchError(str(error)) from error
        output.seek(0)
        text = output.read()
    if done.returncode:
        raise BenchError(f"{' '.join(map(str, command))}: {text.strip()[-500:]}")
    return text


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = 90) -> None:
    """Poll until the condition is true. Raises BenchError."""
    until_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > until_s:
            raise BenchError(f"waited {timeout_s:.0f} s for {what}")
        time.sleep(0.1)


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Ctrl-C and its like wait for the end of the block, also in the commands that it runs. For clean-ups."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ENDING_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def compiled(source: Path, folder: Path, *flags: str) -> Path:
    """Compile a program in C into `folder`. Raises BenchError."""
    from_debian("cc", "build-essential")
    run("cc", "-O2", "-o", folder / source.stem, source, *flags)
    return folder / source.stem


def from_debian(program: str, *packages: str) -> None:
    """Install Debian packages, unless the program is there. Raises BenchError."""
    if shutil.which(program) is None:
        print(f"bench: installing Debian packages: {' '.join(packages)}", file=sys.stderr)
        apt = ("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-q")
        run(*apt, "update")
        run(*apt, "install", "-y", "--no-install-recommends", *packages)


def from_debian_unstable(name: str, *packages: str) -> Path:
    """Unpack packages of Debian unstable, with its C library, and return their root. Raises BenchError.

    The machine's own packages and apt's lists stay as they are.
    """
    root = FOLDER / name
    if root.exists():
        return root
    FOLDER.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=FOLDER) as temporary:
        work = Path(temporary)
        (work / "lists" / "partial").mkdir(parents=True)
        (work / "sources.list").write_text(_DEBIAN_UNSTABLE, encoding="ascii")
        places = {
            "Etc::sourcelist": work / "sources.list",
            "Etc::sourceparts": "-",
            "State::lists": work / "lists",
            "State::status": os.devnull,
            "Cache": work,
        }
        apt = ["apt-get", *(f"-oDir::{key}={place}" for key, place in places.items())]
        run(*apt, "update")
        run(*apt, "download", "libc6", *packages, folder=work)
        for package in work.glob("*.deb"):
            run("dpkg", "-x", package, work / "root")
        if not root.exists():  # another run may have been faster
            (work / "root").rename(root)
    return root


def unpacked_command(root: Path, program: str) -> list[str | Path]:
    """The command that runs a program of `from_debian_unstable` with the libraries beside it."""
    loader = next(root.glob("usr/lib/*/ld-linux*"))
    return [loader, "--library-path", loader.parent, next(root.glob(f"usr/*bin/{program}"))]


def from_conda_forge(program: str, package: str) -> Path:
    """A program from PATH, else from conda-forge. Raises BenchError, such as MissingProgramError."""
    root = FOLDER / package
    path = Path(shutil.which(program) or root / "bin" / program)
    if not path.exists():
        if not shutil.which("micromamba"):
            raise MissingProgramError(f"put {program} on PATH, or micromamba to install it from conda-forge")
        run("micromamba", "create", "-y", "-p", root, "-c", "conda-forge", package)
    return path


def drop_caches(*, also_names: bool = False) -> None:
    """Empty the page cache of the whole machine. `also_names`: its directory entries and inodes, too."""
    os.sync()
    try:
        Path("/proc/sys/vm/drop_caches").write_text("3" if also_names else "1")
    except OSError:
        print("not root: cold reads are warm", file=sys.stderr)
