"""Reads the entries of a tar archive in order, in bounded memory.

`tarfile` decodes each header. Its own loop is not used: that reads extended headers of any length, and takes
a damaged header for the end of the archive.
"""

import bz2
import tarfile
import zlib
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import NamedTuple, Protocol

import trio

from wormfs.core.errors import S3Error
from wormfs.core.objects.documents import integer, not_implemented
from wormfs.s3.http.connection import Limited

UNPACKED_MAX_BYTES = 5 << 30
ENTRIES_MAX = 100_000
STREAMS_MAX = 100_000  # compressed ones, one after the other
EXTENSION_MAX_BYTES = 32 << 10
_EXTENSIONS_MAX = 4  # before one entry
_EXTENSIONS = (tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK)
_STEP_BYTES = 256 << 10
_GZIP_WBITS = 16 + zlib.MAX_WBITS
_LZ4, _S2, _ZSTD = b"\x04\x22\x4d\x18", b"\xff\x06\x00\x00", b"\x28\xb5\x2f\xfd"


def _damaged(why: str) -> S3Error:
    return S3Error.of("InvalidRequest", f"the body is no whole tar archive ({why}): pack it again")


class ArchiveEntry(NamedTuple):
    """A member of an archive. `content` is valid until the next one is read."""

    name: str
    is_file: bool
    is_directory: bool
    size_bytes: int
    records: dict[str, str]  # of PAX
    content: Limited


class _Decompressor(Protocol):
    @property
    def eof(self) -> bool: ...

    @property
    def unused_data(self) -> bytes: ...

    def decompress(self, data: bytes, max_length: int, /) -> bytes: ...


def _inflated(pieces: Iterator[bytes], new_stream: Callable[[], _Decompressor]) -> Iterator[bytes]:
    """GzipFile is not used: it reads names and padding byte by byte, which holds up all other requests."""
    stream, count = new_stream(), 1
    for piece in pieces:
        data, is_full = piece, False
        while data or is_full:
            if stream.eof:
                if not (data := data.lstrip(b"\0")):  # tar pads what it writes to a pipe
                    break
                stream, count = new_stream(), count + 1
                if count > STREAMS_MAX:
                    raise S3Error.of(
                        "EntityTooLarge",
                        f"an archive has at most {STREAMS_MAX} compressed streams: send several",
                    )
            if unpacked := stream.decompress(data, _STEP_BYTES):
                yield unpacked
            is_full = len(unpacked) == _STEP_BYTES
            data = stream.unused_data if stream.eof else getattr(stream, "unconsumed_tail", b"")
    if not stream.eof:
        raise EOFError


def _decompressed(pieces: Iterator[bytes]) -> Iterator[bytes]:
    head = next(pieces, b"")
    packed = chain((head,), pieces)
    if head[257:262] == b"ustar":  # the first name may begin like a compressed stream
        return packed
    if head.startswith(b"\x1f\x8b"):
        return _inflated(packed, partial(zlib.decompressobj, _GZIP_WBITS))
    if head.startswith(b"BZh"):
        return _inflated(packed, bz2.BZ2Decompressor)
    if head.startswith((_LZ4, _S2, _ZSTD)):
        raise not_implemented("archives with LZ4, S2 or zstd: use gzip, bzip2 or no compression")
    return packed


