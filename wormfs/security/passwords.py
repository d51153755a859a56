"""Hashes of passwords, by argon2id. Hashing takes much time and memory on purpose: call these in a thread."""

import unicodedata

import argon2
from argon2.exceptions import Argon2Error, InvalidHashError

from wormfs.core.errors import InvalidError

LENGTH_MIN = 8
LENGTH_MAX = 1000
# One of the choices of the OWASP password storage cheat sheet (2023).
_HASHER = argon2.PasswordHasher(time_cost=2, memory_cost=19 * 1024, parallelism=1)
_NOBODYS = "$argon2id$v=19$m=19456,t=2,p=1$dl23HuYFvYQOUvJEtqMxyQ$kCcs5du6OqZBpB3JoAYzIJ6o+Z8872tDQtMM3kiZCGk"
"""The hash of random bytes that nobody has kept."""


def hash_password(password: str) -> str:
    """What the cluster keeps of a new password. Raises InvalidError for one that is too short or too long."""
    password = _same(password)
    if not LENGTH_MIN <= len(password) <= LENGTH_MAX:
        raise InvalidError(f"a password has {LENGTH_MIN} characters or more, {LENGTH_MAX} at most")
    return _HASHER.hash(password)


def is_password(password: str, password_hash: str) -> bool:
    """Whether this is the password. Takes as long for the empty hash, which no password has."""
    try:
        found = _HASHER.verify(password_hash or _NOBODYS, _same(password[: LENGTH_MAX + 1]))
    except Argon2Error, InvalidHashError:
        return False
    return found and bool(password_hash)


def check_hash(password_hash: str) -> None:
    """Raise InvalidError for hashes that hash_password does not make: checking one could take all memory."""
    try:
        found = argon2.extract_parameters(password_hash)
    except InvalidHashError:
        raise InvalidError("this is no hash of a password") from None
    if found != argon2.extract_parameters(_NOBODYS):
        raise InvalidError("the hash of the password was made by another version of WormFS: use this one")


def _same(password: str) -> str:
    """Keyboards and browsers write letters such as é in two ways."""
    return unicodedata.normalize("NFC", password)
