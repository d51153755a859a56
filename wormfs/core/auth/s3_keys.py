"""S3 keys: API keys whose secret the cluster can decrypt, because a signature cannot be checked with a hash.

`ApiKey.secret_hash` holds the access key and the encrypted secret. No text has such a hash, so no release
accepts an S3 key as a bearer key. A column of their own would keep release 0.4.0 from reading the state.

Temporary keys, as STS gives them out, are not stored: the session token describes the session. The token is
no secret, and has no signature. The session's secret key is an HMAC of the token under the secret of the
parent key. So only the parent's secret makes one, a changed token makes every signature wrong, and a session
ends with its parent key.
"""

import hmac
import json
import re
from base64 import b32encode, urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256
from typing import NamedTuple

from wormfs.core.auth.rights import AccessTable, ApiKey
from wormfs.core.errors import InvalidError, S3Error

_PREFIX = "~s3/"
_ACCESS_KEY = re.compile(r"WORM[A-Z2-7]{16}")
_IMPORTED = re.compile(r"[A-Za-z0-9._@+-]{3,128}")
_SECRET = re.compile(r"[ -~]{8,128}")
SESSION_KEY = re.compile(r"WSTS[A-Z2-7]{16}")
"""The access key of a session."""
ACCESS_KEY_RANDOM_BYTES = 10
UNKNOWN_KEY = "the cluster does not know this S3 key: `wormfs s3-key list` shows all"
DURATIONS_S = range(900, 7 * 86400 + 1)
DEFAULT_DURATION_S = 3600
_FORMAT = "w1."
_TOKEN_MAX = 8192


class S3Credential(NamedTuple):
    """What an S3 key has in place of a hash."""

    access_key: str
    wrapped: bytes
    """The secret, encrypted with a cluster key."""

    @property
    def stored(self) -> str:
        """For `ApiKey.secret_hash`."""
        return f"{_PREFIX}{self.access_key}/{self.wrapped.hex()}"


def access_key_from(random: bytes) -> str:
    """An access key of 20 capitals and digits, as those of AWS."""
    return f"WORM{b32encode(random).decode()}"


def is_access_key(text: str) -> bool:
    """Whether a cluster can have made this access key."""
    return _ACCESS_KEY.fullmatch(text) is not None


def may_be_access_key(text: str) -> bool:
    """Whether a key can have this access key. Unlike one that a cluster has made, it may be a secret, too."""
    return _IMPORTED.fullmatch(text) is not None and SESSION_KEY.fullmatch(text) is None


def check_imported(access_key: str, secret: str) -> None:
    """Raise InvalidError, which names neither, unless a key can be imported."""
    if not may_be_access_key(access_key):
        raise InvalidError("an access key has 3 to 128 letters, digits and ._@+-, and is no temporary one")
    if not _SECRET.fullmatch(secret):
        raise InvalidError("a secret key has 8 to 128 printable ASCII characters")


def is_s3_key(key: ApiKey) -> bool:
    """False for a bearer key."""
    return key.secret_hash.startswith(_PREFIX)


def credential_of(key: ApiKey) -> S3Credential:
    """The credential of an S3 key."""
    access_key, _, wrapped = key.secret_hash.removeprefix(_PREFIX).partition("/")
    return S3Credential(access_key, bytes.fromhex(wrapped))


def s3_keys(table: AccessTable) -> list[ApiKey]:
    """All S3 keys, by name."""
    return [key for key in table.api_keys.values() if is_s3_key(key)]


def find_s3_key(table: AccessTable, access_key: str) -> ApiKey | None:
    """The key with this access key, even if it has expired."""
    return table.keys_by_prefix.get(_PREFIX + access_key)


class S3Session(NamedTuple):
    """What a token says."""

    parent: str  # an access key
    until_s: int  # since 1970 UTC
    policy: str  # empty: the session has all rights of its parent
    nonce: str

    @property
    def token(self) -> str:
        """Without characters that a URL or a form would have to escape."""
        packed = json.dumps(self, separators=(",", ":")).encode()
        return _FORMAT + urlsafe_b64encode(packed).decode().rstrip("=")


def session_access_key(token: str) -> str:
    """It matches s3_keys.SESSION_KEY."""
    digest = sha256(token.encode(errors="replace")).digest()
    return f"WSTS{b32encode(digest[:ACCESS_KEY_RANDOM_BYTES]).decode()}"


def session_secret(token: str, parent_secret: str, parent_made_s: float) -> str:
    """`parent_made_s`: a parent that is revoked and imported again does not bring its sessions back."""
    text = f"wormfs session {parent_made_s!r} {token}"
    return hmac.digest(parent_secret.encode(), text.encode(), "sha256").hex()[:40]


def claimed_session(access_key: str, token: str, now_s: float) -> S3Session:
    """The session that a request claims; only its signature proves the claim. Raises S3Error."""
    if not token:
        raise S3Error.of("InvalidAccessKeyId", "this access key is temporary, and needs its session token")
    fields = None
    if len(token) <= _TOKEN_MAX and token.startswith(_FORMAT) and session_access_key(token) == access_key:
        try:
            fields = json.loads(urlsafe_b64decode(token.removeprefix(_FORMAT).encode("ascii") + b"=="))
        except ValueError, RecursionError:
            fields = None
    match fields:
        case [str(parent), int(until_s), str(policy), str(nonce)] if token.isascii():
            if now_s >= until_s:
                raise S3Error.of("ExpiredToken", "the session has expired: call AssumeRole again")
            return S3Session(parent, until_s, policy, nonce)
    raise S3Error.of("InvalidToken", "the session token is damaged, or belongs to another access key")
