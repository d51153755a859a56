"""A minimal S3 client. An SDK would use more processor time for a small request than the servers do."""

import hashlib
import hmac
import http.client
import time
from dataclasses import dataclass
from urllib.parse import urlsplit

from benches.programs import BenchError

REGION = "us-east-1"
_UNSIGNED = "UNSIGNED-PAYLOAD"
_TIMEOUT_S = 300.0


@dataclass(frozen=True, slots=True)
class Access:
    """The HTTP address of a server, and a key that may create buckets."""

    endpoint: str
    access_key: str
    secret_key: str


def signed_headers(access: Access, method: str, target: str, now_s: float) -> dict[str, str]:
    """The headers of AWS Signature Version 4. `target` is already encoded, and its query is sorted."""
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now_s))
    scope = f"{stamp[:8]}/{REGION}/s3/aws4_request"
    path, _, query = target.partition("?")
    headers = {
        "host": urlsplit(access.endpoint).netloc,
        "x-amz-content-sha256": _UNSIGNED,
        "x-amz-date": stamp,
    }
    names = ";".join(headers)
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    request = hashlib.sha256("\n".join((method, path, query, lines, names, _UNSIGNED)).encode()).hexdigest()
    digest = f"AWS4{access.secret_key}".encode()
    for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{request}"):
        digest = hmac.new(digest, part.encode(), "sha256").digest()
    proof = f"Credential={access.access_key}/{scope}, SignedHeaders={names}, Signature={digest.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {proof}"}


class Client:
    """One keep-alive connection."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._connection = http.client.HTTPConnection(urlsplit(access.endpoint).netloc, timeout=_TIMEOUT_S)

    def request(self, method: str, target: str, body: memoryview | None = None) -> http.client.HTTPResponse:
        """Send a request; the caller reads the response to its end. Raises BenchError unless it is a 200."""
        headers = signed_headers(self._access, method, target, time.time())
        try:
            self._connection.request(method, target, body, headers)
            response = self._connection.getresponse()
        except (OSError, http.client.HTTPException) as error:
            raise BenchError(f"{method} {target}: {error!r}") from error
        if response.status != 200:
            raise BenchError(f"{method} {target}: {response.status} {response.read(300)!r}")
        return response

    def close(self) -> None:
        self._connection.close()
