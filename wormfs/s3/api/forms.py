"""PostObject: an upload from a browser's form, under a signed policy."""

import json
import time
from base64 import b64decode
from collections.abc import Mapping
from urllib.parse import urlencode

from wormfs.core.errors import S3Error
from wormfs.core.objects.documents import date_ns, parse_xml, tags_in
from wormfs.core.objects.keys import check_key
from wormfs.s3.api.headers import check_headers, is_stored
from wormfs.s3.api.writing import PUT_MAX_BYTES, allow_write, new_record, new_request, store
from wormfs.s3.call import Call, denied
from wormfs.s3.http.form import Form
from wormfs.s3.payload import Payload
from wormfs.s3.replies import DECLARATION, element
from wormfs.s3.signatures import as_header, form_signature

_UNCONDITIONED = ("awsaccesskeyid", "policy", "signature", "x-amz-signature")


def _invalid(why: str) -> S3Error:
    return S3Error.of("InvalidPolicyDocument", why)


def check_policy(fields: Mapping[str, str], now_ns: int) -> range:
    """Check the fields against the policy among them. Returns the sizes that it allows. Raises S3Error."""
    try:
        policy = json.loads(b64decode(fields["policy"]))
        until_ns, conditions = date_ns(policy["expiration"], "expiration"), list(policy["conditions"])
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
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
        headers["x-amz-tagging"] = urlencode(tags_in(parse_xml(fields["tagging"].encode(), "Tagging")))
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
