"""Builds of Python differ: conda-forge's lacks `os.pidfd_open`. system/linux.py makes such calls."""

import ast
import importlib
import sys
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


def test_this_python_has_every_name_that_the_source_takes_from_the_standard_library():
    root = Path(__file__).parents[2]
    files = [file for package in ("wormfs", "fuse_client") for file in (root / package).rglob("*.py")]
    used = set().union(*(used_names(file.read_bytes()) for file in files))
    assert ("os", "preadv") in used
    assert [each for each in used if not exists(*each)] == []
