"""What all commands do alike: `--json`, `--yes`, and several ids.

tests/unit/cli/test_habits.py holds every command to these habits.
"""

import argparse
import sys
from collections.abc import Callable, Iterable

from wormfs.cli.output import print_json
from wormfs.cli.parsing import OLDER
from wormfs.core.errors import InvalidError, UnavailableError, WormError

SEE_API = "for programs; the fields are in docs/reference/api.md"
"""The help of `--json` where the reference has the fields."""


def add_json(*parsers: argparse.ArgumentParser, text: str = "for programs") -> None:
    """Give commands `--json`."""
    for parser in parsers:
        parser.add_argument("--json", action="store_true", help=text)


def add_yes(parser: argparse.ArgumentParser, text: str, *, alias: str = "") -> None:
    """Give a command `--yes`. `alias`: a released flag of the same meaning."""
    parser.add_argument("--yes", action="store_true", help=text)
    if alias:
        parser.add_argument(alias, dest="yes", action="store_true", help=f"{OLDER}the same as --yes")


def types_yes() -> bool:
    """Ask for a confirmation on the terminal."""
    print("Type yes to go on: ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() == "yes"


def confirm_cluster_name(name: str, given: str | None = None) -> None:
    """Ask for the cluster's name unless one is `given`. Raises InvalidError if it is another."""
    if given is None:
        print(f"To go on, type the cluster's name ({name}): ", end="", file=sys.stderr, flush=True)
        given = sys.stdin.readline().strip()
    if given != name:
        raise InvalidError(f"that is not the cluster's name, {name}: nothing was changed")


def report(arguments: argparse.Namespace, plain: object, *lines: str) -> int:
    """Print a command's result: `plain` with --json, else the lines. Returns the exit code 0."""
    if arguments.json:
        print_json(plain)
    elif lines:
        print(*lines, sep="\n")
    return 0


def for_each[Id: (str, int)](ids: Iterable[Id], act: Callable[[Id], object]) -> int:
    """Call `act` once for each id. Returns the exit code 0, or raises the errors of all ids as one.

    As with rm(1), a refused id does not stop the others, so an interrupted command can be run again.
    """
    errors: list[WormError] = []
    for each in dict.fromkeys(ids):
        try:
            act(each)
        except WormError as error:
            errors.append(error)
            if isinstance(error, UnavailableError):  # each further id would wait for the cluster, too
                break
    if len(errors) > 1:
        joined = WormError("\n".join(dict.fromkeys(error.message for error in errors)))
        raise UnavailableError(joined.message) if isinstance(errors[-1], UnavailableError) else joined
    if errors:
        raise errors[0]
    return 0


def report_each[Id: (str, int)](
    arguments: argparse.Namespace, ids: Iterable[Id], act: Callable[[Id], str], key: str = "removed"
) -> int:
    """As `for_each`, and print the text that `act` returns. With --json: `{key: [the ids that worked]}`."""
    return report_results(arguments, ids, lambda each: (each, act(each)), key)


def report_results[Id: (str, int)](
    arguments: argparse.Namespace, ids: Iterable[Id], act: Callable[[Id], tuple[object, str]], key: str
) -> int:
    """As `report_each`, but `act` returns what --json lists in place of the id, and the text."""
    done: list[object] = []

    def act_and_tell(each: Id) -> None:
        plain, text = act(each)
        done.append(plain)
        if not arguments.json:
            print(text, flush=True)

    try:
        return for_each(ids, act_and_tell)
    finally:
        if arguments.json:
            print_json({key: done})
