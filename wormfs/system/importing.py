"""Makes the start of a process cheaper."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def importing() -> Iterator[None]:
    """For the block that imports a program's modules: the garbage collector never looks at what they make.

    Imports make many objects and no garbage. Looking through them takes a fifth of the time of a start.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
