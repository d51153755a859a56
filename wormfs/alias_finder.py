"""An import hook that makes the names in aliases.py work."""

import sys
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from operator import attrgetter
from pkgutil import resolve_name
from types import CodeType, ModuleType

from wormfs.aliases import MODULES, NAMES


def current_name(name: str) -> str:
    """The name that a module has now. A module that never moved keeps its name."""
    prefix = name
    while prefix and prefix not in MODULES:
        prefix = prefix.rpartition(".")[0]
    return current_name(MODULES[prefix] + name.removeprefix(prefix)) if prefix else name


class _AliasLoader(SourceFileLoader):
    """Gives the current module under its old name. `python -m` runs the current module's code."""

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[self.name] = import_module(current_name(self.name))

    def get_code(self, fullname: str) -> CodeType | None:
        return SourceFileLoader(fullname, self.path).get_code(fullname)


def _old_member(owner: type, new: str) -> object:
    """`new` is a member of the class, a path to a part's member, or a function that takes the object."""
    if ":" in new:
        return property(lambda self: partial(resolve_name(new), self))
    return property(attrgetter(new)) if "." in new else vars(owner)[new]


class _OldNamesLoader(SourceFileLoader):
    """Loads a module, and adds its old names."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        # Found on demand: some code lists what a module defines, and a name's new home may import this one.
        vars(module)["__getattr__"] = self._find
        for old, new in NAMES[self.name].items():
            class_name, _, member = old.rpartition(".")
            if class_name:
                owner = getattr(module, class_name)
                setattr(owner, member, _old_member(owner, new))

    def _find(self, name: str) -> object:
        new = NAMES[self.name].get(name)
        if new is None:
            raise AttributeError(f"module {self.name!r} has no attribute {name!r}")
        return resolve_name(new if ":" in new else f"{self.name}:{new}")


class AliasFinder:
    """An entry for `sys.meta_path`. It comes first: the usual finder would load a moved module twice."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """As importlib.abc.MetaPathFinder."""
        if not name.startswith(("wormfs.", "fuse_client.")):
            return None
        if name in NAMES:
            spec = PathFinder.find_spec(name, path)
            if spec is not None and spec.origin:
                spec.loader = _OldNamesLoader(name, spec.origin)
            return spec
        current = current_name(name)
        spec = None if current == name else find_spec(current)
        if spec is None or not spec.origin:
            return None
        is_package = spec.submodule_search_locations is not None
        return ModuleSpec(name, _AliasLoader(name, spec.origin), origin=spec.origin, is_package=is_package)
