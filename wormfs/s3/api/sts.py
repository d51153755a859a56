"""STS at the S3 endpoint, as MinIO has it: a temporary key with its caller's rights, or fewer."""

import secrets
import time
from hashlib import sha256

from wormfs.core.auth.s3_keys import (
    DEFAULT_DURATION_S,
    DURATIONS_S,
    SESSION_KEY,
    S3Session,
    session_access_key,
    session_secret,
)
from wormfs.core.errors import InvalidError, S3Error
from wormfs.core.objects.documents import integer, not_implemented
from wormfs.core.objects.policy import SHORT_POLICY_MAX_BYTES
from wormfs.core.objects.policy_checks import new_key_policy
from wormfs.s3.call import Call, denied
from wormfs.s3.payload import Payload
from wormfs.s3.replies import DECLARATION, element, iso_time
from wormfs.s3.signatures import sts_signature
from wormfs.s3.target import RequestTarget, parse_pairs

OPERATION = "AssumeRole"
_NAMESPACE = "https://sts.amazonaws.com/doc/2011-06-15/"
_BODY_MAX_BYTES = 64 << 10
_IGNORED = ("Version", "RoleArn", "RoleSessionName", "ExternalId", "SourceIdentity")
"""There are no roles. Other parameters are refused: a session must not get more than its caller meant."""


def is_sts(method: str, target: RequestTarget) -> bool:
    """S3 itself has no POST without a bucket."""
    return method == "POST" and not target.bucket


def error_document(code: str, message: str, request_id: str) -> bytes:
    """STS clients find no code in an error of S3's form."""
    error = element("Error", Type="Sender", Code=code, Message=message)
    return _document("ErrorResponse", error + element("RequestId", request_id))


def _document(root: str, content: str) -> bytes:
    return DECLARATION + f'<{root} xmlns="{_NAMESPACE}">{content}</{root}>'.encode(errors="replace")


def _requested(parameters: dict[str, str]) -> tuple[int, str]:
    """The duration in seconds, and the policy."""
    for name in parameters.keys() - {"Action", "DurationSeconds", "Policy", *_IGNORED}:
        raise not_implemented(f"the parameter {name[:60]!r}")
    duration_s = integer(parameters.get("DurationSeconds", str(DEFAULT_DURATION_S)), "DurationSeconds")
    if duration_s not in DURATIONS_S:
        raise S3Error.of("InvalidParameterValue", f"DurationSeconds is {DURATIONS_S[0]} to {DURATIONS_S[-1]}")
    if "Policy" not in parameters:
        return duration_s, ""
    try:
        return duration_s, new_key_policy(parameters["Policy"], SHORT_POLICY_MAX_BYTES)
    except InvalidError as error:
        raise S3Error.of("MalformedPolicyDocument", error.message) from None


async def assume_role(call: Call) -> None:
    """AssumeRole. It checks the signature itself, because no header has the hash of the signed body."""
    exchange, now_s = call.exchange, time.time()
    body = await Payload(exchange, exchange.length_bytes, {}, _BODY_MAX_BYTES).read_all()
    parameters = call.query | dict(parse_pairs(body.decode("latin-1")))
    if parameters.get("Action") != OPERATION:
        raise not_implemented(f"other actions of STS than {OPERATION}")
    signature = sts_signature(call.target, call.headers, sha256(body).hexdigest(), now_s)
    await call.authenticate(signature, fresh=True)
    caller = call.caller
    assert caller is not None
    if SESSION_KEY.fullmatch(signature.access_key):
        raise denied("a temporary key cannot make another one")
    if any(each.denies_sessions for each in caller.policies):
        raise denied("the policy of this key denies sts:AssumeRole")
    duration_s, policy = _requested(parameters)
    until_s = int(now_s) + duration_s
    if caller.until_ns:
        until_s = min(until_s, caller.until_ns // 10**9)
    token = S3Session(signature.access_key, until_s, policy, secrets.token_hex(8)).token
    access_key = session_access_key(token)
    credentials = element(
        "Credentials",
        AccessKeyId=access_key,
        SecretAccessKey=session_secret(token, caller.secret, caller.person.issued_s),
        SessionToken=token,
        Expiration=iso_time(until_s),
    )
    user = element("AssumedRoleUser", Arn=f"arn:aws:iam:::user/{call.account}", AssumedRoleId=access_key)
    metadata = element("ResponseMetadata", RequestId=call.reply_headers["x-amz-request-id"])
    call.reply_headers["Cache-Control"] = "no-store"
    result = element("AssumeRoleResult", credentials, user)
    await call.respond(_document("AssumeRoleResponse", result + metadata))
