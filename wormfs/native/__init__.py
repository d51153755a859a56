"""The data threads: a C library that moves file bytes without the GIL (docs/design/data-threads.md).

`library` is None where it could not be built. Python then does the same work.
"""

try:
    from wormfs.native import library
except ImportError:
    library = None  # type: ignore[assignment]

__all__ = ["library"]
