"""Changes settings in the text of a YAML file, and leaves all other lines and comments as they are. Pure."""

from collections.abc import Callable, Collection, Iterator, Mapping

import yaml

from wormfs.core.errors import ConfigError


def with_settings(text: str, settings: Mapping[str, object]) -> str:
    """The text with these values for top-level keys. Raises ConfigError."""
    for key, value in settings.items():
        root = _root(text)
        line = f"{key}: {_flow(value)}"
        found = next((pair for pair in root.value if pair[0].value == key), None) if root else None
        if root is not None and root.flow_style:
            text = yaml.safe_dump({**yaml.safe_load(text), key: value}, sort_keys=False)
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
    return yaml.safe_dump([value], default_flow_style=True, sort_keys=False, width=1 << 20).strip()[1:-1]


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
