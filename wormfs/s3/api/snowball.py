"""MinIO's snowball upload: a PUT of a tar archive, whose entries become objects.

The archive waits in a spool, and is read twice: nothing is stored before the body's checksums, the archive's
form and the policy's answer for each key are known. Then each entry is a PutObject of its own.
"""

import io
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from functools import partial
from typing import NamedTuple

import trio

from wormfs.core.content.packs import FILES_MAX
from wormfs.core.errors import S3Error, WormError
from wormfs.core.objects.documents import boolean, not_implemented
from wormfs.core.objects.keys import check_key
from wormfs.core.objects.records import META
from wormfs.fs.spools import Spool, new_spool
from wormfs.s3.api.headers import SNOWBALL, STORED, check_headers, is_stored
from wormfs.s3.api.writing import allow_write, check_has_length, new_record, new_request, store
from wormfs.s3.archives import Archive, ArchiveEntry
from wormfs.s3.call import Call, denied, run_all
from wormfs.s3.checksums import HEADER, checksum_headers
from wormfs.s3.http.connection import ByteSource
from wormfs.s3.payload import Payload
from wormfs.s3.replies import failure_of
from wormfs.s3.signatures import as_header, is_presigned
from wormfs.s3.target import decoded

ARCHIVE_MAX_BYTES = 512 << 20
_BATCHED_MAX_BYTES = 256 << 10
_BATCH_MAX_BYTES = 4 << 20
_OPTION = f"{META}minio-snowball-"
_RECORD = "minio.metadata."
_OF_AN_ENTRY = ("x-amz-tagging", "x-amz-storage-class", "x-amz-object-lock-", "x-amz-server-side-encryption")
_OF_THE_ARCHIVE = (*STORED, SNOWBALL, _OPTION, HEADER, "content-md5", "x-amz-sdk-checksum-algorithm")


class _Object(NamedTuple):
    key: str
    entry: ArchiveEntry


class _Held:
    """Bytes in memory, as a ByteSource."""

    def __init__(self, data: bytes) -> None:
        self._file = io.BytesIO(data)

    async def read_into(self, out: memoryview) -> int:
        return self._file.readinto(out)


class _Extraction:
    """One upload, with the options in its headers."""

    def __init__(self, call: Call) -> None:
        self._call, headers = call, call.headers
        prefix = decoded(headers.get(f"{_OPTION}prefix", "").replace("%", "%25")).strip("/")
        self.prefix = prefix and f"{prefix}/"
        self._ignores_directories = boolean(headers.get(f"{_OPTION}ignore-dirs"))
        self._ignores_errors = boolean(headers.get(f"{_OPTION}ignore-errors"))
        self._shared = {
            name: text
            for name, text in headers.items()
            if not name.startswith(_OF_THE_ARCHIVE) or name == "cache-control"
        }

    async def _objects(self, spool: Spool) -> AsyncGenerator[_Object]:
        archive = Archive(spool.pieces())
        while entry := await archive.next_entry():
            await trio.lowlevel.checkpoint()
            name = entry.name.removeprefix("./").lstrip("/")
            if not entry.is_directory:
                yield _Object(self.prefix + name, entry)
            elif name not in ("", ".") and not self._ignores_directories:
                yield _Object(f"{self.prefix}{name.rstrip('/')}/", entry)

    @contextmanager
    def _reporting(self, key: str) -> Iterator[None]:
        """Name the key in an error. `ignore-errors` skips refused entries, but hides no outage."""
        try:
            yield
        except WormError as error:
            status, code, message = failure_of(error)
            if not self._ignores_errors or status not in (*range(400, 500), 501):
                raise S3Error.of(code, f"the entry {key[:200]!r}: {message}") from None

    async def _put(self, key: str, entry: ArchiveEntry, content: ByteSource | None) -> None:
        """Without `content`, only check that it is allowed."""
        own = {
            name.removeprefix(_RECORD).lower(): as_header(text)
            for name, text in entry.records.items()
            if name.startswith(_RECORD)
        }
        headers = self._shared | {
            name: text for name, text in own.items() if is_stored(name) or name.startswith(_OF_AN_ENTRY)
        }
        with self._reporting(key), self._call.about(key, headers) as call:
            if not (entry.is_file or entry.is_directory) or entry.records.get("minio.versionId"):
                raise not_implemented("links, devices and version ids in archives")
            check_key(key.encode())
            check_headers("PUT", headers)
            permit = await allow_write(call)
            request, record = new_request(call, permit), await new_record(call, permit)
            if content is not None:
                payload = Payload(content, entry.size_bytes, {}, entry.size_bytes)
                await store(call, permit, request, record, payload)

    async def check(self, spool: Spool) -> None:
        """Read the whole archive, and store nothing."""
        async with aclosing(self._objects(spool)) as objects:
            async for key, entry in objects:
                await self._put(key, entry, None)

    async def store(self, spool: Spool) -> None:
        """Small entries are stored together, and share packs and syncs. Of equal names, the last counts."""
        batch: dict[str, Callable[[], Awaitable[None]]] = {}
        batch_bytes = 0
        async with aclosing(self._objects(spool)) as objects:
            async for key, entry in objects:
                is_small = entry.size_bytes <= _BATCHED_MAX_BYTES
                is_full = len(batch) == FILES_MAX or batch_bytes + entry.size_bytes > _BATCH_MAX_BYTES
                if key in batch or is_full or not is_small:
                    await run_all(batch.values())
                    batch, batch_bytes = {}, 0
                if is_small:
                    batch_bytes += entry.size_bytes
                    data = await Payload(entry.content, entry.size_bytes, {}, entry.size_bytes).read_all()
                    batch[key] = partial(self._put, key, entry, _Held(data))
                else:
                    await self._put(key, entry, entry.content)
        await run_all(batch.values())


async def put_archive(call: Call) -> None:
    """A PutObject with `x-amz-meta-snowball-auto-extract: true`."""
    if is_presigned(call.target):
        raise denied(
            "a presigned URL is for one key, so it cannot unpack an archive: sign the request itself"
        )
    extraction = _Extraction(call)
    await call.services.bucket(call.target.bucket, fresh=True)  # the checks alone do not ask the master
    with call.about(extraction.prefix + call.target.key, call.headers) as first:
        await allow_write(first)  # whoever may write nothing gets no spool
    check_has_length(call)
    payload = call.payload(ARCHIVE_MAX_BYTES)
    with new_spool() as spool:
        while piece := await payload.next_piece():
            spool.write(piece)
        await extraction.check(spool)
        await extraction.store(spool)
    call.reply_headers |= {"ETag": f'"{payload.etag}"'} | checksum_headers(payload.checksum)
    await call.respond()
