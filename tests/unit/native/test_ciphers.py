"""The C library encrypts and decrypts the blocks of stripes exactly as Python does."""

import random

import pytest

from tests.unit.security.test_encryption import KEY, LENGTHS, _decrypted, _encrypted
from wormfs.core.errors import DecryptionError
from wormfs.core.model.encryption import PLAIN_BLOCK_BYTES, runs
from wormfs.native import library
from wormfs.security import encryption


@pytest.mark.parametrize("parts", [1, 3])
@pytest.mark.parametrize("length", LENGTHS)
def test_both_make_and_read_the_same_bytes(monkeypatch, parts, length):
    data, found = random.Random(length).randbytes(length), []
    monkeypatch.setattr(encryption.secrets, "token_bytes", bytes)
    for lacking in ("library", "AESGCM"):
        with monkeypatch.context() as patch:
            patch.setattr(encryption, lacking, None)
            how, coded = _encrypted(data, parts)
            wanted = list(runs(length, parts, length // 2, length))
            plain = b"".join(_decrypted(how, coded, run) for run in wanted)
            assert plain.startswith(data[wanted[0].start_bytes :])
            found.append(coded)
    assert found[0] == found[1]


@pytest.mark.parametrize("offset", [0, 16_367, 16_383, 16_384, 40_047])
def test_a_changed_byte_is_refused_and_its_block_is_not_shown(offset):
    plain, encrypted, out = b"x" * 40_000, bytearray(40_048), bytearray(40_000)
    assert library.encrypt_blocks(KEY.secret, 7, plain, encrypted)
    encrypted[offset] ^= 1
    assert not library.decrypt_blocks(KEY.secret, 7, out, encrypted)
    assert out == (b"x" * (offset // 16_384 * PLAIN_BLOCK_BYTES)).ljust(40_000, b"\0")


def test_python_reports_what_does_not_decrypt():
    how, coded = _encrypted(bytes(40_000), 1)
    coded[20_000] ^= 1
    with pytest.raises(DecryptionError):
        _decrypted(how, coded, next(runs(40_000, 1, 0, 40_000)))


@pytest.mark.parametrize(("key_bytes", "encrypted_bytes"), [(31, 116), (32, 115), (32, 117)])
@pytest.mark.parametrize("function", [library.encrypt_blocks, library.decrypt_blocks])
def test_wrong_lengths_are_refused(function, key_bytes, encrypted_bytes):
    with pytest.raises(ValueError, match="wrong length"):
        function(bytes(key_bytes), 0, bytearray(100), bytearray(encrypted_bytes))
