"""The messages between a mount's supervisor, its processes, and `wormfs mount --upgrade`.

A supervisor runs for as long as its mount, so it may be of an older release than the others. Fields may be
added to a message; none may change its meaning.
"""

import dataclasses
import json
import os
import select
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress
from enum import StrEnum

from wormfs.core.errors import ERRORS_BY_NAME, WormError

LEAVE_S = 20.0
"""For the old process of an upgrade to flush the dirty data that its journal does not have."""
TAKEOVER_S = 60.0
"""Programs wait at most so long for a new process. An upgrade has as long to get one ready."""
_MESSAGE_MAX_BYTES = 1 << 16
_TEXT_MAX = 4096
_NOTIFY_RESEND = struct.pack("=IiQ", 16, 7, 0)  # struct fuse_out_header


class Word(StrEnum):
    """What a message says."""

    UPGRADE = "upgrade"  # from the command; `text` is the Python of the new process
    PREPARED = "prepared"  # from a new process: it has reached the cluster
    LEAVE = "leave"  # to the old process
    LEFT = "left"  # its last message
    GO = "go"  # to the new process: the journal is free; `text` is the mount's device number
    SERVING = "serving"  # from a process, and then to the command
    ENDING = "ending"  # from a process: the mount is over
    FAILED = "failed"  # from a process, or to the command


@dataclasses.dataclass(frozen=True, slots=True)
class Message:
    """One message. The counts are those since the mount began."""

    word: str
    text: str = ""
    error: str = ""  # the name of its class
    pid: int = 0
    pause_s: float = 0.0
    upgrades: int = 0
    crashes: int = 0
    lost_files: int = 0
    is_hard: bool = False

    @classmethod
    def of_error(cls, error: WormError) -> Message:
        """The message FAILED."""
        return cls(Word.FAILED, error.message[:_TEXT_MAX], type(error).__name__)

    def as_error(self) -> WormError:
        """The error of the message FAILED."""
        return ERRORS_BY_NAME.get(self.error, WormError)(self.text)


class Channel:
    """One end of a connection of the type SOCK_SEQPACKET."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self.fileno = connection.fileno
        self.close = connection.close
        self.descriptors: list[int] = []
        """Those that came with the last message."""

    def send(self, message: Message, descriptors: Sequence[int] = ()) -> None:
        """Send a message, unless the other side has ended."""
        with suppress(OSError):
            socket.send_fds(self._connection, [json.dumps(dataclasses.asdict(message)).encode()], descriptors)

    def receive(self) -> Message | None:
        """Wait for a message. None: the other side has ended, or sent something else."""
        try:
            data, self.descriptors, _, _ = socket.recv_fds(self._connection, _MESSAGE_MAX_BYTES, 1)
            given = json.loads(data)
            return Message(
                **{each.name: given[each.name] for each in dataclasses.fields(Message) if each.name in given}
            )
        except OSError, ValueError, TypeError:
            return None


def is_connected(device: int) -> bool:
    """Whether the mount of a FUSE device still exists. Afterwards another one may have its device number."""
    errors = select.poll()
    errors.register(device, select.POLLERR)
    return not errors.poll(0)


def resend_requests(device: int) -> None:
    """Make the kernel queue all unanswered requests again. Does nothing before Linux 6.9."""
    with suppress(OSError):
        os.write(device, _NOTIFY_RESEND)
