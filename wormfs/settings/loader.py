"""A loader from YAML, environment and flags into frozen dataclasses, with every problem named.

A schema is a dataclass whose fields are made by `setting(kind, ...)` or `section(Schema)`.
Later sources win: defaults, file, environment, flags. All problems of all sources are collected
and raised as one ConfigError, a line each: where (file:line, variable or flag), what, and what
was expected. A field's key is its name without `_bytes` or `_s`: the value carries its own unit.
"""

import dataclasses
import difflib
import re
from collections.abc import Iterable, Mapping
from dataclasses import MISSING, dataclass, field
from pathlib import Path
from typing import Any

import yaml

from wormfs.core.errors import ConfigError
from wormfs.core.values.lists import split_commas
from wormfs.settings.kinds import ValueKind

_KIND = "wormfs.kind"
_REQUIRED = "wormfs.required"
_SECTION = "wormfs.section"
_SHORT = "wormfs.short"
_KEYS = "wormfs.keys"
_ORIGINS = "wormfs.origins"
_NO_BREAK_SPACE = re.compile(r"^[ -]*(?:\w+: *)?\xa0", re.MULTILINE)
_YAML_1_1_NUMBER = re.compile(r"[-+]?(0[0-9_]+|.*:.*)")
"""PyYAML would read 010 as 8, and 1:30 as 90. The kinds get such numbers as they were typed."""


@dataclass(frozen=True, slots=True)
class Short:
    """A section in one value, as `policy: 4+2`: `kind` gives a value for each of `keys`."""

    kind: ValueKind
    keys: tuple[str, ...]


def setting(
    kind: ValueKind, *, default: Any = MISSING, required: bool = False, keys: tuple[str, ...] = ()
) -> Any:
    """A field of a schema. Without `default` it must be given; `required` demands it be not empty.

    `keys`: for a setting that was renamed, its current key and then the old ones, which stay valid.
    """
    metadata = {_KIND: kind, _REQUIRED: required or default is MISSING, _KEYS: keys}
    default = () if kind.many and default is MISSING else default
    return field(default=default, repr=not kind.is_secret, metadata=metadata)


def section(schema: type[Any], short: Short | None = None) -> Any:
    """A field that is a nested mapping, itself a schema whose fields all have defaults."""
    return field(default_factory=schema, metadata={_SECTION: schema, _SHORT: short})


def origins() -> Any:
    """A field that is no setting. It gets the dotted name of each given setting, and where it was given."""
    return field(default=(), compare=False, repr=False, metadata={_ORIGINS: True})


@dataclass(frozen=True, slots=True)
class Override:
    """A value from a flag: `path` names the setting, `source` the flag, as in `--listen`."""

    path: tuple[str, ...]
    value: object
    source: str


@dataclass(frozen=True, slots=True)
class _Found:
    """A value with where it came from."""

    value: object
    where: str


class _Sources:
    """What the sources gave, by dotted path, and what was wrong with it."""

    def __init__(self, file: str) -> None:
        self.file = file
        self.found: dict[tuple[str, ...], _Found] = {}
        self.lines: dict[tuple[str, ...], int] = {}  # of sections
        self.problems: list[str] = []

    def problem(self, where: str, what: str) -> None:
        self.problems.append(f"{where}: {what}")

    def give(self, path: tuple[str, ...], kind: ValueKind | Short, value: object, where: str) -> None:
        """Take a value. It replaces those of earlier sources."""
        if isinstance(kind, ValueKind):
            self.found[path] = _Found(value, where)
            return
        try:
            values = kind.kind.parse(value)
        except (ValueError, TypeError) as error:
            self.problem(where, f"{_dotted(path)}: {kind.kind.complaint(value, error)}")
        else:
            for key, each in zip(kind.keys, values, strict=True):
                self.found[(*path, key)] = _Found(each, where)

    def place(self, path: tuple[str, ...]) -> str:
        """Where the section `path` stands."""
        line = self.lines.get(path)
        return (f"{self.file}:{line}" if line else self.file) or "settings"


