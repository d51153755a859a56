"""The cluster keys, which protect share keys and S3 secrets: `sealing.json` in the security folder.

The metadata and its backups have share keys only encrypted by a cluster key. So whoever gets a disk, a backup
or etcd's data cannot read encrypted shares. If all copies of the cluster keys are lost, nobody can.
"""

import hashlib
import json
import secrets
from collections.abc import Iterable
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from wormfs.core.errors import ConfigError, InvalidError, NoKeyError
from wormfs.system import spares
from wormfs.system.durable import write_file

_FILE = "sealing.json"
_NUMBER_BYTES = 4
_NONCE_BYTES = 12
_PRINTED = "clusterkey1"


class ClusterKeys:
    """The cluster keys of one node. Reads the file again when a key is missing: it may have been added."""

    def __init__(self, folder: Path | None) -> None:
        """None: this node has no place for secrets."""
        self._file = None if folder is None else folder / _FILE
        self._keys: dict[int, bytes] = {}

    @classmethod
    def given(cls, printed: Iterable[str]) -> ClusterKeys:
        """Keys that are only in memory, each as `printed` shows it. Raises InvalidError."""
        keys = cls(None)
        keys._keys = dict(map(_parse, printed))
        return keys

    def _read(self) -> None:
        if self._file is None:
            return
        try:
            stored = json.loads(spares.read(self._file))
            self._keys = {int(number): bytes.fromhex(key) for number, key in stored["keys"].items()}
        except FileNotFoundError:
            self._keys = {}
        except (OSError, ValueError, KeyError, AttributeError) as error:
            raise ConfigError(f"the cluster keys in {self._file} cannot be read: {error}") from error

    @property
    def numbers(self) -> frozenset[int]:
        """The numbers of all keys here. The highest one encrypts."""
        self._read()
        return frozenset(self._keys)

    def add(self, keys: Iterable[str]) -> None:
        """Keep keys, each as `printed` shows it. Durable on return. Raises InvalidError, ConfigError."""
        self._read()
        added = dict(map(_parse, keys))
        for number, key in added.items():
            if self._keys.get(number, key) != key:
                raise InvalidError(f"this node has another cluster key {number}: that is of another cluster")
        if not added.keys() <= self._keys.keys():
            self._write(self._keys | added)

    def make(self, now_s: int) -> int:
        """Make a new key; returns its number: the time, so that no other master makes one of the same number.

        Raises ConfigError.
        """
        self._read()
        number = max(now_s, 1 + max(self._keys, default=0))
        self._write({**self._keys, number: secrets.token_bytes(32)})
        return number

    def _write(self, keys: dict[int, bytes]) -> None:
        if self._file is None:
            raise ConfigError("this node has no folder for keys: set security.folder in its node.yaml")
        stored = {"keys": {str(number): key.hex() for number, key in sorted(keys.items())}}
        self._file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_file(self._file, json.dumps(stored, indent=1).encode() + b"\n", mode=0o600)
        self._keys = keys

    def printed(self) -> list[str]:
        """Each key as one line of text, to print for the safe, or to take to another node."""
        self._read()
        return [
            f"{_PRINTED}.{number}.{key.hex()}.{_check(number, key)}"
            for number, key in sorted(self._keys.items())
        ]

    def wrap(self, share_key: int, secret: bytes) -> bytes:
        """Encrypt the share key with a number by the newest cluster key. Raises NoKeyError."""
        return self.encrypt(f"share key {share_key}", secret)

    def encrypt(self, what: str, secret: bytes) -> bytes:
        """As `wrap`, for any secret. `what` names it, and is authenticated: it must never change."""
        if not self._keys:
            self._read()
        if not self._keys:
            raise NoKeyError("this node has no cluster key")
        number = max(self._keys)
        nonce = secrets.token_bytes(_NONCE_BYTES)
        head = number.to_bytes(_NUMBER_BYTES, "big")
        return head + nonce + AESGCM(self._keys[number]).encrypt(nonce, secret, _place(what))

    def unwrap(self, share_key: int, wrapped: bytes) -> bytes:
        """Decrypt the share key with a number. Raises NoKeyError when the cluster key is not here."""
        return self.decrypt(f"share key {share_key}", wrapped)

    def decrypt(self, what: str, wrapped: bytes) -> bytes:
        """The reverse of `encrypt`. Raises NoKeyError."""
        number = wrapped_by(wrapped)
        if number not in self._keys:
            self._read()
        if number not in self._keys:
            raise NoKeyError(
                f"the master does not have cluster key {number}: `wormfs keys import` on its server"
            )
        nonce = wrapped[_NUMBER_BYTES : _NUMBER_BYTES + _NONCE_BYTES]
        encrypted = wrapped[_NUMBER_BYTES + _NONCE_BYTES :]
        try:
            return AESGCM(self._keys[number]).decrypt(nonce, encrypted, _place(what))
        except InvalidTag:
            raise NoKeyError(f"cluster key {number} does not decrypt {what}") from None


def wrapped_by(wrapped: bytes) -> int:
    """The number of the cluster key that encrypts a share key."""
    return int.from_bytes(wrapped[:_NUMBER_BYTES], "big")


def _place(what: str) -> bytes:
    return f"wormfs {what}".encode()


def _check(number: int, key: bytes) -> str:
    """Finds mistakes of people who type a printed key."""
    return hashlib.blake2b(b"%d" % number, key=key, digest_size=4).hexdigest()


def _parse(printed: str) -> tuple[int, bytes]:
    try:
        kind, number, key, check = printed.strip().split(".")
        parsed = int(number), bytes.fromhex(key)
        if kind == _PRINTED and len(parsed[1]) == 32 and check == _check(*parsed):
            return parsed
    except ValueError:
        pass
    raise InvalidError(f"this is no cluster key, or a digit is wrong: it begins with {_PRINTED}.")
