"""Spare copies of small files that a node cannot do without, such as a disk's identity or a key.

The files keep their formats, and admins and earlier releases may replace them. So a difference from the spare
counts as damage only if the file is still the same inode, and either nobody has written it since, or the
difference looks like no edit: one flipped bit, zeros, or a missing end other than whole PEM blocks.

File `NAME.spare`, little endian: u64 inode, u64 inode generation, i64 mtime in ns, the content, u32 CRC32.
"""

import fcntl
import os
import re
import struct
import threading
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from wormfs.system import damage
from wormfs.system.durable import spare_name, write_file

_HEADER = struct.Struct("<QQq")
_CRC = struct.Struct("<I")
_FS_IOC_GETVERSION = 0x80087601
_PEM_END = re.compile(rb"-----END [A-Z0-9 ]+-----\s*\Z")
_keeping: dict[Path, threading.Lock] = {}  # one for each file, so that a frozen disk holds up no other


class _Version(NamedTuple):
    inode: int
    generation: int
    mtime_ns: int
    content: bytes


def read(path: Path) -> bytes:
    """The content of a file, which is restored from its spare if it is damaged. Raises OSError."""
    return _sound_version(path).content


def restore(path: Path) -> None:
    """As `read`, for a file that something else will read, and that may be missing."""
    with suppress(OSError):
        read(path)


def keep(path: Path) -> None:
    """Restore a damaged file, or bring its spare up to date. Blocks. Raises OSError."""
    spare = path.with_name(spare_name(path.name))
    with _keeping.setdefault(path, threading.Lock()):
        try:
            version = _sound_version(path)
        except FileNotFoundError:
            spare.unlink(missing_ok=True)
            return
        if version != _spare_of(path):
            packed = _HEADER.pack(*version[:3]) + version.content
            write_file(spare, packed + _CRC.pack(crc32(packed)), mode=0o600)


def is_outdated(path: Path) -> bool:
    """Whether a file has changed since its spare was written. Reads neither. Blocks. Raises OSError."""
    changed_ns, kept_ns = (_mtime_ns(path.with_name(name)) for name in (path.name, spare_name(path.name)))
    return changed_ns > kept_ns or (kept_ns > 0 and not changed_ns)


def _mtime_ns(path: Path) -> int:
    try:
        return path.stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def remove(path: Path) -> None:
    """Remove a file and its spare, if they exist. Raises OSError."""
    path.unlink(missing_ok=True)
    path.with_name(spare_name(path.name)).unlink(missing_ok=True)


def _sound_version(path: Path) -> _Version:
    with path.open("rb") as file:
        generation, content, status = bytes(8), file.read(), os.fstat(file.fileno())
        with suppress(OSError):  # not every file system has generations
            generation = fcntl.ioctl(file, _FS_IOC_GETVERSION, generation)
        found = _Version(status.st_ino, int.from_bytes(generation, "little"), status.st_mtime_ns, content)
        spare = _spare_of(path)
        if spare is None or not _is_damaged(found, spare) or not _is_of_owner(path, status.st_uid):
            return found
        damage.note(path, "it differs from its spare copy")
        # In place and through the descriptor: a newer file that has replaced this one meanwhile must stay.
        with suppress(OSError), open(f"/proc/self/fd/{file.fileno()}", "rb+", buffering=0) as same:
            same.write(spare.content)
            same.truncate(len(spare.content))
            os.fsync(same.fileno())
        return spare


def _is_of_owner(path: Path, uid: int) -> bool:
    """Root also reads these files. A link and a spare of the node's user must not make it write elsewhere."""
    with suppress(OSError):
        return os.geteuid() != 0 or path.with_name(spare_name(path.name)).stat().st_uid in (0, uid)
    return False


def _spare_of(path: Path) -> _Version | None:
    with suppress(OSError):
        data = path.with_name(spare_name(path.name)).read_bytes()
        packed = data[: -_CRC.size]
        if len(packed) >= _HEADER.size and data[-_CRC.size :] == _CRC.pack(crc32(packed)):
            return _Version._make((*_HEADER.unpack_from(packed), packed[_HEADER.size :]))
    return None


def _is_damaged(found: _Version, spare: _Version) -> bool:
    if found.content == spare.content or (found.inode, found.generation) != (spare.inode, spare.generation):
        return False
    if found.mtime_ns == spare.mtime_ns:
        return True
    if spare.content.startswith(found.content) and _PEM_END.search(found.content):
        return False  # a CA that an admin has removed must not be trusted again
    pairs = zip(found.content, spare.content, strict=False)
    flipped_bits = sum((new ^ old).bit_count() for new, old in pairs if new)
    return flipped_bits <= 1 and not any(found.content[len(spare.content) :])
