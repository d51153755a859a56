"""Changes settings in the text of a YAML file, and leaves all other lines and comments as they are. Pure."""

from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

import yaml

from wormfs.core.errors import ConfigError
from wormfs.settings.kinds import FOLDERS


def with_settings(text: str, settings: Mapping[str, object]) -> str:
    """The text with these values for top-level keys. Raises ConfigError."""
    for key, value in settings.items():
        root = _root(text)
        line = f"{key}: {_flow(value)}"
        found = next((pair for pair in root.value if pair[0].value == key), None) if root else None
        if root is not None and root.flow_style:
            text = yaml.safe_dump({**yaml.safe_load(text), key: value}, sort_keys=False, allow_unicode=True)
        elif found is None:
            text = f"{text.removesuffix(chr(10))}\n{line}\n".removeprefix("\n")
        elif yaml.safe_load(text)[key] != value:
            text = text[: found[0].start_mark.index] + line + text[_end(found[1]) :]
    return text


def with_values(text: str, keys: Collection[str], changed: Callable[[str], str]) -> str:
    """The text with the values of these keys, at any depth, as `changed` returns them. Raises ConfigError."""
    root = _root(text)
    scalars = {
        each.start_mark.index: each for key, each in (_scalars(root, "") if root else ()) if key in keys
    }
    for start, scalar in sorted(scalars.items(), reverse=True):
        if (value := changed(scalar.value)) != scalar.value:
            text = text[:start] + _flow(value) + text[scalar.end_mark.index :]
    return text


def with_disk(text: str, path: Path) -> str:
    """The text with one more disk at the end of `disks`. Raises ConfigError."""
    items, indent = _disks(text)
    if indent is None:
        return with_settings(text, {"disks": [*(item.value for item in items), str(path)]})
    end = _line_end(text, items[-1])
    return text[:end].removesuffix("\n") + f"\n{indent}- {_flow(str(path))}\n" + text[end:]


def without_disk(text: str, path: Path) -> str:
    """The text without a disk. A range that has it, such as `d{1..6}`, is written out. Raises ConfigError."""
    items, indent = _disks(text)
    if indent is None:
        return with_settings(text, {"disks": [each for item in items for each in _rest(item, path)]})
    for item in reversed(items):
        if (rest := _rest(item, path)) != [item.value]:
            start = text.rfind("\n", 0, item.start_mark.index) + 1
            lines = "".join(f"{indent}- {_flow(each)}\n" for each in rest)
            text = text[:start] + lines + text[_line_end(text, item) :]
    return text


def _disks(text: str) -> tuple[list[yaml.Node], str | None]:
    """The items of `disks`, and their indentation if each has a line of its own."""
    root = _root(text)
    for key, value in root.value if root else ():
        if key.value == "disks" and value.value:
            if not isinstance(value, yaml.SequenceNode):
                return [value], None
            return value.value, None if value.flow_style else " " * value.start_mark.column
    raise ConfigError("it has no `disks`: the node has them from a flag or a variable, so change them there")


def _rest(item: yaml.Node, path: Path) -> list[str]:
    """What is left of an item of `disks` without the path."""
    paths = FOLDERS.parse(item.value)
    left = [str(each) for each in paths if each.absolute() != path]
    return left if len(left) < len(paths) else [item.value]


def _line_end(text: str, item: yaml.Node) -> int:
    return text.find("\n", item.end_mark.index) + 1 or len(text)


def _root(text: str) -> yaml.MappingNode | None:
    try:
        root = yaml.compose(text, Loader=yaml.SafeLoader)
    except yaml.YAMLError as error:
        raise ConfigError(" ".join(str(error).split())) from None
    if root is not None and not isinstance(root, yaml.MappingNode):
        raise ConfigError("the file has no settings, such as `name: value`")
    return root


def _flow(value: object) -> str:
    """Dumped inside a list, so that the text is right inside of brackets, too."""
    text = yaml.safe_dump(
        [value], default_flow_style=True, sort_keys=False, width=1 << 20, allow_unicode=True
    )
    return text.strip()[1:-1]


def _end(node: yaml.Node) -> int:
    """A block's own end lies behind the comments that follow it."""
    if isinstance(node, yaml.CollectionNode) and not node.flow_style:
        return _end(node.value[-1][1] if isinstance(node, yaml.MappingNode) else node.value[-1])
    return int(node.end_mark.index)


def _scalars(node: yaml.Node, key: str) -> Iterator[tuple[str, yaml.ScalarNode]]:
    if isinstance(node, yaml.ScalarNode):
        yield key, node
    elif isinstance(node, yaml.MappingNode):
        for name, value in node.value:
            yield from _scalars(value, str(name.value))
    else:
        for each in node.value:
            yield from _scalars(each, key)
