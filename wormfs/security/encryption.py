"""Encrypts and decrypts the bytes of stripes and inline ranges (docs/use/encryption.md): AES-256-GCM.

Each write has a random salt, and so a cipher key of its own. The nonce is the place of the bytes. So a tag
proves that the bytes belong to this write and to this place. The key does not derive from the stripe id,
because a power cut or a restored backup can make the master give out an id again.

The C library does the blocks of stripes without the GIL. After any failure there, Python does them again.
"""

import hashlib
import secrets
from collections.abc import Callable
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from wormfs.core.errors import DecryptionError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.model.encryption import (
    INLINE_OVERHEAD_BYTES,
    PLAIN_BLOCK_BYTES,
    SALT_BYTES,
    TAG_BYTES,
    BlockRun,
    EncryptedBytes,
    Encryption,
    inline_head,
    runs,
)
from wormfs.native import library

KEY_BYTES = 32
_NONCE_BYTES = 12
_BLOCKS_BITS = 32


class ShareKey(NamedTuple):
    """A key of a share, as clients get it."""

    number: int
    secret: bytes

    def __repr__(self) -> str:
        return f"<ShareKey {self.number}>"  # secrets must not get into logs


def _derived_key(secret: bytes, salt: bytes, purpose: bytes) -> bytes:
    return hashlib.blake2b(salt, key=secret, person=purpose, digest_size=KEY_BYTES).digest()


def _stripe_key(secret: bytes, salt: bytes) -> bytes:
    return _derived_key(secret, salt, b"wormfs stripe")


def _inline_cipher(secret: bytes, salt: bytes) -> AESGCM:
    return AESGCM(_derived_key(secret, salt, b"wormfs extent"))


def encrypt_stripe(
    key: ShareKey, data: memoryview, length_bytes: int, parts: int, out: memoryview
) -> Encryption:
    """Encrypt a stripe into `out`, and return how: the salt is new.

    `data`: `length_bytes` of the file, and padding for `parts` equal chunks. `out`: for coded_length_bytes().
    """
    encryption = Encryption(key.number, parts, secrets.token_bytes(SALT_BYTES))
    secret = _stripe_key(key.secret, encryption.salt)
    end = 0
    for run in runs(length_bytes, parts, 0, len(data)):
        out[end : run.coded_start_bytes] = bytes(run.coded_start_bytes - end)  # old bytes of the buffer
        end = run.coded_start_bytes + run.coded_length_bytes
        plain, encrypted = data[run.start_bytes : run.end_bytes], out[run.coded_start_bytes : end]
        if library is None or not library.encrypt_blocks(secret, _first_nonce(run), plain, encrypted):
            _each_block(run, plain, encrypted, AESGCM(secret).encrypt_into)
    out[end:] = bytes(len(out) - end)
    return encryption


def decrypt_run(
    key: ShareKey, encryption: Encryption, run: BlockRun, encrypted: memoryview, out: memoryview
) -> None:
    """Decrypt some blocks of a stripe. `encrypted` and `out` begin with them, and may be longer.

    Raises DecryptionError.
    """
    secret = _stripe_key(key.secret, encryption.salt)
    out, encrypted = out[: run.length_bytes], encrypted[: run.coded_length_bytes]
    if library is not None and library.decrypt_blocks(secret, _first_nonce(run), out, encrypted):
        return
    decrypt = AESGCM(secret).decrypt_into

    def decrypt_block(nonce: bytes, to: memoryview, _: None, block: memoryview) -> int:
        return decrypt(nonce, block, None, to)

    try:
        _each_block(run, out, encrypted, decrypt_block)
    except InvalidTag:
        raise DecryptionError(
            f"the bytes do not decrypt with share key {key.number}: they were changed, or belong elsewhere"
        ) from None


def _first_nonce(run: BlockRun) -> int:
    return (run.part << _BLOCKS_BITS) + run.first_block


def _each_block(
    run: BlockRun,
    plain: memoryview,
    encrypted: memoryview,
    do: Callable[[bytes, memoryview, None, memoryview], int],
) -> None:
    number = _first_nonce(run)
    for start in range(0, run.length_bytes, PLAIN_BLOCK_BYTES):
        block = plain[start : start + PLAIN_BLOCK_BYTES]
        at = start // PLAIN_BLOCK_BYTES * CHECKSUM_BLOCK_BYTES
        do(number.to_bytes(_NONCE_BYTES, "big"), block, None, encrypted[at : at + len(block) + TAG_BYTES])
        number += 1


def encrypt_inline(key: ShareKey, start_bytes: int, data: bytes) -> EncryptedBytes:
    """Encrypt an inline range that begins at `start_bytes` in its stripe."""
    salt = secrets.token_bytes(SALT_BYTES)
    cipher = _inline_cipher(key.secret, salt)
    encrypted = cipher.encrypt(start_bytes.to_bytes(_NONCE_BYTES, "big"), data, None)
    return EncryptedBytes(inline_head(key.number, salt) + encrypted)


def decrypt_inline(key: ShareKey, start_bytes: int, data: EncryptedBytes) -> bytes:
    """The visible bytes of a range that begins at `start_bytes` in its stripe. Raises DecryptionError."""
    nonce = (start_bytes - data.start_bytes).to_bytes(_NONCE_BYTES, "big", signed=True)
    encrypted = memoryview(data.ciphertext)[INLINE_OVERHEAD_BYTES - TAG_BYTES :]
    try:
        whole = _inline_cipher(key.secret, data.salt).decrypt(nonce, encrypted, None)
    except InvalidTag:
        raise DecryptionError(
            f"inline data does not decrypt with share key {key.number}: it was changed, or belongs elsewhere"
        ) from None
    return whole[data.start_bytes : data.start_bytes + data.length_bytes]
