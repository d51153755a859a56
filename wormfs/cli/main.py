"""`wormfs`: one command line for users and administrators. Parsing and exit codes only."""

import sys

try:  # Ctrl-C may come before main() is there to answer it
    import argparse
    import logging
    import os
    import signal
    import threading
    from collections.abc import Iterator, Sequence
    from contextlib import contextmanager, suppress
    from types import FrameType
    from typing import NoReturn

    from wormfs.cli.commands import COMMANDS, GROUPS, module_of
    from wormfs.cli.parsing import Parser, Subparsers, VersionAction
    from wormfs.core.errors import WormError
    from wormfs.core.wording import escaped, plain_reason
    from wormfs.system.importing import importing
except KeyboardInterrupt:
    sys.exit(130)

_UNWIND_S = 5
"""How long the tasks of a terminated command may take to end. One may wait for a full pipe for ever."""
_HEAD = """\
usage: wormfs COMMAND ...       wormfs COMMAND --help       wormfs --version

WormFS: a distributed, erasure-coded file system.
"""
_EXAMPLES = """\
examples:
  wormfs dev up --dir /tmp/worm          a cluster of six nodes on this machine
  export WORMFS_CLUSTER=127.0.0.1:7400   the address it printed
  wormfs mount /mnt/wormfs --hard        use it with cp, tar, git, ...
  wormfs put -r photos /                 ... or without a mount
  wormfs status
exit codes: 0 done, 1 failed, 2 wrong usage or configuration, 3 cluster not reachable, 130 interrupted;
  status: 0 healthy, 4 degraded, 5 failed, 3 no master
"""


class _TopParser(Parser):
    """The parser of `wormfs` itself. Its help lists the commands in groups."""

    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        """The help with all commands, even those whose modules are not imported."""
        width = max(map(len, COMMANDS))
        lists = [
            "\n".join(
                [f"{group.title}:"]
                + [f"  {name.ljust(width)}  {summary}" for name, (_, summary) in group.commands.items()]
            )
            for group in GROUPS
        ]
        return "\n\n".join([_HEAD.rstrip(), *lists, _EXAMPLES])


def build_parser(called: str = "") -> argparse.ArgumentParser:
    """The parser with all options of command `called`, and only the names of the others. "": all options."""
    parser: argparse.ArgumentParser = _TopParser(prog="wormfs", epilog=_EXAMPLES, allow_abbrev=False)
    parser.add_argument("--version", action=VersionAction, nargs=0)
    subparsers: Subparsers = parser.add_subparsers(metavar="COMMAND", required=True, parser_class=Parser)
    wanted = [called] if called in COMMANDS else [] if called else list(COMMANDS)
    for module in dict.fromkeys(module_of(name) for name in wanted):
        module.add_parsers(subparsers)
    for name in COMMANDS:
        if name not in subparsers.choices:
            subparsers.add_parser(name, add_help=False)
    return parser


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line. Without a command, show all commands. `help ls` means `ls --help`."""
    if arguments[:1] == ["help"]:
        arguments = [*arguments[1:], "--help"]
    parser = build_parser(next((each for each in arguments if not each.startswith("-")), "-"))
    if not arguments:
        print(parser.format_help(), end="")
        parser.exit(2)
    if arguments[0].startswith("--") and arguments[0] not in ("--help", "--version"):
        parser.error(f"{arguments[0]} belongs after the command, as in: wormfs status {arguments[0]} ...")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; its exit code. Every failure is one line on standard error, never a traceback."""
    try:
        with _process_set_up():
            try:
                with importing():
                    parsed = _parse(sys.argv[1:] if arguments is None else arguments)
                code: int = parsed.run(parsed)
            finally:
                _flush_stdout()
    except BaseException as error:  # the last line of defence: what it was, in one line
        return _report(error)
    return code


class _TerminatedError(BaseException):
    """SIGTERM or SIGHUP: leave as with Ctrl-C, so that nothing half-done stays behind."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


def _terminate(number: int, frame: FrameType | None = None) -> NoReturn:
    raise _TerminatedError(number)


def _terminated(number: int, frame: FrameType | None) -> None:
    """An error within trio's own code abandons its tasks. One from a callback cancels them first."""
    with suppress(KeyError, AttributeError, RuntimeError):  # trio is not imported yet, or does not run
        lowlevel = sys.modules["trio.lowlevel"]
        if lowlevel.currently_ki_protected():
            lowlevel.current_trio_token().run_sync_soon(_terminate, number)
            signal.signal(number, _terminate)
            again = threading.Timer(_UNWIND_S, os.kill, (os.getpid(), number))
            again.daemon = True
            again.start()
            return
    _terminate(number)


@contextmanager
def _process_set_up() -> Iterator[None]:
    """Signals, logs and standard streams as a command line needs them."""
    # Only signals at their default: a parent process, such as nohup, has set the others on purpose.
    ours = [n for n in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(n) == signal.SIG_DFL]
    for number in ours:
        signal.signal(number, _terminated)
    logging.getLogger().addHandler(logging.NullHandler())  # what matters comes as an error, in one line
    # A closed standard descriptor would be given to the next file or socket that is opened.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(descriptor)
    sys.stdout = sys.stdout or open(os.devnull, "w", encoding="utf-8")  # noqa: SIM115 - for the process's life
    sys.stderr = sys.stderr or open(os.devnull, "w", encoding="utf-8")  # noqa: SIM115
    try:
        yield
    finally:
        for number in ours:
            signal.signal(number, signal.SIG_DFL)


def _report(error: BaseException) -> int:
    """Print the errors that a failure is made of; the exit code of the first."""
    leaves = list(_leaves(error))
    if any(isinstance(leaf, KeyboardInterrupt) for leaf in leaves):
        return _fail(["interrupted"], 128 + signal.SIGINT)
    for leaf in leaves:
        if isinstance(leaf, _TerminatedError):
            return _fail([f"ended by {signal.Signals(leaf.number).name}"], 128 + leaf.number)
    if any(isinstance(leaf, BrokenPipeError) for leaf in leaves):
        _silence_stdout()
        return 128 + signal.SIGPIPE
    leaf = leaves[0]
    if isinstance(leaf, SystemExit):
        raise leaf
    if isinstance(leaf, WormError):
        return _fail((leaf.message or type(leaf).__name__).rstrip("\n").split("\n"), leaf.exit_code)
    if isinstance(leaf, OSError):
        where = f"{leaf.filename}: " if leaf.filename is not None else ""
        return _fail([f"{where}{plain_reason(leaf)}"], 1)
    if os.environ.get("WORMFS_DEBUG"):
        raise error
    text = " ".join(str(leaf).split())
    return _fail(
        [f"internal error, please report it: {type(leaf).__name__}: {text} (WORMFS_DEBUG=1 shows where)"], 1
    )


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for part in error.exceptions:
            yield from _leaves(part)
    elif type(error).__name__ == "TrioInternalError" and error.__cause__ is not None:
        yield from _leaves(error.__cause__)
    else:
        yield error


def _fail(lines: Sequence[str], code: int) -> int:
    for line in lines:
        print(f"wormfs: {escaped(line)}", file=sys.stderr)
    return code


def _flush_stdout() -> None:
    """Flush now, where a full disk or a reader that went away is no traceback. Raises OSError."""
    try:
        sys.stdout.flush()
    except OSError:
        _silence_stdout()
        raise


def _silence_stdout() -> None:
    """Our output cannot be written any more: keep the interpreter's last flush from complaining."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


if __name__ == "__main__":
    sys.exit(main())
