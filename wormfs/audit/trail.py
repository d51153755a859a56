"""Writes the audit trail. Callers never wait: a thread takes the records to the disk.

A disk that is full or slow costs records, never an operation of the filesystem; the trail then says how many
records are missing.
"""

import errno
import fcntl
import logging
import os
import queue
from collections.abc import Mapping
from pathlib import Path

from wormfs.audit import files
from wormfs.audit.chain import REMOVED_THROUGH, START, ChainEnd, next_line
from wormfs.audit.records import AuditRecord, RecordKind, RepeatCounter, who_is
from wormfs.audit.sending import AuditSender
from wormfs.core.auth.access import Principal
from wormfs.core.repeats import RepeatFilter
from wormfs.core.wording import counted
from wormfs.system.clocks import wall_time_ns
from wormfs.system.waits import start_thread

FILE_BYTES = 16 << 20
"""A new file begins after this. Whole files are removed when the trail has its full size."""
WAITING_MAX = 10_000
"""Records in memory while the disk does not take them."""
_RETRY_S = 1.0
_COUNT_S = 5.0
_CLOSE_S = 2.0
log = logging.getLogger(__name__)


class Trail:
    """Takes records. This class drops them: for processes without a trail, and for tests."""

    def note(self, record: AuditRecord) -> None:
        """Take a record. Returns at once; may be called from any thread."""

    def add(
        self,
        kind: RecordKind,
        principal: Principal,
        what: str,
        result: str = "",
        details: Mapping[str, str | int] | None = None,
    ) -> None:
        """Note what a principal did now. `result`: why it failed."""
        self.note(
            AuditRecord(
                wall_time_ns(),
                kind,
                who_is(principal),
                what,
                principal.address,
                result,
                details=details or {},
            )
        )

    def refused(self, principal: Principal, what: str, why: str) -> None:
        """Note that a principal was refused something. Equal refusals are counted."""
        self.add(RecordKind.REFUSAL, principal, what, why)

    def logged_in(self, principal: Principal, what: str = "connected") -> None:
        """Note that an identity proved who it is. Equal logins are counted."""
        self.add(RecordKind.LOGIN, principal, what)

    def close(self) -> None:
        """Write what was taken; waits for a moment at most."""


NO_TRAIL = Trail()


class FileTrail(Trail):
    """A trail in files (audit/files.py), written by a thread of its own."""

    def __init__(
        self,
        folder: Path,
        node: str,
        *,
        keep_bytes: int,
        file_bytes: int = FILE_BYTES,
        sender: AuditSender | None = None,
    ) -> None:
        """`node`: the name that the records carry. `sender`: sends them on."""
        self.folder = folder
        self._node = node
        self._keep_bytes = keep_bytes
        self._file_bytes = min(file_bytes, keep_bytes // 2)
        self._sender = sender
        self._queue: queue.Queue[AuditRecord | None] = queue.Queue()
        self._lost = 0
        self._lock = -1
        self._file = -1
        self._length = 0  # of the file, up to the last whole record
        self._last = START
        self._waiting: list[AuditRecord] = []
        self._repeats = RepeatCounter()
        self._failing = RepeatFilter()
        self._ended = start_thread(self._run, "audit")

    def note(self, record: AuditRecord) -> None:
        """See Trail."""
        if self._queue.qsize() < WAITING_MAX:
            self._queue.put(record)
        else:
            self._lost += 1

    def close(self) -> None:
        """See Trail."""
        self._queue.put(None)
        self._ended.wait(_CLOSE_S)
        if self._sender is not None:
            self._sender.close()

    # --- the thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        ended = False
        while not ended:
            ended = self._take()
            self._waiting += self._repeats.due(wall_time_ns(), every=ended)
            del self._waiting[WAITING_MAX:]
            try:
                self._open()
                self._write()
            except OSError as error:
                if self._failing.is_news(str(error)):
                    log.error("the audit trail in %s cannot be written: %s", self.folder, error.strerror)
            else:
                if self._failing.ends():
                    log.info("the audit trail in %s is written again", self.folder)
        for descriptor in (self._file, self._lock):
            if descriptor >= 0:
                os.close(descriptor)

    def _take(self) -> bool:
        """Wait for records, and take all that there are. Returns whether the trail was closed."""
        timeout_s = _RETRY_S if self._waiting or self._lock < 0 else _COUNT_S if self._repeats.any else None
        try:
            record = self._queue.get(timeout=timeout_s)
            while record is not None:
                passed = self._repeats.passed(record)
                if passed is not None and len(self._waiting) < WAITING_MAX:
                    self._waiting.append(passed)
                elif passed is not None:
                    self._lost += 1
                record = self._queue.get_nowait()
        except queue.Empty:
            return False
        return True

    def _open(self) -> None:
        if self._lock >= 0:
            return
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        lock = os.open(self.folder / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise OSError(errno.EBUSY, "another node writes there; set audit.folder") from None
            for file in reversed(files.trail_files(self.folder)):
                self._last, length = files.last_end(file)
                if self._file < 0:
                    self._go_on(file, length)
                if self._last != START:
                    break
        except OSError:
            os.close(lock)
            raise
        self._lock = lock

    def _go_on(self, file: Path, length: int) -> None:
        """Append to the newest file, without what a power cut left half written."""
        self._file = os.open(file, os.O_WRONLY | os.O_CLOEXEC)
        self._length = length
        torn_bytes = os.fstat(self._file).st_size - length
        if torn_bytes:
            os.ftruncate(self._file, length)
            self._waiting.insert(
                0, self._own(f"{torn_bytes} bytes of an unfinished record removed at the start")
            )

    def _write(self) -> None:
        if self._lost:
            lost, self._lost = self._lost, 0
            self._waiting.append(
                self._own(f"{counted(lost, 'record')} lost: the disk did not take them in time")
            )
        if not self._waiting:
            return
        if self._file < 0 or self._length >= self._file_bytes or not os.fstat(self._file).st_nlink:
            self._begin_file()
        data = []
        last = self._last
        for record in self._waiting:
            line, last = next_line(last, self._node, record)
            data.append(line)
        self._append(b"".join(data), last)
        self._waiting.clear()
        if self._sender is not None:
            self._sender.wake()

    def _append(self, data: bytes, last: ChainEnd) -> None:
        """Write whole lines durably, or nothing."""
        try:
            written = 0
            while written < len(data):
                written += os.pwrite(self._file, data[written:], self._length + written)
            os.fdatasync(self._file)
        except OSError:
            os.ftruncate(self._file, self._length)
            raise
        self._length += len(data)
        self._last = last

    def _own(self, what: str, details: Mapping[str, str | int] | None = None) -> AuditRecord:
        return AuditRecord(
            wall_time_ns(), RecordKind.TRAIL, f"node/{self._node}", what, details=details or {}
        )

    def _begin_file(self) -> None:
        """Begin a new file, and remove the oldest ones if the trail has its full size."""
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        kept = files.trail_files(self.folder)
        sizes = [file.stat().st_size for file in kept]
        count = 0
        while count + 1 < len(kept) and sum(sizes[count:]) > self._keep_bytes - self._file_bytes:
            count += 1
        if count:
            through = files.first_number(kept[count]) - 1
            removed = self._own(f"old records removed, up to {through}", {REMOVED_THROUGH: through})
            line, last = next_line(self._last, self._node, removed)
            self._append(line, last)
        file = os.open(
            files.file_of(self.folder, self._last.number + 1),
            os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC,
            0o600,
        )
        if self._file >= 0:
            os.close(self._file)
        self._file, self._length = file, 0
        for old in kept[:count]:
            old.unlink()
