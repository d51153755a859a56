"""The one tree walker. It keeps its own stack, so the depth of a tree is limited by memory only.

Copies (cp, put, get), clones, snapshot diffs and streams, and the rescue all go depth first by it, and set a
directory's attributes after its entries. What they do with an entry differs on purpose. A copy has a user's
rights, and stops at the first error. A clone runs in the master, and moves no bytes. A stream may repeat any
record. The rescue trusts no name, and goes on after errors.
"""

from collections.abc import Generator, Iterator
from types import GeneratorType
from typing import TypeAlias, TypeVar, cast

T = TypeVar("T")

Visit = Generator["Visit"]
"""The work on one directory. It yields a visit where a recursive function would call itself."""
Search: TypeAlias = Generator["Search[T]" | T]
"""A visit that also yields items, for a caller that works on them. That caller may await in between."""


def walk(top: Visit) -> None:
    """Run a visit and all that it yields, depth first.

    As with recursion, a visit goes on when the one that it yielded has ended, and gets that one's exception.
    """
    for _ in items_of(top):
        pass


def items_of[T](top: Search[T]) -> Iterator[T]:
    """As `walk`, and gives the items in the order in which they are yielded."""
    stack = [top]
    failure: Exception | None = None
    try:
        while stack:
            try:
                below = next(stack[-1]) if failure is None else stack[-1].throw(failure)
            except StopIteration:
                stack.pop()
                failure = None
            except Exception as error:
                stack.pop()
                if not stack:
                    raise
                failure = error
            else:
                failure = None
                if isinstance(below, GeneratorType):
                    stack.append(below)
                else:
                    yield cast(T, below)
    finally:
        while stack:
            stack.pop().close()
