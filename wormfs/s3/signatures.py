"""AWS signatures in headers, URLs and forms: version 4, and version 2, which boto3 still presigns with."""

import hmac
import re
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple
from urllib.parse import quote

from wormfs.core.errors import S3Error
from wormfs.core.objects.documents import integer, not_implemented
from wormfs.s3.checksums import HEADER, OF_NOTHING
from wormfs.s3.subresources import HEADER_PARAMETERS, LIST_PARAMETERS, is_signed_by_v2
from wormfs.s3.target import RequestTarget, decoded

V4 = "AWS4-HMAC-SHA256"
UNSIGNED = "UNSIGNED-PAYLOAD"
EMPTY_SHA256 = sha256().hexdigest()
SKEW_MAX_S = 15 * 60
EXPIRES_MAX_S = 7 * 86_400
_CREDENTIAL = re.compile(r"([^/]+)/([0-9]{8}/[ -.0-~]{0,63}/(s3|sts)/aws4_request)")
_TOKEN = "x-amz-security-token"
_STAMP = re.compile(r"[0-9]{8}T[0-9]{6}Z")
_V2_SEPARATOR = re.compile(r"[&=:\n]")
_V2_JOINED = re.compile(r"&(?:response-|uploadId|versionId)")
_SPACES = re.compile(r"[ \t]{2,}|\t")


def mismatch() -> S3Error:
    """The error for a wrong signature."""
    return S3Error.of("SignatureDoesNotMatch", "the signature is wrong: check the secret key")


@lru_cache(maxsize=1024)
def _signing_key(secret: str, scope: str) -> bytes:
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


class Signature(NamedTuple):
    """What a request claims. `scope` is empty in version 2."""

    access_key: str
    value: str
    texts: Callable[[], Iterable[str]]
    """What the client may have signed. Clients differ in how they write the path."""
    scope: str = ""
    stamp: str = ""
    token: str = ""  # of a session

    def check(self, secret: str) -> None:
        """Raise S3Error unless it was made with this secret."""
        for text in self.texts():
            signed = text.encode("latin-1", "replace")
            if self.scope:
                expected = hmac.digest(_signing_key(secret, self.scope), signed, "sha256").hex().encode()
            else:
                expected = b64encode(hmac.digest(secret.encode(), signed, "sha1"))
            if hmac.compare_digest(expected, self.value.encode()):
                return
        raise mismatch()

    def chained(self, kind: str, hashes: str, value: str) -> Signature:
        """The signature of the next chunk (`kind` PAYLOAD), or of the TRAILER."""
        text = f"{V4}-{kind}\n{self.stamp}\n{self.scope}\n{self.value}\n{hashes}"
        return self._replace(value=value, texts=lambda: (text,))


def is_presigned(target: RequestTarget) -> bool:
    """Whether the URL has a signature."""
    return "X-Amz-Algorithm" in target.query or "AWSAccessKeyId" in target.query


def _is_header(lowercase_parameter: str) -> bool:
    return lowercase_parameter.startswith("x-amz-") or lowercase_parameter in HEADER_PARAMETERS


def _headers_in(query: Mapping[str, str]) -> dict[str, str]:
    found = {name.lower(): as_header(text) for name, text in query.items()}
    # The AWS SDK for JavaScript adds the checksum of the body that it does not have yet, with its algorithm.
    algorithm = found.get("x-amz-sdk-checksum-algorithm", "")
    if algorithm in OF_NOTHING and found.get(HEADER + algorithm.lower()) == OF_NOTHING[algorithm]:
        del found[HEADER + algorithm.lower()]
    return {name: text for name, text in found.items() if _is_header(name)}


