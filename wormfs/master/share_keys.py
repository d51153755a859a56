"""The master's part in encrypted shares: makes keys, and gives them to clients that may use the share.

The same cluster keys protect the secrets of S3 keys and of the cluster's settings.
"""

import logging
import secrets
from collections.abc import Callable, Collection, Iterable

import trio

from wormfs.core.auth.rights import ApiKey
from wormfs.core.auth.s3_keys import S3Credential, credential_of, s3_keys
from wormfs.core.errors import ConfigError, NoKeyError, NotSupportedError, UnavailableError
from wormfs.core.events import ApiKeySet, PeerSet, ShareKeySet
from wormfs.core.features import Feature
from wormfs.core.model.mirrors import MirrorPeer
from wormfs.core.model.records import WrappedKey
from wormfs.core.repeats import RepeatFilter
from wormfs.core.shares.share_keys import decide_encrypt, decide_new_key, decide_set_key, with_inherited
from wormfs.core.state import Decision
from wormfs.master.admission import SessionAdmission
from wormfs.master.config import StoredConfig
from wormfs.master.exclusive import Exclusive
from wormfs.master.nodes import Nodes
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2
from wormfs.security.cluster_keys import ClusterKeys, wrapped_by
from wormfs.security.encryption import KEY_BYTES, ShareKey

SPREAD_S = 20.0
"""How long to wait until all nodes that may be master have a new cluster key."""
log = logging.getLogger(__name__)


