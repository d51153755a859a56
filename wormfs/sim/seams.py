"""Replaces an attribute for a while. This is how the outside world is faked."""

import builtins
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


@contextmanager
def replaced(owner: Any, name: str, value: Any) -> Iterator[Any]:
    """In this block, `owner.name` is `value`. Yields the original. A module may lack a builtin's name."""
    missing = object()
    original = getattr(owner, name, missing) if hasattr(builtins, name) else getattr(owner, name)
    setattr(owner, name, value)
    try:
        yield original
    finally:
        if original is missing:
            delattr(owner, name)
        else:
            setattr(owner, name, original)
