"""Write man pages from the parsers of the commands, and from the commented example configurations.

usage: make_man_pages.py FOLDER      the pages go to FOLDER/man1, man5 and man8; the format is that of man(7)
"""

import argparse
import os
import re
import sys
import time
from collections.abc import Iterable, Iterator
from importlib.metadata import version
from pathlib import Path

from wormfs.cli import main as wormfs
from wormfs.cli import mount_helper, node
from wormfs.cli.commands import GROUPS, summary_of
from wormfs.cli.parsing import parsers_below

CONFIG = Path(__file__).resolve().parent.parent / "config"
_ESCAPES = str.maketrans({"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"})


def _text(plain: str) -> str:
    """Text that roff shows as it is, even if a line begins with a dot."""
    return re.sub(r"^\.", r"\\&.", plain.translate(_ESCAPES), flags=re.MULTILINE)


def _verbatim(plain: str) -> list[str]:
    return [".EX", _text(plain.rstrip()), ".EE"]


def _entry(name: str, meaning: str) -> list[str]:
    return [".TP", rf"\fB{_text(name)}\fR", _text(meaning) or r"\&"]


def _leaves(parser: argparse.ArgumentParser) -> list[argparse.ArgumentParser]:
    """The parsers of a command's actions; the command's own parser if it has no actions."""
    return [leaf for each in parsers_below(parser).values() for leaf in _leaves(each)] or [parser]


def _usage(parser: argparse.ArgumentParser) -> list[str]:
    arguments = " ".join(parser.format_usage().partition(parser.prog)[2].split())
    return [f'.SY "{_text(parser.prog)}"', _text(arguments), ".YS"]


def _details(parser: argparse.ArgumentParser) -> Iterator[str]:
    """The description, arguments and examples of one parser."""
    formatter = argparse.HelpFormatter(parser.prog)
    yield _text(parser.description or "")
    for action in parser._actions:
        is_listed = not isinstance(action, argparse._HelpAction | argparse._SubParsersAction)
        if is_listed and action.help != argparse.SUPPRESS:
            meaning = formatter._expand_help(action) if action.help else ""
            yield from _entry(formatter._format_action_invocation(action), meaning)
    if parser.epilog:
        yield from [".PP", *_verbatim(parser.epilog)]


def _command(parser: argparse.ArgumentParser) -> Iterator[str]:
    yield ".SH SYNOPSIS"
    for leaf in _leaves(parser):
        yield from _usage(leaf)
    yield ".SH DESCRIPTION"
    yield from _details(parser)
    for leaf in _leaves(parser) if parsers_below(parser) else ():
        yield f".SS {_text(leaf.prog)}"
        yield from _details(leaf)


def _overview(parser: argparse.ArgumentParser) -> Iterator[str]:
    yield from [".SH SYNOPSIS", *_usage(parser), ".SH COMMANDS"]
    for group in GROUPS:
        yield f".SS {group.title.capitalize()}"
        for name in group.commands:
            yield from _entry(f"wormfs-{name}(1)", summary_of(name))
    yield from [".SH NOTES", *_verbatim(parser.epilog or "")]


def _page(file_name: str, summary: str, body: Iterable[str]) -> tuple[str, str]:
    name, _, section = file_name.rpartition(".")
    day = time.strftime("%F", time.gmtime(float(os.environ.get("SOURCE_DATE_EPOCH", time.time()))))
    others = [
        "wormfs(1)",
        "wormfs-client.yaml(5)",
        "wormfs-node.yaml(5)",
        "mount.wormfs(8)",
        "wormfs-node(8)",
    ]
    lines = [
        f'.TH {_text(name.upper())} {section} {day} "WormFS {version("wormfs")}" "WormFS Manual"',
        *(".nh", ".ad l", ".SH NAME", _text(f"{name} - {summary}")),
        *body,
        ".SH SEE ALSO",
        _text(", ".join(other for other in others if other != f"{name}({section})")),
        *(".PP", "The guides are in /usr/share/doc/wormfs/docs."),
    ]
    return file_name, "\n".join(lines) + "\n"


def pages() -> Iterator[tuple[str, str]]:
    """The file name and the content of each page."""
    top = wormfs.build_parser()
    yield _page("wormfs.1", "use and run a distributed, erasure-coded file system", _overview(top))
    for name, parser in parsers_below(top).items():
        yield _page(f"wormfs-{name}.1", summary_of(name), _command(parser))
    yield _page("wormfs-node.8", "the server of WormFS", _command(node.build_parser()))
    yield _page("mount.wormfs.8", "mount WormFS", _command(mount_helper.mount_parser()))
    yield _page("umount.fuse.wormfs.8", "unmount WormFS", _command(mount_helper.unmount_parser()))
    for kind in ("node", "client"):
        example = _verbatim((CONFIG / f"{kind}.yaml").read_text(encoding="utf-8"))
        yield _page(f"wormfs-{kind}.yaml.5", f"the settings of a WormFS {kind}", [".SH SETTINGS", *example])


def main() -> None:
    """Write all pages."""
    for name, content in pages():
        path = Path(sys.argv[1], f"man{name[-1]}", name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content, encoding="utf-8")


if __name__ == "__main__":
    main()
