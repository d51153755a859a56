"""PostObject: an upload from a browser's form, under a signed policy.

The body is of type multipart/form-data: short fields, and then one file of any length.
"""

import json
import logging
import time
from base64 import b64decode
from collections.abc import Mapping
from urllib.parse import urlencode

from python_multipart.multipart import MultipartParser, parse_options_header

from wormfs.core.errors import S3Error
from wormfs.core.objects.documents import date_ns, tags_in
from wormfs.core.objects.keys import check_key
from wormfs.core.objects.schemas import checked_xml
from wormfs.s3.api.headers import check_headers, is_stored
from wormfs.s3.api.writing import PUT_MAX_BYTES, allow_write, new_record, new_request, store
from wormfs.s3.call import Call, denied
from wormfs.s3.http.connection import ByteSource
from wormfs.s3.payload import Payload
from wormfs.s3.replies import DECLARATION, element
from wormfs.s3.signatures import as_header, form_signature

FIELDS_MAX_BYTES = 64 << 10
_UNCONDITIONED = ("awsaccesskeyid", "policy", "signature", "x-amz-signature")
logging.getLogger("python_multipart").setLevel(logging.CRITICAL)  # the client gets these errors


def _malformed(why: str = "the body is no complete multipart/form-data with a field `file`") -> S3Error:
    return S3Error.of("MalformedPOSTRequest", why)


class Form:
    """After `read_fields` it is the ByteSource of the file. Later fields are ignored. Raises S3Error."""

    def __init__(self, body: ByteSource, content_type: str) -> None:
        self._body = body
        self._buffer = memoryview(bytearray(FIELDS_MAX_BYTES))
        self._header, self._data = bytearray(), bytearray()
        self._name = ""
        self._fields: dict[str, str] = {}
        self._file_has_begun = self._file_has_ended = False
        self._size_bytes = 0
        self.filename = ""
        self.least_bytes = 0
        """A shorter file is an error."""
        try:
            kind, options = parse_options_header(content_type)
            self._parser = MultipartParser(
                options[b"boundary"],
                {
                    "on_header_value": lambda data, start, end: self._header.extend(data[start:end]),
                    "on_header_end": self._on_header_end,
                    "on_part_data": self._on_data,
                    "on_part_end": self._on_part_end,
                },
            )
        except KeyError, ValueError, TypeError:
            raise _malformed() from None
        if kind.lower() != b"multipart/form-data":
            raise _malformed()

    def _on_header_end(self) -> None:
        kind, options = parse_options_header(bytes(self._header))
        self._header.clear()
        if kind.lower() == b"form-data" and self._name != "file":
            self._name = options.get(b"name", b"").decode().lower()
            self.filename = options.get(b"filename", b"").decode()

    def _on_data(self, data: bytes, start: int, end: int) -> None:
        self._file_has_begun = self._name == "file"
        if not self._file_has_ended:
            self._data += data[start:end]

    def _on_part_end(self) -> None:
        if self._name == "file":
            self._file_has_begun = self._file_has_ended = True
        else:
            self._fields[self._name] = self._data.decode()
            self._data.clear()

    async def _feed(self, limit_bytes: int = FIELDS_MAX_BYTES) -> int:
        if not (count := await self._body.read_into(self._buffer[:limit_bytes])):
            raise _malformed()
        try:
            self._parser.write(bytes(self._buffer[:count]))
        except ValueError, TypeError:
            raise _malformed() from None
        return count

    async def read_fields(self) -> dict[str, str]:
        """The fields before the file, with lowercase names."""
        left_bytes = FIELDS_MAX_BYTES
        while not self._file_has_begun:
            if not left_bytes:
                raise _malformed(f"the fields before the file have at most {FIELDS_MAX_BYTES >> 10} KiB")
            left_bytes -= await self._feed(left_bytes)
        return self._fields

    async def read_into(self, out: memoryview) -> int:
        """As ByteSource."""
        while not self._data and not self._file_has_ended:
            await self._feed()
        count = min(len(out), len(self._data))
        out[:count] = self._data[:count]
        del self._data[:count]
        self._size_bytes += count
        if not count and self._size_bytes < self.least_bytes:
            raise S3Error.of(
                "EntityTooSmall", f"the form's policy asks for at least {self.least_bytes} bytes"
            )
        return count


