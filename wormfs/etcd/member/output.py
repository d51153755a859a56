"""The log file of a managed etcd member: kept short, and read for why the member died."""

import json
import os
import re
import shutil
from pathlib import Path

LOG_BYTES = 16 << 20
_TAIL_BYTES = 16 << 10
_SHOWN_LINES = 3
_SHOWN_CHARACTERS = 300
_REMOVED = "permanently removed from the cluster"
_ADVICE = {
    "no space left on device": "free some space on the file system of {folder}",
    "address already in use": "another process listens there: end it, or choose another address",
    "invalid downgrade": "this etcd is older than the cluster's: name a newer one in metadata.binary",
}
_CRASH_BYTES = 1 << 20  # a crash prints the stacks of all goroutines after its cause
_PANIC = re.compile(r'panic: |fatal error: |{"level":"panic"')
_OF_DATA = re.compile(
    r"\b(wal|walpb|snap|snapshot|crc|checksum|corrupt\w*|database|backend|bolt|mvcc|proto|unmarshal|EOF)\b",
    re.I,
)
_OF_MACHINE = re.compile(
    "no space left|quota exceeded|read-only file system|permission denied|not permitted|too many open files"
    "|out of memory|cannot allocate|newosproc|already in use|already locked|downgrade"
)


def bound(log_file: Path, limit_bytes: int = LOG_BYTES) -> None:
    """Copy a log over its limit to a file `.old`, then empty it; etcd goes on appending to it.

    Lines that etcd writes in between are lost. Errors of the disk are ignored: other code reports them.
    """
    try:
        if log_file.stat().st_size > limit_bytes:
            try:
                shutil.copyfile(log_file, log_file.with_name(f"{log_file.name}.old"))
            finally:
                os.truncate(log_file, 0)
    except OSError:
        pass


def length(log_file: Path) -> int:
    """The log's length in bytes; 0 when there is no log."""
    try:
        return log_file.stat().st_size
    except OSError:
        return 0


def says_removed(log_file: Path, since: int = 0) -> bool:
    """True if the member ended because it was removed from the cluster for good."""
    try:
        return any(_REMOVED in line for line in _tail(log_file, since))
    except OSError:
        return False


def damage(log_file: Path, since: int = 0) -> str:
    """The words with which the member died, if they point at its data and not at its machine; else empty."""
    try:
        lines = _tail(log_file, since, _CRASH_BYTES)
    except OSError:
        return ""
    for line in lines:
        if _PANIC.match(line) or (line.startswith('{"level":"fatal"') and _OF_DATA.search(_complaint(line))):
            said = _complaint(line) or line
            return "" if _OF_MACHINE.search(said) else said[:_SHOWN_CHARACTERS]
    return ""


def last_words(log_file: Path, since: int = 0) -> str:
    """The last warnings and errors behind offset `since`, in one line, with what to do where we know."""
    try:
        lines = _tail(log_file, since)
    except OSError as error:
        return f"its log cannot be read: {error.strerror}"
    worst = [text for line in lines if (text := _complaint(line))]
    said = worst[-_SHOWN_LINES:] or [line.strip() for line in lines if line.strip()][-1:]
    advice = [
        text.format(folder=log_file.parent) for sign, text in _ADVICE.items() if any(sign in w for w in worst)
    ]
    return "; ".join([*(text[:_SHOWN_CHARACTERS] for text in said), *advice]) or "its log says nothing"


def _tail(log_file: Path, since: int, most_bytes: int = _TAIL_BYTES) -> list[str]:
    with log_file.open("rb") as log:
        end = log.seek(0, os.SEEK_END)
        log.seek(max(0, end - most_bytes, since if since <= end else 0))  # shorter: it was emptied since
        return log.read().decode(errors="replace").splitlines()


def _complaint(line: str) -> str:
    """A line of zap's JSON from warning up, short; '' for all else."""
    try:
        fields = json.loads(line)
        if fields["level"] in ("debug", "info"):
            return ""
        return ": ".join(str(fields[name]) for name in ("msg", "error") if fields.get(name))
    except (ValueError, KeyError, TypeError):
        return ""
