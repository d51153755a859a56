"""WormFS, a distributed file system. `connect` gives programs its files without a mount.

with wormfs.connect() as fs, fs.open("/notes.txt", "w") as file:
    file.write("hello")
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING

from wormfs.alias_finder import AliasFinder

if TYPE_CHECKING:
    from wormfs.fs.async_file import AsyncFile
    from wormfs.fs.async_filesystem import AsyncFileSystem
    from wormfs.fs.blocking import BlockingFileSystem, connect
    from wormfs.fs.connecting import connect_async
    from wormfs.fs.entries import DirEntry
    from wormfs.fs.errors import FileChangedError
    from wormfs.fs.watching import Change

__all__ = [
    "AsyncFile",
    "AsyncFileSystem",
    "BlockingFileSystem",
    "Change",
    "DirEntry",
    "FileChangedError",
    "connect",
    "connect_async",
]
_MODULES = ("errors", "entries", "watching", "async_file", "async_filesystem", "connecting", "blocking")

sys.meta_path.insert(0, AliasFinder())

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Import the library at its first use: every command and every node imports this package, too."""
        if name in __all__:
            for module in _MODULES:
                if found := getattr(import_module(f"wormfs.fs.{module}"), name, None):
                    globals()[name] = found
                    return found
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
