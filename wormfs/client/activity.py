"""Counts the operations of a client that is no mount, for `wormfs top`. A mount counts those of its kernel.

The counts go to the master with each renewal of the session, so they cost no message of their own.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from time import perf_counter
from typing import Any

from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import WormError
from wormfs.core.timings import Timing
from wormfs.metrics.process import ProcessFigures
from wormfs.rpc.link_meter import LinkMeter

_OPERATIONS = (
    *(
        "lookup",
        "resolve",
        "readdir",
        "readlink",
        "make_node",
        "link",
        "unlink",
        "rmdir",
        "rename",
        "publish",
    ),
    *("getattr", "setattr", "getxattr", "listxattrs", "setxattr", "removexattr", "statfs"),
    *("create", "make_unnamed", "open", "release", "read", "write", "flush", "fsync", "sync"),
    *("allocate", "seek", "copy_range"),
)


class _Counts:
    def __init__(self, link: LinkMeter, *, is_process: bool) -> None:
        self._link = link
        self._is_process = is_process
        self._timings = defaultdict[str, Timing](Timing)
        self._figures = ProcessFigures(self._timings)
        self._read_bytes = self._written_bytes = 0

    def counted(self, name: str, operation: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        timing, reads, writes = self._timings[name], name == "read", name == "write"

        async def count(*arguments: Any, **options: Any) -> Any:
            began_s = perf_counter()
            try:
                result = await operation(*arguments, **options)
            except WormError as error:
                timing.note_error(error.errno)
                raise
            finally:
                timing.add(perf_counter() - began_s)
            if reads:
                self._read_bytes += len(result)
            elif writes:
                self._written_bytes += result
            return result

        return count

    def counted_now(self, read_now: Callable[..., Any]) -> Callable[..., Any]:
        timing = self._timings["read"]

        def count(handle: Any, offset_bytes: int, length_bytes: int, others_wait: Any) -> Any:
            began_s = perf_counter()
            found = read_now(handle, offset_bytes, length_bytes, others_wait)
            if found is not None:
                timing.add(perf_counter() - began_s)
                self._read_bytes += len(found)
            return found

        return count

    def report(self) -> bytes:
        sample = self._figures.activity(self._read_bytes, self._written_bytes, self._link)
        if not self._is_process:
            sample.cpu_s = sample.memory_bytes = 0
        return sample.SerializeToString()


def count_activity(filesystem: FileSystem, *, is_process: bool) -> None:
    """Count from now on. Call it before the client's operations are handed to anybody.

    `is_process`: the process's time and memory are this client's. A server has many clients.
    """
    counts = _Counts(filesystem.peers.meter, is_process=is_process)
    for name in _OPERATIONS:
        setattr(filesystem, name, counts.counted(name, getattr(filesystem, name)))
    filesystem.read_now = counts.counted_now(filesystem.read_now)
    filesystem.session.link.report_activity = counts.report
