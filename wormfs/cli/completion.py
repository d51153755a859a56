"""`wormfs completion bash|zsh|fish`: prints a completion script, made from the parsers of all commands."""

import argparse
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from wormfs.cli.parsing import Subparsers, command, is_alias, parsers_below

_INSTALL = (
    "wormfs completion bash > /etc/bash_completion.d/wormfs",
    "wormfs completion zsh > /usr/local/share/zsh/site-functions/_wormfs",
    "wormfs completion fish > ~/.config/fish/completions/wormfs.fish",
)


@dataclass(frozen=True, slots=True)
class Option:
    """An option. `flags`: such as `-r` and `--recursive`. `choices`: its possible values; empty: any text."""

    flags: tuple[str, ...]
    text: str
    takes_value: bool
    choices: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Level:
    """The words and options that may follow the command in `at`, such as `/members/list`."""

    at: str
    words: dict[str, str] = field(default_factory=dict)  # commands, actions or choices -> summary
    options: list[Option] = field(default_factory=list)


def add_parsers(subparsers: Subparsers) -> None:
    """Add `completion`."""
    parser = command(subparsers, "completion", _completion, examples=_INSTALL)
    parser.add_argument("shell", choices=sorted(_SCRIPTS), metavar="SHELL", help="bash, fish or zsh")


def _completion(arguments: argparse.Namespace) -> int:
    from wormfs.cli.main import build_parser  # noqa: PLC0415 - imports the modules of all commands

    print(_SCRIPTS[arguments.shell](list(levels(build_parser()))), end="")
    return 0


def levels(parser: argparse.ArgumentParser, at: str = "") -> Iterator[Level]:
    """The levels of a parser and of all commands and actions below it."""
    level = Level(at)
    below: dict[str, argparse.ArgumentParser] = {}
    for action in parser._actions:
        if action.help == argparse.SUPPRESS or is_alias(action.help):
            continue
        text = (action.help or "").replace("%%", "%")
        choices = tuple(map(str, action.choices or ()))
        if action.option_strings:
            takes_value = action.nargs != 0
            level.options.append(Option(tuple(action.option_strings), text, takes_value, choices))
        elif isinstance(action, argparse._SubParsersAction):
            below = parsers_below(parser)
            level.words.update({name: found.description or "" for name, found in below.items()})
        else:
            level.words.update(dict.fromkeys(choices, ""))
    yield level
    for name, found in below.items():
        yield from levels(found, f"{at}/{name}")


def _quoted(text: str) -> str:
    """Quote text for any of the shells. They escape ' differently, so a typographic one replaces it."""
    return "'" + text.replace("\\", "").replace("'", "\N{RIGHT SINGLE QUOTATION MARK}") + "'"


def _known(found: Sequence[Level]) -> str:
    return "|".join(level.at for level in found if level.at)


def bash_script(found: Sequence[Level]) -> str:
    """The script for bash. It completes commands, options and their choices, and else file names."""
    cases, values = [], []
    for level in found:
        flags = [flag for option in level.options for flag in option.flags]
        cases.append(
            f"    {_quoted(level.at)}) words='{' '.join(level.words)}' options='{' '.join(flags)}' ;;"
        )
        for option in level.options:
            if option.choices:
                names = "|".join(f"{level.at}:{flag}" for flag in option.flags)
                values.append(f"    {names}) words='{' '.join(option.choices)}' ;;")
    return "\n".join(
        [
            "# bash completion for wormfs, made by `wormfs completion bash`",
            "_wormfs() {",
            "  local at= word words= options= current=${COMP_WORDS[COMP_CWORD]}",
            '  for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do',
            f"    case $at/$word in {_known(found)}) at=$at/$word ;; esac",
            "  done",
            "  case $at in",
            *cases,
            "  esac",
            "  case $at:${COMP_WORDS[COMP_CWORD-1]} in",
            *values,
            "  esac",
            "  [[ $current == -* ]] && words=$options",
            '  COMPREPLY=($(compgen -W "$words" -- "$current"))',
            "}",
            "complete -o default -F _wormfs wormfs",
            "",
        ]
    )


def zsh_script(found: Sequence[Level]) -> str:
    """The script for zsh, which also shows a summary of each word."""

    def described(word: str, text: str) -> str:
        return _quoted(f"{word}:{text}")

    cases = []
    for level in found:
        words = " ".join(described(*each) for each in level.words.items())
        options = " ".join(described(flag, option.text) for option in level.options for flag in option.flags)
        cases.append(f"    {_quoted(level.at)}) found=({words}) options=({options}) ;;")
    values = [
        f"    {level.at}:{flag}) found=({' '.join(option.choices)}) ;;"
        for level in found
        for option in level.options
        for flag in option.flags
        if option.choices
    ]
    return "\n".join(
        [
            "#compdef wormfs",
            "# zsh completion for wormfs, made by `wormfs completion zsh`",
            "_wormfs() {",
            "  local at= word; local -a found options",
            "  for word in ${words[2,CURRENT-1]}; do",
            f"    case $at/$word in {_known(found)}) at=$at/$word ;; esac",
            "  done",
            "  case $at in",
            *cases,
            "  esac",
            "  case $at:${words[CURRENT-1]} in",
            *values,
            "  esac",
            "  if [[ ${words[CURRENT]} == -* ]]; then _describe option options",
            "  elif (( $#found )); then _describe command found",
            "  else _files; fi",
            "}",
            'if [[ $funcstack[1] == _wormfs ]]; then _wormfs "$@"; else compdef _wormfs wormfs; fi',
            "",
        ]
    )


def fish_script(found: Sequence[Level]) -> str:
    """The script for fish: one line for each word."""
    lines = [
        "# fish completion for wormfs, made by `wormfs completion fish`",
        "function __wormfs_at",
        "  set -l at ''",
        "  for word in (commandline -opc)[2..-1]",
        f"    contains -- $at/$word {_known(found).replace('|', ' ')}; and set at $at/$word",
        "  end",
        '  test "$at" = "$argv[1]"',
        "end",
    ]
    for level in found:
        here = f"complete -c wormfs -n '__wormfs_at \"{level.at}\"'"
        lines += [f"{here} -f -a {word} -d {_quoted(text)}" for word, text in level.words.items()]
        for option in level.options:
            flags = " ".join(
                f"-l {flag[2:]}" if flag.startswith("--") else f"-s {flag[1:]}" for flag in option.flags
            )
            if option.takes_value:
                choices = _quoted(" ".join(option.choices))
                flags += f" -x -a {choices}" if option.choices else " -r"
            lines.append(f"{here} {flags} -d {_quoted(option.text)}")
    return "\n".join([*lines, ""])


_SCRIPTS = {"bash": bash_script, "fish": fish_script, "zsh": zsh_script}
