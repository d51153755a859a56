"""Prints each name such as `os.pidfd_open` that the installed source uses, and the running Python lacks."""

import ast
import importlib
import sys
import sysconfig
from pathlib import Path


def used_names(source):
    """The (module, name) pairs that a file takes from the standard library."""
    nodes = list(ast.walk(ast.parse(source)))
    modules = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    used = set()
    for node in nodes:
        if isinstance(node, ast.ImportFrom):
            used |= {(node.module, alias.name) for alias in node.names}
        elif isinstance(node, ast.Attribute) and getattr(node.value, "id", None) in modules:
            used.add((node.value.id, node.attr))
    return {(module, name) for module, name in used if module in sys.stdlib_module_names}


def exists(module, name):
    try:
        return hasattr(importlib.import_module(module), name) or importlib.import_module(f"{module}.{name}")
    except ImportError:
        return False


if __name__ == "__main__":
    installed = Path(sysconfig.get_path("platlib"))
    files = [file for package in ("wormfs", "fuse_client") for file in (installed / package).rglob("*.py")]
    assert files
    for file in files:
        for module, name in used_names(file.read_bytes()):
            if not exists(module, name):
                print(f"{file.relative_to(installed)}: {module}.{name}")
