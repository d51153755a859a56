"""Requests that no SDK would send. botocore signs them, so that the gateway is not its own judge."""

import re
import socket
from contextlib import closing
from http.client import HTTPMessage, HTTPResponse
from typing import NamedTuple
from urllib.parse import urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.s3.clusters import Key


class Reply(NamedTuple):
    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def outcome(self) -> str:
        """`ok`, or the code of the error."""
        return "ok" if self.status < 400 else "".join(self.texts("Code")) or str(self.status)

    def texts(self, tag: str) -> list[str]:
        return re.findall(f"<{tag}>(.*?)</{tag}>", self.body.decode())


def receive(sock: socket.socket, method: str = "GET") -> Reply:
    with closing(HTTPResponse(sock, method=method)) as response:
        response.begin()
        return Reply(response.status, response.headers, response.read())


class Raw(NamedTuple):
    """A `line` is such as `GET /bucket/key?acl`. In the names of headers `_` stands for `-`."""

    endpoint: str
    key: Key | None = None

    def connect(self) -> socket.socket:
        url = urlsplit(self.endpoint)
        return socket.create_connection((url.hostname, url.port), timeout=120)

    def head(self, line: str, length_bytes: int | None = 0, **named: str) -> bytes:
        method, target = line.split(" ", 1)
        headers = {name.replace("_", "-"): text for name, text in named.items()}
        request = AWSRequest(method, self.endpoint + target, headers)
        if self.key:
            signer = S3SigV4Auth(Credentials(*self.key), "s3", "us-east-1")
            signer.payload = lambda _: headers.get("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
            signer.add_auth(request)
        framing = "Transfer-Encoding: chunked" if length_bytes is None else f"Content-Length: {length_bytes}"
        lines = [f"{line} HTTP/1.1", f"Host: {urlsplit(self.endpoint).netloc}", framing]
        return "\r\n".join([*lines, *map(": ".join, request.headers.items()), "", ""]).encode()

    def send(self, line: str, body: bytes | str = b"", **headers: str) -> Reply:
        data = body.encode() if isinstance(body, str) else body
        with self.connect() as sock:
            sock.sendall(self.head(line, len(data), **headers) + data)
            return receive(sock, line.split(maxsplit=1)[0])

    def outcome(self, line: str, body: bytes | str = b"", **headers: str) -> str:
        return self.send(line, body, **headers).outcome

    def ok(self, line: str, body: bytes | str = b"", **headers: str) -> Reply:
        reply = self.send(line, body, **headers)
        assert reply.outcome == "ok", (line, reply.body)
        return reply

    def begin_upload(self, path: str, **headers: str) -> str:
        """The path with the new upload's id."""
        return f"{path}?uploadId={self.ok(f'POST {path}?uploads', **headers).texts('UploadId')[0]}"


def deletion(*keys: str) -> str:
    return f"<Delete>{''.join(f'<Object><Key>{each}</Key></Object>' for each in keys)}</Delete>"


def completion(*etags: str) -> str:
    parts = [
        f"<Part><PartNumber>{n}</PartNumber><ETag>{each}</ETag></Part>" for n, each in enumerate(etags, 1)
    ]
    return f"<CompleteMultipartUpload>{''.join(parts)}</CompleteMultipartUpload>"