class ShareKeyService:
    """Handlers and decisions of one mastership."""

    def __init__(
        self, nodes: Nodes, admission: SessionAdmission, exclusive: Exclusive, cluster_keys: ClusterKeys
    ) -> None:
        self._machine = admission.machine
        self._nodes = nodes
        self._admission = admission
        self._exclusive = exclusive
        self._cluster_keys = cluster_keys
        self.config = StoredConfig(admission.machine, cluster_keys)
        self._held: dict[int, frozenset[int]] = {}  # by node that may be master: the cluster keys it has
        self._heard = trio.Event()  # a node has reported its keys
        self._unreadable = RepeatFilter()

    async def get(
        self, context: RequestContext, request: metadata_pb2.GetShareKeysRequest, _: DataBuffer | None
    ) -> metadata_pb2.GetShareKeysReply:
        """GetShareKeys."""
        await self._admission.admit(request.caller.session_id, context.connection)
        reply = metadata_pb2.GetShareKeysReply()
        grants = context.principal.grants
        usable = self._machine.read(lambda state: with_inherited(state, grants or ()))
        for number, share, wrapped in self._all():
            if grants is not None and share not in usable:
                continue
            reply.keys.add(number=number, share=share, secret=self._cluster_keys.unwrap(number, wrapped))
        return reply

    def key(self, number: int) -> ShareKey:
        """A share key, for the master's own checks of chunks. Raises NoKeyError, ConfigError."""
        found = self._machine.read(lambda state: state.share_keys.all.get(number))
        if found is None:
            raise NoKeyError(f"there is no share key {number}")
        return ShareKey(number, self._cluster_keys.unwrap(number, found.wrapped))

    def _all(self) -> list[WrappedKey]:
        return self._machine.read(lambda state: list(state.share_keys.all.values()))

    def _set(self, key: WrappedKey) -> None:
        self._machine.change(lambda _: decide_set_key(key))

    async def make_share(
        self, decide: Callable[[SqliteState], Decision], removed: Collection[int] = ()
    ) -> Decision:
        """Log a decision that makes a share, with the share's first key: it is encrypted from its start.

        Makes the first cluster key if need be. `removed`: as in `decide_encrypt`. Raises InvalidError,
        ConfigError, NoKeyError, NotSupportedError, UnavailableError.
        """
        if not self._admission.all_know(Feature.ENCRYPTION):
            raise NotSupportedError("a mount of an older program cannot read encrypted files: mount it anew")
        await self.ensure_cluster_key()
        await self._exclusive.recall_all()  # a holder would go on with plain bytes
        return self._machine.change(lambda view: decide_encrypt(view, decide(view), self._new_key, removed))

    async def ensure_cluster_key(self) -> None:
        """Make the first cluster key if need be, and wait until the nodes that may be master have it.

        Raises ConfigError, NoKeyError, UnavailableError.
        """
        if not self._cluster_keys.numbers:
            if self._needed_numbers():
                raise NoKeyError("this node does not have the cluster key: import it first")
            self._make_cluster_key()
        await self._spread()

    def wrap_s3_secret(self, access_key: str, secret: str) -> S3Credential:
        """Encrypt the secret of an S3 key. Raises NoKeyError."""
        return S3Credential(access_key, self._cluster_keys.encrypt(f"S3 key {access_key}", secret.encode()))

    def s3_secret(self, credential: S3Credential) -> str:
        """Decrypt the secret of an S3 key. Raises NoKeyError, ConfigError."""
        return self._cluster_keys.decrypt(f"S3 key {credential.access_key}", credential.wrapped).decode()

    def wrap_peer_secret(self, peer: str, secret: bytes) -> bytes:
        """Encrypt the secret that this cluster has in common with a peer of mirrors. Raises NoKeyError."""
        return self._cluster_keys.encrypt(f"mirror peer {peer}", secret)

    def peer_secret(self, peer: MirrorPeer) -> bytes:
        """Decrypt it. Raises NoKeyError, ConfigError."""
        return self._cluster_keys.decrypt(f"mirror peer {peer.id}", peer.secret)

    def _rewrap(self, key: ApiKey) -> None:
        old = credential_of(key)
        new = self.wrap_s3_secret(old.access_key, self.s3_secret(old))
        self._machine.change(lambda _: Decision((ApiKeySet(key._replace(secret_hash=new.stored)),)))

    def _needed_numbers(self) -> set[int]:
        """The cluster keys that encrypt something."""
        credentials = map(credential_of, s3_keys(self._machine.cluster.access))
        wrapped = [*(key.wrapped for key in self._all()), *(each.wrapped for each in credentials)]
        wrapped += [each.secret for each in self._machine.keeper.identity.mirrors.peers.values()]
        return {*map(wrapped_by, wrapped), *self.config.key_numbers()}

    def _new_key(self, number: int) -> bytes:
        """A random share key with this number, wrapped."""
        return self._cluster_keys.wrap(number, secrets.token_bytes(KEY_BYTES))

    def _make_cluster_key(self) -> int:
        return self._cluster_keys.make(self._machine.now_ns() // 10**9)

    def rotate_share_key(self, name: str) -> int:
        """Give an encrypted share a new key, for what is written from now on; returns the key's number.

        Raises NotFoundError, InvalidError when the share is not encrypted; NoKeyError.
        """
        decision = self._machine.change(lambda view: decide_new_key(view, name, self._new_key))
        (event,) = decision.events
        assert isinstance(event, ShareKeySet)
        return event.number

    async def rotate_cluster_key(self) -> int:
        """Make a new cluster key, and have it protect all share keys and S3 keys; returns its number.

        Older backups of the metadata need the old keys, so these stay. Raises ConfigError, NoKeyError,
        UnavailableError.
        """
        newest = self._make_cluster_key()
        await self._spread()
        for key in self._all():
            secret = self._cluster_keys.unwrap(key.number, key.wrapped)
            self._set(key._replace(wrapped=self._cluster_keys.wrap(key.number, secret)))
        for s3_key in s3_keys(self._machine.cluster.access):
            self._rewrap(s3_key)
        for peer in list(self._machine.keeper.identity.mirrors.peers.values()):
            again = PeerSet(peer._replace(secret=self.wrap_peer_secret(peer.id, self.peer_secret(peer))))
            self._machine.change(lambda _: Decision((again,)))  # noqa: B023
        self.config.encrypt_again()
        return newest

    # Cluster keys on the other nodes that may be master

    def missing_at(self, node: int, numbers: Iterable[int]) -> list[str]:
        """A node that may be master reports its cluster keys. Returns those that it lacks."""
        self._held[node] = frozenset(numbers)
        self._heard.set()
        self._heard = trio.Event()
        if self._own_numbers() <= self._held[node]:
            return []
        return self._cluster_keys.printed()

    def _own_numbers(self) -> frozenset[int]:
        """The cluster keys here; none if their file cannot be read."""
        try:
            return self._cluster_keys.numbers
        except ConfigError as error:
            if self._unreadable.is_news(error.message):
                log.error("%s", error.message)
            return frozenset()

    def missing(self) -> bool:
        """Whether a cluster key is missing here, so that some encrypted files or S3 keys cannot be used."""
        needed = self._needed_numbers()
        return bool(needed) and not needed <= self._own_numbers()

    def lacking(self) -> list[int]:
        """The nodes that are online and may be master, but do not have all cluster keys."""
        numbers = self._own_numbers()
        return [node for node, held in self._held.items() if self._nodes.is_up(node) and not numbers <= held]

    async def _spread(self) -> None:
        """Wait until the loss of this node would not lose a cluster key. Raises UnavailableError."""
        with trio.move_on_after(SPREAD_S):
            while self.lacking():
                await self._heard.wait()
            return
        raise UnavailableError(
            f"node {self.lacking()[0]} may be master, and does not take the cluster key: its log says why"
        )