class _Unpacked:
    """The archive's bytes as a Source, whose end is an error."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces, self._rest = _decompressed(pieces), memoryview(b"")
        self._size_bytes = 0

    async def has_more(self) -> bool:
        if not self._rest:
            try:
                self._rest = memoryview(await trio.to_thread.run_sync(next, self._pieces, b""))
            except OSError, EOFError, zlib.error:
                raise _damaged("it cannot be decompressed") from None
            self._size_bytes += len(self._rest)
            if self._size_bytes > UNPACKED_MAX_BYTES:
                raise S3Error.of("EntityTooLarge", "an archive unpacks to at most 5 GiB: send several")
        return bool(self._rest)

    async def take(self, most_bytes: int) -> memoryview:
        if not await self.has_more():
            raise _damaged("it ends within an entry")
        taken, self._rest = self._rest[:most_bytes], self._rest[most_bytes:]
        return taken

    async def read_into(self, out: memoryview) -> int:
        taken = await self.take(len(out))
        out[: len(taken)] = taken
        return len(taken)

    async def read(self, length_bytes: int) -> bytes:
        data = bytearray()
        while len(data) < length_bytes:
            data += await self.take(length_bytes - len(data))
        return bytes(data)

    async def skip(self, length_bytes: int) -> None:
        while length_bytes:
            length_bytes -= len(await self.take(length_bytes))


def _pax_records(data: bytes) -> dict[str, str]:
    """Each is `LENGTH NAME=VALUE` and a newline (POSIX, pax)."""
    records, start = {}, 0
    while start < len(data):
        space = data.index(b" ", start, start + 8)
        end = start + int(data[start:space])
        if end <= space or data[end - 1 : end] != b"\n":
            raise ValueError
        name, _, value = data[space + 1 : end - 1].partition(b"=")
        if name in (b"path", b"size") or name.startswith((b"minio.", b"GNU.sparse.")):  # others may be binary
            records[name.decode()] = value.decode()
        start = end
    return records


class Archive:
    """Plain, or compressed by gzip or bzip2. Raises S3Error."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._bytes = _Unpacked(pieces)
        self._content, self._padding_bytes = Limited(self._bytes, 0), 0
        self._count = 0

    async def next_entry(self) -> ArchiveEntry | None:
        """None at the end."""
        await self._bytes.skip(self._content.left_bytes + self._padding_bytes)
        try:
            header, records = await self._next_header()
        except tarfile.HeaderError, ValueError:
            raise _damaged(f"the header of entry {self._count + 1} is damaged, or no UTF-8") from None
        if header is None:
            return None
        self._count += 1
        if self._count > ENTRIES_MAX:
            raise S3Error.of("EntityTooLarge", f"an archive has at most {ENTRIES_MAX} entries: send several")
        if header.issparse() or any(name.startswith("GNU.sparse.") for name in records):
            raise not_implemented("sparse entries of archives: pack them without --sparse")
        size_bytes = (
            integer(records.get("size", str(header.size)), "an entry's size") if header.isreg() else 0
        )
        self._content, self._padding_bytes = Limited(self._bytes, size_bytes), -size_bytes % tarfile.BLOCKSIZE
        name = records.get("path", header.name)
        return ArchiveEntry(name, header.isreg(), header.isdir(), size_bytes, records, self._content)

    async def _next_header(self) -> tuple[tarfile.TarInfo | None, dict[str, str]]:
        records: dict[str, str] = {}
        for count in range(_EXTENSIONS_MAX + 1):
            # minio-go writes no blocks of zeros at the end.
            block = (
                await self._bytes.read(tarfile.BLOCKSIZE) if count or await self._bytes.has_more() else b""
            )
            if not count and not block.strip(b"\0"):
                await self._check_end()
                return None, {}
            header = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
            if header.type not in _EXTENSIONS:
                records.get("path", header.name).encode()  # refuses a name that is no UTF-8
                return header, records
            if not 0 <= header.size <= EXTENSION_MAX_BYTES:
                raise S3Error.of("MetadataTooLarge", "an extended header of an archive has at most 32 KiB")
            data = await self._bytes.read(header.size)
            await self._bytes.skip(-header.size % tarfile.BLOCKSIZE)
            if header.type == tarfile.XHDTYPE:
                records |= _pax_records(data)
            elif header.type == tarfile.GNUTYPE_LONGNAME:
                records["path"] = data.rstrip(b"\0").decode()
        raise ValueError

    async def _check_end(self) -> None:
        """Reading to the end also checks the checksum of the compression."""
        while await self._bytes.has_more():
            if bytes(await self._bytes.take(_STEP_BYTES)).strip(b"\0"):
                raise _damaged("data follows its end")