def _invalid(why: str) -> S3Error:
    return S3Error.of("InvalidPolicyDocument", why)


def check_policy(fields: Mapping[str, str], now_ns: int) -> range:
    """Check the fields against the policy among them. Returns the sizes that it allows. Raises S3Error."""
    try:
        policy = json.loads(b64decode(fields["policy"]))
        until_ns, conditions = date_ns(policy["expiration"], "expiration"), list(policy["conditions"])
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        raise _invalid("a policy is JSON in base64, with expiration and conditions") from None
    if until_ns <= now_ns:
        raise denied("the form's policy has expired")
    sizes, tests = range(PUT_MAX_BYTES + 1), list[tuple[str, str, str]]()
    for condition in conditions:
        match condition:
            case {**pairs} if pairs:
                tests += [("eq", str(name).lower(), str(value)) for name, value in pairs.items()]
            case ["content-length-range", least, most] if all(_is_size(each) for each in (least, most)):
                sizes = range(max(sizes.start, int(least)), min(sizes.stop, int(most) + 1))
            case [str(test), str(name), str(value)] if test.lower() in ("eq", "starts-with"):
                tests.append((test.lower(), name.removeprefix("$").lower(), value))
            case _:
                raise _invalid(
                    "a condition is a pair, or a list with eq, starts-with or content-length-range"
                )
    for test, name, value in tests:
        given = fields.get(name, "")
        # A browser takes the last of several types.
        texts = [each.strip() for each in given.split(",")] if name == "content-type" else [given]
        if given != value and (test == "eq" or not all(each.startswith(value) for each in texts)):
            raise denied(f"the field {name[:60]!r} does not meet the form's policy")
    for name in fields.keys() - {name for _, name, _ in tests}:
        if name not in _UNCONDITIONED and not name.startswith(("x-ignore-", "x-amz-checksum-")):
            raise denied(f"the form's policy does not allow the field {name[:60]!r}")
    return sizes


def _is_size(value: object) -> bool:
    return str(value).isdecimal() and len(str(value)) < 20


def _as_headers(fields: Mapping[str, str]) -> dict[str, str]:
    """The headers of a PUT with the same effect."""
    headers = {
        name: as_header(value)
        for name, value in fields.items()
        if is_stored(name) or name == "content-md5" or name.startswith("x-amz-")
    }
    if "acl" in fields:
        headers["x-amz-acl"] = fields["acl"]
    if "tagging" in fields:
        headers["x-amz-tagging"] = urlencode(tags_in(checked_xml(fields["tagging"].encode(), "Tagging")))
    check_headers("POST", headers)
    return headers


async def post_object(call: Call) -> None:
    """PostObject."""
    if call.caller is not None:
        raise S3Error.of("InvalidArgument", "a form has its signature in its fields")
    form = Form(call.exchange, call.headers.get("content-type", ""))
    fields = await form.read_fields() | {"bucket": call.target.bucket}
    if not fields.get("key"):
        raise S3Error.of("InvalidArgument", "a form needs the field key, before its file")
    key = fields["key"] = fields["key"].replace("${filename}", form.filename)
    check_key(key.encode())
    await call.authenticate(form_signature(fields))
    sizes = check_policy(fields, time.time_ns()) if "policy" in fields else range(PUT_MAX_BYTES + 1)
    call.target, form.least_bytes = call.target._replace(key=key), sizes.start
    call.headers = _as_headers(fields) | {
        name: text for name, text in call.headers.items() if name in ("referer", "user-agent")
    }
    permit, payload = await allow_write(call), Payload(form, None, call.headers, sizes.stop - 1)
    await store(call, permit, new_request(call, permit), await new_record(call, permit), payload)
    bucket, etag = permit.bucket.name, call.reply_headers["ETag"]
    if url := fields.get("success_action_redirect") or fields.get("redirect"):
        query = urlencode({"bucket": bucket, "key": key, "etag": etag})
        call.reply_headers["Location"] = as_header(f"{url}{'&' if '?' in url else '?'}{query}")
        return await call.respond(status=303)
    call.reply_headers["Location"] = call.location
    status = {"200": 200, "201": 201}.get(fields.get("success_action_status", ""), 204)
    body = element("PostResponse", Location=call.location, Bucket=bucket, Key=key, ETag=etag)
    await call.respond(DECLARATION + body.encode() if status == 201 else b"", status)