def load[Schema](
    schema: type[Schema],
    *,
    file: Path | None,
    environment: Mapping[str, str] | None = None,
    prefix: str = "",
    strict_environment: bool = True,
    overrides: Iterable[Override] = (),
) -> Schema:
    """Read a schema from a YAML file (None: no file), variables that begin with `prefix`, and flags.

    A setting `policy: {k: 4}` is the variable PREFIX + `POLICY_K`. With `strict_environment` an
    unknown variable with the prefix is a problem. Raises ConfigError, one line for each problem.
    """
    sources = _Sources(str(file) if file else "")
    kinds, current = dict(_leaves(schema, ())), _old_paths(schema)
    if file is not None:
        root = _compose(file, sources)
        if sources.problems:
            raise ConfigError("\n".join(sources.problems))  # missing settings do not matter now
        if root is not None:
            _walk(root, schema, (), sources)
    if prefix:
        variables = {
            prefix + "_".join(name).upper(): path
            for name, path in ({each: each for each in kinds} | current).items()
        }
        _read_environment(kinds, variables, environment or {}, prefix, sources, strict=strict_environment)
    for given in overrides:
        override = dataclasses.replace(given, path=current.get(given.path, given.path))
        if override.path not in kinds:
            name = _dotted(override.path)
            sources.problem(override.source, f"unknown setting {name}{_suggest(name, map(_dotted, kinds))}")
            continue
        kind = kinds[override.path]
        sources.give(override.path, kind, _as_list(kind, override.value), override.source)
    made = _build(schema, (), sources)
    if made is None or sources.problems:
        raise ConfigError("\n".join(sources.problems))
    return made


def read_secret(file: Path, key: str) -> str:
    """The password or token in a file. `key`: the setting that names the file. Raises ConfigError."""
    try:
        text = file.read_text(encoding="utf-8").rstrip("\r\n")
    except OSError as error:
        raise ConfigError(f"{key} {file} cannot be read: {error.strerror}") from None
    except UnicodeDecodeError:
        raise ConfigError(f"{key} {file} is not UTF-8 text") from None
    if not text:
        raise ConfigError(f"{key} {file} is empty; it holds the password")
    return text


def key_of(name: str) -> str:
    """The key in YAML of a schema's field `name`."""
    return name.removesuffix("_bytes").removesuffix("_s")


def setting_names(schema: type[Any]) -> list[str]:
    """The dotted names of all settings."""
    return [_dotted(path) for path, _ in _leaves(schema, ())]


def current_name(schema: type[Any], name: str) -> str:
    """The dotted name of a setting that may have been renamed."""
    path = tuple(name.split("."))
    return _dotted(_old_paths(schema).get(path, path))


def kind_of(schema: type[Any], name: str) -> ValueKind:
    """The kind of the setting with this dotted name."""
    key, _, rest = name.partition(".")
    metadata = _field(schema, key).metadata
    kind: ValueKind = kind_of(metadata[_SECTION], rest) if rest else metadata[_KIND]
    return kind


def field_of(config: object, name: str) -> tuple[str, Any]:
    """The field's name and the value of the setting with this dotted name."""
    key, _, rest = name.partition(".")
    item = _field(type(config), key)
    value = getattr(config, item.name)
    return field_of(value, rest) if rest else (item.name, value)


def parsed(schema: type[Any], name: str, value: object) -> Any:
    """The value of one setting, read as that of a flag. Raises ConfigError."""
    kind = kind_of(schema, name)
    try:
        return kind.parse(_as_list(kind, value))
    except (ValueError, TypeError) as error:
        raise ConfigError(f"{name}: {kind.complaint(value, error)}") from None


def overlaid[Schema](
    config: Schema, values: Mapping[str, object], path: tuple[str, ...] = ()
) -> tuple[Schema, list[str]]:
    """A copy with some results of `parsed`, by dotted name, and the problems.

    A section that would break a rule over several settings stays as it was, and is a problem.
    """
    changes, problems = {}, []
    for item in _fields(type(config)):
        here = (*path, _keys_of(item)[0])
        if _dotted(here) in values:
            changes[item.name] = values[_dotted(here)]
        elif any(name.startswith(f"{_dotted(here)}.") for name in values):
            changes[item.name], found = overlaid(getattr(config, item.name), values, here)
            problems += found
    try:
        return dataclasses.replace(config, **changes) if changes else config, problems  # type: ignore[type-var]
    except ConfigError as error:
        return config, [*problems, f"{_name(path)}{error.message}"]