def find_signature(
    method: str, target: RequestTarget, headers: dict[str, str], now_s: float
) -> Signature | None:
    """The signature, if it is well-formed and in time; None if there is none. Raises S3Error.

    Adds the headers among the parameters of a presigned URL to `headers`.
    """
    query, given = target.query, headers.get("authorization")
    if is_presigned(target):
        if given is not None:
            raise S3Error.of(
                "InvalidArgument", "a request has its signature in the URL or in a header, not both"
            )
        sent, moved = dict(headers), _headers_in(query)
        headers |= moved
        if "X-Amz-Algorithm" in query:
            return _presigned_v4(method, target, sent, moved, now_s)
        headers |= {name: sent[name] for name in HEADER_PARAMETERS if name in sent}  # version 2 signs these
        expires = query.get("Expires", "")
        _check_unexpired(integer(expires, "Expires", code="AccessDenied"), now_s)
        return _v2(method, target, headers, query["AWSAccessKeyId"], query.get("Signature", ""), expires)
    if not given:
        return None
    scheme, _, rest = given.partition(" ")
    if scheme != V4 and (scheme != "AWS" or ":" not in rest):
        raise S3Error.of("InvalidArgument", f"the Authorization header must have a signature of type {V4}")
    stamp = _recent_stamp(headers, now_s)
    if scheme == "AWS":
        access_key, _, value = rest.rpartition(":")
        return _v2(
            method, target, headers, access_key, value, "" if "x-amz-date" in headers else headers["date"]
        )
    fields = _fields(rest)
    # curl leaves the header out of a request without a body. The payload is then checked to be empty.
    return _v4(
        method, target, headers, fields, stamp, headers.setdefault("x-amz-content-sha256", EMPTY_SHA256)
    )


def sts_signature(
    target: RequestTarget, headers: Mapping[str, str], body_sha256: str, now_s: float
) -> Signature:
    """The signature of a request to STS. Raises S3Error."""
    scheme, _, rest = headers.get("authorization", "").partition(" ")
    if scheme != V4:
        raise S3Error.of("AccessDenied", f"STS needs a key, and an Authorization header of type {V4}")
    return _v4("POST", target, headers, _fields(rest), _recent_stamp(headers, now_s), body_sha256, "sts")


def _fields(authorization: str) -> dict[str, str]:
    return dict([each.strip().partition("=")[::2] for each in authorization.split(",")])


def _recent_stamp(headers: Mapping[str, str], now_s: float) -> str:
    signed_s, stamp = _signed_at(headers.get("x-amz-date", headers.get("date", "")))
    if abs(signed_s - now_s) > SKEW_MAX_S:
        raise S3Error.of("RequestTimeTooSkewed", "the clocks of client and server differ by over 15 minutes")
    return stamp


def form_signature(fields: Mapping[str, str]) -> Signature | None:
    """The signature of a POST form's policy. Raises S3Error."""
    if fields.keys().isdisjoint(("policy", "awsaccesskeyid", "x-amz-credential")):
        return None
    try:
        texts, token = (fields["policy"],), fields.get(_TOKEN, "")
        if "x-amz-credential" not in fields:
            return Signature(fields["awsaccesskeyid"], fields["signature"], lambda: texts, token=token)
        access_key, scope = _credential(fields["x-amz-credential"], fields["x-amz-date"])
        return Signature(access_key, fields["x-amz-signature"], lambda: texts, scope, token=token)
    except KeyError as error:
        raise S3Error.of("InvalidArgument", f"a signed form needs the field {error}") from None


def as_header(text: str) -> str:
    """Text as the value of a header: one character for each byte of its UTF-8."""
    return text.encode().decode("latin-1")


def parse_http_date(text: str) -> int | None:
    """Seconds since 1970 UTC; None if it is no date."""
    try:
        found = datetime.fromisoformat(text) if _STAMP.fullmatch(text) else parsedate_to_datetime(text)
        return int(found.replace(tzinfo=found.tzinfo or UTC).timestamp())
    except ValueError, OverflowError:
        return None


@lru_cache(maxsize=64)
def _signed_at(text: str) -> tuple[int, str]:
    seconds = parse_http_date(text)
    if seconds is None or seconds < 0:
        raise S3Error.of("AccessDenied", "a signed request needs a valid Date or x-amz-date")
    return seconds, datetime.fromtimestamp(min(seconds, 1 << 37), UTC).strftime("%Y%m%dT%H%M%SZ")


def _check_unexpired(until_s: float, now_s: float) -> None:
    if now_s >= until_s:
        raise S3Error.of("AccessDenied", "Request has expired")


def _credential(text: str, stamp: str, service: str = "s3") -> tuple[str, str]:
    found = _CREDENTIAL.fullmatch(text)
    if found is None or found[2][:8] != stamp[:8] or found[3] != service:
        raise S3Error.of(
            "AuthorizationHeaderMalformed", f"a credential is KEY/DATE/REGION/{service}/aws4_request"
        )
    return found[1], found[2]


