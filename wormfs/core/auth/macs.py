"""Message authentication codes for what a master gives to a session that is bound to shares.

The session is not trusted, but it must hand grants and log entries on to the next master. All servers have
the keys of capabilities (capabilities.py), so each of them can tell what a master has made.

Format: the number of the key (4 bytes, big endian), then the keyed BLAKE2b (16) of the session's number (8)
and the data. The purpose is BLAKE2b's personalization, so no MAC is good for anything else.
"""

import hmac
from collections.abc import Sequence
from enum import Enum
from hashlib import blake2b

from wormfs.core.auth.capabilities import key_in_use
from wormfs.core.auth.rights import CapabilityKey

MAC_BYTES = 20


class Purpose(Enum):
    """What a MAC is for."""

    NUMBERS = b"wormfs numbers"
    ENTRY = b"wormfs entry"


def make_mac(keys: Sequence[CapabilityKey], purpose: Purpose, session: int, data: bytes) -> bytes:
    """The MAC of data for one session. There must be a key."""
    return _mac(key_in_use(keys), purpose, session, data)


def is_genuine(
    keys: Sequence[CapabilityKey], purpose: Purpose, session: int, data: bytes, mac: bytes
) -> bool:
    """Whether `make_mac` has made this MAC, with a key that is still good."""
    named = [key for key in keys if key.number == int.from_bytes(mac[:4])]
    return any(hmac.compare_digest(mac, _mac(key, purpose, session, data)) for key in named)


def _mac(key: CapabilityKey, purpose: Purpose, session: int, data: bytes) -> bytes:
    digest = blake2b(session.to_bytes(8), key=key.secret, person=purpose.value, digest_size=MAC_BYTES - 4)
    digest.update(data)
    return key.number.to_bytes(4) + digest.digest()