def _fields(schema: type[Any]) -> list[dataclasses.Field[Any]]:
    """Its settings and sections."""
    return [item for item in dataclasses.fields(schema) if _ORIGINS not in item.metadata]


def _field(schema: type[Any], key: str) -> dataclasses.Field[Any]:
    return next(item for item in _fields(schema) if _keys_of(item)[0] == key)


def _keys_of(item: dataclasses.Field[Any]) -> tuple[str, ...]:
    """The current key of a field, then its old ones."""
    return item.metadata.get(_KEYS) or (key_of(item.name),)


def _old_paths(schema: type[Any], path: tuple[str, ...] = ()) -> dict[tuple[str, ...], tuple[str, ...]]:
    """The current path of each setting that was renamed, by its old path."""
    found: dict[tuple[str, ...], tuple[str, ...]] = {}
    for item in _fields(schema):
        key, *old = _keys_of(item)
        found |= {(*path, each): (*path, key) for each in old}
        if _SECTION in item.metadata:
            found |= _old_paths(item.metadata[_SECTION], (*path, key))
    return found


def _as_list(kind: ValueKind | Short, value: object) -> object:
    """Variables and flags have no lists, so every comma in them separates items."""
    return (
        split_commas(value) if isinstance(kind, ValueKind) and kind.many and isinstance(value, str) else value
    )


def _leaves(schema: type[Any], path: tuple[str, ...]) -> Iterable[tuple[tuple[str, ...], ValueKind | Short]]:
    for item in _fields(schema):
        if _SECTION in item.metadata:
            if item.metadata[_SHORT]:
                yield (*path, _keys_of(item)[0]), item.metadata[_SHORT]
            yield from _leaves(item.metadata[_SECTION], (*path, _keys_of(item)[0]))
        else:
            yield (*path, _keys_of(item)[0]), item.metadata[_KIND]


