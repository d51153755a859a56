"""`aws-chunked` bodies as SDKs frame them: split, cut and damaged at every byte."""

import hmac
import zlib
from base64 import b64encode
from contextlib import suppress
from functools import reduce
from hashlib import sha256

import pytest

from wormfs.core.errors import S3Error
from wormfs.s3.http.connection import Buffered, Chunked
from wormfs.s3.payload import Payload
from wormfs.s3.signatures import Signature

CHUNKS = (b"ab\r\n0\r\n\r\n", b"cde", b"")
DATA = b"".join(CHUNKS)
SEED = Signature("key", "0" * 64, tuple, "20300101/us-east-1/s3/aws4_request", "20300101T000000Z")
KEY = reduce(
    lambda key, part: hmac.digest(key, part.encode(), "sha256"), SEED.scope.split("/"), b"AWS4secret"
)
TRAILER = b"x-amz-checksum-crc32:" + b64encode(zlib.crc32(DATA).to_bytes(4))
STYLES = {
    "botocore": (False, b"\r\n"),
    "minio-go, unsigned": (False, b"\n\r\n"),
    "no trailer": (True, b""),
    "Java": (True, b"\r\n"),
    "minio-go": (True, b"\n\r\n"),
}
"""Whether the chunks are signed, and what ends the trailer."""


class Pieces:
    def __init__(self, *pieces):
        self._pieces = [each for each in pieces if each]

    async def read_into(self, out):
        piece = self._pieces.pop(0) if self._pieces else b""
        count = min(len(out), len(piece))
        out[:count] = piece[:count]
        if piece[count:]:
            self._pieces.insert(0, piece[count:])
        return count


def sign(kind, previous, *contents):
    lines = [f"AWS4-HMAC-SHA256-{kind}", SEED.stamp, SEED.scope, previous.decode()]
    lines += [sha256(each).hexdigest() for each in contents]
    return hmac.digest(KEY, "\n".join(lines).encode(), "sha256").hex().encode()


@pytest.fixture(params=STYLES)
def framed(request):
    (is_signed, end), last, chunks = STYLES[request.param], SEED.value.encode(), []
    for each in CHUNKS:
        last = sign("PAYLOAD", last, b"", each)
        chunks.append(b"%x%s\r\n%s" % (len(each), b";chunk-signature=" + last if is_signed else b"", each))
    body, kind = b"\r\n".join(chunks), f"STREAMING-{'AWS4-HMAC-SHA256' if is_signed else 'UNSIGNED'}-PAYLOAD"
    headers = {"x-amz-content-sha256": kind}
    if end:
        headers = {"x-amz-content-sha256": f"{kind}-TRAILER", "x-amz-trailer": "x-amz-checksum-crc32"}
        body += TRAILER + end
    if end and is_signed:
        body += b"x-amz-trailer-signature:%s\r\n" % sign("TRAILER", last, TRAILER + b"\n")
    return headers, body + b"\r\n"


async def content(headers, source):
    return await Payload(source, None, headers, 100, (SEED, "secret")).read_all()


async def test_a_body_may_be_split_anywhere(framed):
    headers, body = framed
    for at in range(1, len(body)):
        assert await content(headers, Pieces(body[:at], body[at:])) == DATA
        outer = b"".join(b"%x\r\n%s\r\n" % (len(each), each) for each in (body[:at], body[at:], b""))
        assert await content(headers, Chunked(Buffered(Pieces(outer[:at], outer[at:])))) == DATA


async def test_a_cut_or_damaged_body_is_refused(framed):
    headers, body = framed
    accepted = []
    for at in range(len(body.rstrip())):
        for wrong in (body[:at], body[:at] + b"~" + body[at + 1 :]):
            with suppress(S3Error):
                accepted.append((wrong, await content(headers, Pieces(wrong))))
    assert not accepted
