"""The text of the token that pairs two clusters."""

import hashlib
from base64 import urlsafe_b64decode, urlsafe_b64encode

from google.protobuf.message import DecodeError

from wormfs.core.errors import InvalidError
from wormfs.rpc.v1.mirror_link_pb2 import MirrorToken

PREFIX = "wormfs-mirror1."
REFUSAL = "the other site says: "
"""A problem that begins so is not one of the link."""
SECRET_BYTES = 32
_CHECK_BYTES = 4
TOKEN_MAX = 16_384


def _check(packed: bytes) -> bytes:
    """Finds a token that was cut short or mistyped."""
    return hashlib.sha256(packed).digest()[:_CHECK_BYTES]


def token_text(token: MirrorToken) -> str:
    """One word, which needs no quotes in a shell."""
    packed = token.SerializeToString()
    return PREFIX + urlsafe_b64encode(packed + _check(packed)).decode().rstrip("=")


def parse_token(text: str) -> MirrorToken:
    """The reverse. Raises InvalidError, which does not repeat the text."""
    try:
        found = urlsafe_b64decode(text[:TOKEN_MAX].strip().removeprefix(PREFIX) + "==")
        packed, check = found[:-_CHECK_BYTES], found[-_CHECK_BYTES:]
        if check == _check(packed) and len((token := MirrorToken.FromString(packed)).secret) == SECRET_BYTES:
            return token
    except ValueError, DecodeError:
        pass
    raise InvalidError("the token is not complete: copy all that `wormfs mirror token` has printed")