def _compose(file: Path, sources: _Sources) -> yaml.Node | None:
    try:
        text = file.read_text(encoding="utf-8")
    except OSError as error:
        sources.problem(str(file), f"cannot be read: {error.strerror}; name another file")
        raise ConfigError("\n".join(sources.problems)) from error
    except UnicodeDecodeError as error:
        sources.problem(str(file), f"is not UTF-8 text (byte {error.start})")
        return None
    if pasted := _NO_BREAK_SPACE.search(text):  # YAML would take it as a letter of a key or a value
        line = text.count("\n", 0, pasted.end()) + 1
        sources.problem(f"{file}:{line}", "has a no-break space, as web pages use: replace it with a space")
        return None
    try:
        return yaml.compose(text, Loader=yaml.SafeLoader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        why = error.problem or error.context or ""
        why = "it has a tab: indent with spaces" if "character '\\t'" in why else why
        sources.problem(f"{file}:{line}", f"is not valid YAML: {why}")
    except yaml.YAMLError as error:
        sources.problem(str(file), f"is not valid YAML: {' '.join(str(error).split())}")
    return None


def _walk(node: yaml.Node, schema: type[Any], path: tuple[str, ...], sources: _Sources) -> None:
    file = sources.file
    where = f"{file}:{node.start_mark.line + 1}"
    fields = {_keys_of(item)[0]: item for item in _fields(schema)}
    if not isinstance(node, yaml.MappingNode):
        if isinstance(node, yaml.ScalarNode) and node.tag.endswith(":null"):
            return
        sources.problem(where, f"{_name(path)}expected a mapping with some of {', '.join(sorted(fields))}")
        return
    seen: dict[str, int] = {}
    current = _old_paths(schema)
    for key_node, value_node in node.value:
        line = key_node.start_mark.line + 1
        key = key_node.value if isinstance(key_node, yaml.ScalarNode) else "?"
        key = current.get((key,), (key,))[0]
        here = f"{file}:{line}"
        if key in seen:
            sources.problem(here, f"{_dotted((*path, key))} is given twice, first in line {seen[key]}")
            continue
        seen[key] = line
        item = fields.get(key)
        if item is None:
            sources.problem(here, f"unknown key {_dotted((*path, key))}{_suggest(key, fields)}")
        elif _SECTION in item.metadata:
            sources.lines[(*path, key)] = line
            is_one_value = isinstance(value_node, yaml.ScalarNode) and not value_node.tag.endswith(":null")
            if is_one_value and item.metadata[_SHORT]:
                sources.give((*path, key), item.metadata[_SHORT], value_node.value, here)
            else:
                _walk(value_node, item.metadata[_SECTION], (*path, key), sources)
        else:
            try:
                sources.found[(*path, key)] = _Found(_construct(value_node), here)
            except yaml.YAMLError:
                sources.problem(here, f"{_dotted((*path, key))}: expected {item.metadata[_KIND].expected}")


def _construct(node: yaml.Node) -> object:
    if isinstance(node, yaml.SequenceNode) and all(isinstance(each, yaml.ScalarNode) for each in node.value):
        return [_construct(each) for each in node.value]
    is_number = isinstance(node, yaml.ScalarNode) and node.tag.endswith((":int", ":float"))
    if is_number and _YAML_1_1_NUMBER.fullmatch(node.value):
        return node.value
    loader = yaml.SafeLoader("")
    try:
        value: object = loader.construct_document(node)
    except ValueError as error:  # such as the date 2024-13-45
        raise yaml.YAMLError(str(error)) from error
    finally:
        loader.dispose()
    return value


def _suggest(key: str, known: Iterable[str]) -> str:
    names = sorted(known)
    near = difflib.get_close_matches(key.lower(), names, n=1, cutoff=0.6)
    if near:
        return f"; did you mean {near[0]}?"
    return f"; known keys: {', '.join(names)}"


def _dotted(path: tuple[str, ...]) -> str:
    return ".".join(path)


def _name(path: tuple[str, ...]) -> str:
    return f"{_dotted(path)}: " if path else ""


def _read_environment(
    kinds: dict[tuple[str, ...], ValueKind | Short],
    variables: Mapping[str, tuple[str, ...]],
    environment: Mapping[str, str],
    prefix: str,
    sources: _Sources,
    *,
    strict: bool,
) -> None:
    for variable in sorted(environment):
        if not variable.startswith(prefix):
            continue
        path = variables.get(variable)
        if path is not None:
            value = _as_list(kinds[path], environment[variable])
            sources.give(path, kinds[path], value, f"environment {variable}")
        elif strict:
            near = difflib.get_close_matches(variable, variables, n=1, cutoff=0.6)
            hint = f"; did you mean {near[0]}?" if near else ""
            sources.problem(f"environment {variable}", f"names no setting{hint}")


def _build[Schema](schema: type[Schema], path: tuple[str, ...], sources: _Sources) -> Schema | None:
    values: dict[str, Any] = {}
    sound = True
    for item in _fields(schema):
        here = (*path, _keys_of(item)[0])
        if _SECTION in item.metadata:
            values[item.name] = _build(item.metadata[_SECTION], here, sources)
            sound = sound and values[item.name] is not None
            continue
        kind: ValueKind = item.metadata[_KIND]
        given = sources.found.get(here)
        if given is None or (given.value is None and not item.metadata[_REQUIRED]):
            if item.metadata[_REQUIRED]:
                sources.problem(sources.place(path), f"{_dotted(here)} is missing; expected {kind.expected}")
                sound = False
            continue
        try:
            values[item.name] = kind.parse(given.value)
        except (ValueError, TypeError) as error:
            sources.problem(given.where, f"{_dotted(here)}: {kind.complaint(given.value, error)}")
            sound = False
        else:
            if item.metadata[_REQUIRED] and kind.many and not values[item.name]:
                sources.problem(given.where, f"{_dotted(here)}: expected {kind.expected}, not an empty one")
                sound = False
    if not sound:
        return None
    for item in dataclasses.fields(schema):  # type: ignore[arg-type]
        if _ORIGINS in item.metadata:
            found = sources.found.items()
            values[item.name] = tuple(
                (_dotted(key), each.where) for key, each in found if each.value is not None
            )
    try:
        return schema(**values)
    except ConfigError as error:  # a rule over several settings, raised by __post_init__
        keys = [(*path, _keys_of(item)[0]) for item in _fields(schema) if item.name in values]
        places = [sources.found[key].where for key in keys if key in sources.found]
        where = places[0] if places and path not in sources.lines else sources.place(path)
        named = sources.found.get((*path, re.split("[: ]", error.message)[0]))
        sources.problem(named.where if named and not path else where, f"{_name(path)}{error.message}")
        return None
