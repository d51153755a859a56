"""Sends the records of a trail on to a syslog server, in a thread of its own.

The thread reads the records from the trail's files, and a small file says which was sent last. So a receiver
that is slow, or away for days, costs no memory and delays nobody, and gets everything later. Records that a
broken connection may have swallowed are sent again: their numbers tell.
"""

import errno
import fcntl
import json
import logging
import os
import select
import socket
import struct
import termios
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from wormfs.audit import files
from wormfs.audit.chain import read_line
from wormfs.core.repeats import RepeatFilter
from wormfs.core.wording import counted
from wormfs.system.durable import write_file
from wormfs.system.waits import Latch, start_thread

_FACILITY = 13 << 3  # "log audit" of RFC 5424
_SEVERITIES = {"refusal": 4, "trail": 5}  # warning, notice; else informational
_BATCH = 500
_TIMEOUT_S = 10.0
_RETRY_S = 5.0
_CLOSE_S = 1.0
log = logging.getLogger(__name__)


class AuditSender:
    """Sends what is written from now on, and what was not sent yet."""

    def __init__(self, folder: Path, address: str, node: str, *, retry_s: float = _RETRY_S) -> None:
        """`address`: `host:port` gets lines of RFC 5424 over TCP, `unix:/path` is a local syslog."""
        self._folder = folder
        self._address = address
        self._node = node
        self._retry_s = retry_s
        self._news = threading.Event()
        self._over = Latch()
        self._socket: socket.socket | None = None
        self._failing = RepeatFilter()
        self._ended = start_thread(self._run, "audit sender")

    def wake(self) -> None:
        """There are new records."""
        self._news.set()

    def close(self) -> None:
        """Send the rest if the receiver takes it at once."""
        self._over.set()
        self._news.set()
        self._ended.wait(_CLOSE_S)

    # --- the thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        while True:
            self._news.clear()
            ended = self._over.is_set
            try:
                self._send_all()
                if self._failing.ends():
                    log.info("%s takes the audit records again", self._address)
                failed = False
            except (OSError, ValueError) as error:
                self._drop_connection()
                if self._failing.is_news(str(error)):
                    log.warning("the audit records cannot be sent to %s: %s", self._address, error)
                failed = True
            if ended:
                self._drop_connection()
                return
            if failed:
                self._over.wait(self._retry_s)
            else:
                self._news.wait()

    def _send_all(self) -> None:
        sent = self._sent()
        lines = files.behind(self._folder, sent)
        while batch := list(islice(lines, _BATCH)):
            first = read_line(batch[0])
            if first is not None and first["number"] > sent + 1:
                log.warning(
                    "%s removed before %s took them",
                    counted(first["number"] - sent - 1, "audit record"),
                    self._address,
                )
            if self._socket is None:
                self._socket = self._connect()
            for message in self._messages(batch):
                self._socket.sendall(message)
            self._wait_taken(self._socket)
            last = read_line(batch[-1])
            sent = last["number"] if last is not None else sent + len(batch)
            self._note_sent(sent)

    def _sent(self) -> int:
        """The number of the last record that was sent. With a new receiver it is the newest one there is."""
        with suppress(FileNotFoundError, ValueError, KeyError):
            found = json.loads((self._folder / "sent").read_bytes())
            if found["to"] == self._address:
                return int(found["number"])
        number = 0
        for file in files.trail_files(self._folder)[-1:]:
            number = max(files.first_number(file) - 1, files.last_end(file)[0].number)
        self._note_sent(number)
        return number

    def _note_sent(self, number: int) -> None:
        self._folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        content = json.dumps({"to": self._address, "number": number}).encode()
        write_file(self._folder / "sent", content, mode=0o600)

    # --- the connection -----------------------------------------------------------------------

    def _connect(self) -> socket.socket:
        if not self._address.startswith("unix:"):
            host, _, port = self._address.rpartition(":")
            made = socket.create_connection((host.strip("[]"), int(port)), _TIMEOUT_S)
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(_TIMEOUT_S * 1000))
            return made
        path = self._address.removeprefix("unix:")
        for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
            made = socket.socket(socket.AF_UNIX, kind)
            made.settimeout(_TIMEOUT_S)
            try:
                made.connect(path)
            except OSError as error:
                made.close()
                if error.errno != errno.EPROTOTYPE:
                    raise
            else:
                return made
        raise OSError(errno.EPROTOTYPE, f"{path} is no socket of a syslog")

    def _messages(self, batch: list[bytes]) -> Iterator[bytes]:
        assert self._socket is not None
        local = self._socket.family == socket.AF_UNIX
        end = b"" if self._socket.type == socket.SOCK_DGRAM else b"\n"
        for line in batch:
            fields = read_line(line) or {}
            priority = _FACILITY | _SEVERITIES.get(fields.get("kind", ""), 6)
            if local:
                head = f"<{priority}>wormfs-audit[{os.getpid()}]: "
            else:
                at = fields.get("time", "-")
                head = f"<{priority}>1 {at} {self._node.replace(' ', '-')} wormfs-audit {os.getpid()} - - "
            yield head.encode("ascii", "replace") + line + end

    def _wait_taken(self, connection: socket.socket) -> None:
        """Return when the receiver's kernel has everything. Raises OSError when it does not take it."""
        until = time.monotonic() + _TIMEOUT_S
        while struct.unpack("i", fcntl.ioctl(connection, termios.TIOCOUTQ, b"\0" * 4))[0]:
            if time.monotonic() > until:
                raise TimeoutError("it does not take them in time")
            time.sleep(0.01)
        poll = select.poll()
        poll.register(connection, select.POLLIN)
        if connection.type == socket.SOCK_STREAM and poll.poll(0) and not connection.recv(1 << 16):
            raise ConnectionResetError(errno.ECONNRESET, "it closed the connection")

    def _drop_connection(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
