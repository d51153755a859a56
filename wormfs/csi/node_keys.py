"""How a Kubernetes node gets its identity without a secret that all nodes share.

A node makes a key pair, and its CSI id contains the public key. With the node's first volume the controller
sends a join token through Kubernetes, encrypted for this key (HPKE, RFC 9180). The identity's name contains a
hash of the key, so a node gains nothing by claiming another node's name.
"""

import hashlib
import re
from dataclasses import dataclass
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey

from wormfs.core.auth.identities import client_name, proper_name
from wormfs.core.auth.tokens import JoinToken, parse_token
from wormfs.core.errors import ConfigError, NotFoundError, RefusedError
from wormfs.system.durable import write_file

TOKEN_FIELD = "encryptedJoinToken"
"""The key in `publish_context`."""
_NAME_MAX = 34
_NODE_ID = re.compile(rf"([A-Za-z0-9._-]{{1,{_NAME_MAX}}}):([0-9a-f]{{64}})")
_IDENTITY = re.compile(r"(client/)?csi-.+-[0-9a-f]{24}")
_SUITE = hpke.Suite(hpke.KEM.X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM)
_PURPOSE = b"wormfs csi join token"


@dataclass(frozen=True, slots=True)
class NodeId:
    """A Kubernetes node, as the controller knows it."""

    name: str
    public_key: bytes

    @property
    def machine(self) -> str:
        """The name of its identity."""
        return f"csi-{self.name}-{hashlib.sha256(self.public_key).hexdigest()[:24]}"

    @property
    def identity(self) -> str:
        """As grants name it."""
        return client_name(self.machine)

    def encrypt(self, token: str) -> str:
        """A join token that only this node can read."""
        return _SUITE.encrypt(
            token.encode(), X25519PublicKey.from_public_bytes(self.public_key), _PURPOSE
        ).hex()


def parse_node_id(text: str) -> NodeId:
    """Raises NotFoundError."""
    found = _NODE_ID.fullmatch(text)
    if found is None:
        raise NotFoundError(
            f"{text!r} is no node of this driver: `kubectl get csinodes -o yaml` shows the ids"
        )
    return NodeId(found[1], bytes.fromhex(found[2]))


def is_of_node(identity: str) -> bool:
    """Whether the driver made this identity, or this name of one. It leaves the grants of others alone."""
    return _IDENTITY.fullmatch(identity) is not None


class NodeKey:
    """The private key of this node."""

    def __init__(self, file: Path, node_name: str) -> None:
        """Read the file, or make it. Raises ConfigError, OSError."""
        if not file.exists():
            write_file(file, X25519PrivateKey.generate().private_bytes_raw(), mode=0o600)
        try:
            self._key = X25519PrivateKey.from_private_bytes(file.read_bytes())
        except ValueError:
            raise ConfigError(f"{file} is damaged: drain this node, and remove the file") from None
        self.node_id = (
            f"{proper_name(node_name)[:_NAME_MAX]}:{self._key.public_key().public_bytes_raw().hex()}"
        )

    def decrypt(self, text: str) -> JoinToken:
        """The token of NodeId.encrypt. Raises RefusedError."""
        try:
            return parse_token(_SUITE.decrypt(bytes.fromhex(text), self._key, _PURPOSE).decode())
        except ValueError, InvalidTag:
            raise RefusedError(
                "this node has no identity, and the volume brought no join token for it: see "
                "'Giving a node a new identity' in docs/deploy/kubernetes.md"
            ) from None