def _presigned_v4(
    method: str, target: RequestTarget, headers: Mapping[str, str], moved: Mapping[str, str], now_s: float
) -> Signature:
    """A signed header need not be sent if the URL has it among its parameters (`moved`)."""
    fields = {name.removeprefix("X-Amz-"): value for name, value in target.query.items()}
    if fields["Algorithm"] != V4:
        raise not_implemented(f"other signatures than {V4}")
    signed_s, stamp = _signed_at(fields.get("Date", ""))
    valid_s = integer(fields.get("Expires", ""), "X-Amz-Expires", code="AccessDenied")
    if valid_s > EXPIRES_MAX_S or signed_s > now_s + SKEW_MAX_S:
        raise S3Error.of("AccessDenied", "a presigned URL is valid from its date on, for at most 7 days")
    _check_unexpired(signed_s + valid_s, now_s)
    payload = fields.get("Content-Sha256") or headers.get("x-amz-content-sha256", UNSIGNED)
    signed = {name: moved[name] for name in fields.get("SignedHeaders", "").split(";") if name in moved}
    return _v4(method, target, {**signed, **headers}, fields, stamp, payload)


def _v4(
    method: str,
    target: RequestTarget,
    headers: Mapping[str, str],
    fields: Mapping[str, str],
    stamp: str,
    payload: str,
    service: str = "s3",
) -> Signature:
    access_key, scope = _credential(fields.get("Credential", ""), stamp, service)
    signed = fields.get("SignedHeaders", "")
    names = signed.split(";")
    # Else the holder of a presigned PUT could add x-amz-copy-source, and read any object of the signer.
    for name in ("host", *[each for each in headers if each.startswith("x-amz-")]):
        if name not in names and name != "x-amz-content-sha256":
            raise S3Error.of("AccessDenied", f"the header {name[:60]} is not signed")
    if len(set(names)) < len(names):
        raise S3Error.of("AuthorizationHeaderMalformed", "SignedHeaders names a header twice")

    def texts() -> Iterator[str]:
        pairs = [(quote(name, ""), quote(value, "")) for name, value in target.signed_pairs]
        lines = _SPACES.sub(" ", "".join([f"{name}:{headers.get(name, '')}\n" for name in names]))
        for query in _queries(pairs):
            for path in _spellings(target.raw_path):
                request = f"{method}\n{path}\n{query}\n{lines}\n{signed}\n{payload}"
                yield f"{V4}\n{stamp}\n{scope}\n{sha256(request.encode('latin-1', 'replace')).hexdigest()}"

    token = fields.get("Security-Token") or headers.get(_TOKEN, "")
    return Signature(access_key, fields.get("Signature", ""), texts, scope, stamp, token)


def _queries(pairs: list[tuple[str, str]]) -> Iterator[str]:
    """AWS sorts the values of a repeated parameter, and minio-go leaves them in their order."""
    for order in dict.fromkeys((tuple(sorted(pairs)), tuple(sorted(pairs, key=lambda each: each[0])))):
        yield "&".join([f"{name}={value}" for name, value in order if name != "X-Amz-Signature"])


def _spellings(raw_path: str) -> Iterator[str]:
    yield raw_path
    yield quote(decoded(raw_path))


def _v2(
    method: str, target: RequestTarget, headers: Mapping[str, str], access_key: str, value: str, date: str
) -> Signature:
    # Version 2 joins parameters without escapes. One named `acl&versionId` would pass for these two.
    for name, text in target.query.items():
        is_joined = "\n" in text if _is_header(name.lower()) else _V2_JOINED.search(text)
        # Nor does it sign `metadata`, with which the holder of a URL would get more than a listing.
        is_unsigned = name == "metadata" and is_presigned(target)
        if _V2_SEPARATOR.search(name) or (is_joined and name not in LIST_PARAMETERS) or is_unsigned:
            raise S3Error.of("AccessDenied", f"the parameter {name[:60]!r} needs a signature of version 4")

    def texts() -> Iterator[str]:
        lines = [method, headers.get("content-md5", ""), headers.get("content-type", ""), date]
        lines += [f"{name}:{headers[name]}" for name in sorted(headers) if name.startswith("x-amz-")]
        signed = [
            as_header(f"{name}={text}" if text else name)
            for name, text in sorted(target.query.items())
            if is_signed_by_v2(name)
        ]
        path = f"/{target.bucket}{target.raw_path}" if target.is_host_style else target.raw_path
        for spelling in _spellings(path) if target.key else (path, f"{path}/"):
            yield "\n".join([*lines, spelling + ("?" + "&".join(signed) if signed else "")])

    return Signature(access_key, value, texts, token=headers.get(_TOKEN, ""))
