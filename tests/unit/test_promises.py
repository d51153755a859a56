"""`make test` runs at least one round of every test that docs/reference/durability.md relies on."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
NAMED = sorted(
    set(re.findall(r"`(tests/\S+\.py)`", (ROOT / "docs/reference/durability.md").read_text("utf-8")))
)


def left_out(source):
    """The tests of a module of which `make test` runs no case."""
    found = []
    for node in ast.parse(source).body:
        if isinstance(node, ast.Assign) and "pytest.mark.unsampled" in ast.unparse(node):
            found += [target.id for target in node.targets if target.id == "pytestmark"]
        elif "pytest.mark.unsampled" in map(ast.unparse, getattr(node, "decorator_list", ())):
            found.append(node.name)
    return found


@pytest.mark.parametrize("name", NAMED)
def test_no_test_of_a_promise_is_left_out(name):
    assert left_out((ROOT / name).read_text("utf-8")) == []


def test_a_test_that_is_left_out_is_noticed():
    assert len(NAMED) > 15
    source = "pytestmark = [pytest.mark.unsampled]\n@pytest.mark.unsampled\ndef test_it(): pass"
    assert left_out(source) == ["pytestmark", "test_it"]
