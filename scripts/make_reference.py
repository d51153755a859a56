"""A hook of MkDocs: adds the reference pages for commands, settings and the Python library to the site."""

import argparse
import html
import inspect
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

import wormfs
from wormfs.cli import main, node
from wormfs.cli.parsing import parsers_below

ROOT = Path(__file__).resolve().parent.parent
_LINKED = ("config/node.yaml", "config/nginx.conf", "config/nginx-s3.conf", "examples/store_a_file.py")
"""Files outside docs/ that pages link to. The site gets copies."""


def _block(text: str, language: str = "text") -> str:
    return f"```{language}\n{text.rstrip()}\n```"


def _help(parser: argparse.ArgumentParser) -> Iterator[str]:
    yield f"{'###' if parser.prog.count(' ') > 1 else '##'} {parser.prog}"
    yield _block(parser.format_help())
    for each in parsers_below(parser).values():
        yield from _help(each)


def commands() -> Iterator[str]:
    """The help of every command."""
    os.environ["COLUMNS"] = "100"
    yield "# All commands"
    yield from _help(main.build_parser())
    yield from _help(node.build_parser())


def settings() -> Iterator[str]:
    """The example files, which explain every setting."""
    yield "# All settings"
    for name in ("node.yaml", "client.yaml"):
        yield f"## {name}"
        yield _block((ROOT / "config" / name).read_text(encoding="utf-8"), "yaml")


def _described(level: str, name: str, value: Any) -> Iterator[str]:
    yield f"{level} {name}"
    if inspect.isfunction(value) or hasattr(value, "__dataclass_fields__"):
        signature = re.sub(r"\(self(, )?", "(", str(inspect.signature(value)))
        yield _block(name + re.sub(r"\b(wormfs|collections)[\w.]*\.", "", signature), "python")
    yield html.escape(inspect.getdoc(value) or "", quote=False)


def library() -> Iterator[str]:
    """The public names of the package, with their methods."""
    yield "# The Python library"
    for name in sorted(wormfs.__all__, key=lambda name: name[0].isupper()):
        value = getattr(wormfs, name)
        yield from _described("##", name, value)
        for member, method in vars(value).items() if inspect.isclass(value) else ():
            if inspect.isfunction(method) and not member.startswith("_"):
                yield from _described("###", member, method)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the generated pages, and the linked files."""
    for name, page in (("commands", commands), ("settings", settings), ("python", library)):
        files.append(File.generated(config, f"reference/{name}.md", content="\n\n".join(page())))
    for name in _LINKED:
        files.append(File.generated(config, name, abs_src_path=str(ROOT / name)))
    return files


def on_page_markdown(markdown: str, **_: object) -> str:
    """Point links that leave docs/ at the copies."""
    return re.sub(r"\]\(\.\./(\.\./(config|examples)/)", r"](\1", markdown)
