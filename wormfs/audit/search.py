"""Finds records in a node's trail."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from wormfs.audit import files
from wormfs.audit.chain import read_line, record_time_text


@dataclass(frozen=True, slots=True)
class AuditQuery:
    """Which records somebody asks for. What is empty does not matter."""

    path: str = ""
    """They name this file or directory, or something below it."""
    identity: str = ""
    """As records name it: `client/laptop`, `uid 1000`. `user/anna` also is who uses an API key of anna's."""
    since_ns: int = 0
    """Not older than this, in nanoseconds since 1970 UTC."""
    limit: int = 0
    """So many of the newest; 0: all."""
    until_ns: int = 0
    """Not newer than this; 0: no limit."""

    def names(self, path: str) -> bool:
        """Whether the path is the wanted one, or below it."""
        wanted = "/" + self.path.strip("/")
        return not self.path or path == wanted or path.startswith(wanted.rstrip("/") + "/")

    def is_by(self, who: str) -> bool:
        """Whether somebody is the wanted identity."""
        return not self.identity or who == self.identity or who.startswith(f"{self.identity}/")


def newest_first(folder: Path, wanted: AuditQuery, before: int = 0) -> Iterator[str]:
    """The wanted records of a trail, as JSON, from new to old. `before`: only older ones than this number."""
    since = record_time_text(wanted.since_ns)
    return islice(_wanted(folder, wanted, since, before), wanted.limit or None)


def _wanted(folder: Path, wanted: AuditQuery, since: str, before: int) -> Iterator[str]:
    until = record_time_text(wanted.until_ns) if wanted.until_ns else ""
    for path in reversed(files.trail_files(folder)):
        if before and files.first_number(path) >= before:
            continue
        data = b""
        with suppress(FileNotFoundError):  # removed meanwhile: it was the oldest one
            data = path.read_bytes()
        for line in reversed(data[: data.rfind(b"\n") + 1].splitlines()):
            if wanted.identity.encode() not in line:
                continue  # most lines need no parser
            fields = read_line(line)
            if fields is None or (before and fields["number"] >= before):
                continue
            if fields.get("time", "") < since:
                return
            if until and fields.get("time", "") > until:
                continue
            if wanted.is_by(fields.get("who", "")) and wanted.names(fields.get("path", "")):
                yield line.decode()
