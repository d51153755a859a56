"""Changes `disks` in the text of a node.yaml, and leaves all other lines and comments as they are. Pure."""

import json
import re
from collections.abc import Sequence
from pathlib import Path

import yaml

from wormfs.core.errors import ConfigError
from wormfs.settings.kinds import FOLDERS

_PLAIN = re.compile(r"/[\w/.@+=-]*", re.ASCII)


def with_disk(text: str, path: Path) -> str:
    """The text with one more disk at the end of the list. Raises ConfigError."""
    value, items = _setting(text)
    if not _is_block(value):
        return _as_flow(text, value, [*(item.value for item in items), str(path)])
    end = _line_end(text, items[-1])
    line = f"{' ' * value.start_mark.column}- {_quoted(str(path))}\n"
    return text[:end].removesuffix("\n") + "\n" + line + text[end:]


def without_disk(text: str, path: Path) -> str:
    """The text without a disk. A range that has it, such as `d{1..6}`, is written out. Raises ConfigError."""
    value, items = _setting(text)
    if not _is_block(value):
        return _as_flow(text, value, [each for item in items for each in _rest(item, path)])
    for item in reversed(items):
        if (rest := _rest(item, path)) != [item.value]:
            start = text.rfind("\n", 0, item.start_mark.index) + 1
            lines = "".join(f"{' ' * value.start_mark.column}- {_quoted(each)}\n" for each in rest)
            text = text[:start] + lines + text[_line_end(text, item) :]
    return text


def _setting(text: str) -> tuple[yaml.Node, list[yaml.Node]]:
    root = yaml.compose(text, Loader=yaml.SafeLoader)
    for key, value in root.value if isinstance(root, yaml.MappingNode) else ():
        if key.value == "disks" and value.value:
            return value, value.value if isinstance(value, yaml.SequenceNode) else [value]
    raise ConfigError("it has no `disks`: the node has them from a flag or a variable, so change them there")


def _is_block(value: yaml.Node) -> bool:
    return isinstance(value, yaml.SequenceNode) and not value.flow_style


def _rest(item: yaml.Node, path: Path) -> list[str]:
    """What is left of an item of the list without the path."""
    paths = FOLDERS.parse(item.value)
    left = [str(each) for each in paths if each.absolute() != path]
    return left if len(left) < len(paths) else [item.value]


def _line_end(text: str, item: yaml.Node) -> int:
    return text.find("\n", item.end_mark.index) + 1 or len(text)


def _as_flow(text: str, value: yaml.Node, items: Sequence[str]) -> str:
    return f"{text[: value.start_mark.index]}[{', '.join(map(_quoted, items))}]{text[value.end_mark.index :]}"


def _quoted(item: str) -> str:
    return item if _PLAIN.fullmatch(item) else json.dumps(item, ensure_ascii=False)
