"""Nodes of an open cluster get identities, when an administrator is about to close the cluster."""

import datetime
import logging
import random
from collections.abc import Callable, Sequence

import trio

from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.client.tls_migration import CHECK_S, get_identity
from wormfs.core.auth.identities import Identity, Kind, proper_name
from wormfs.core.errors import ConfigError, UnavailableError, WormError
from wormfs.etcd.tls import note_plain_etcd
from wormfs.node.trust.file_records import note_certificate
from wormfs.node.trust.first_start import note_formed
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.dialing import renew_plain_connections
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import note_open, own, use
from wormfs.security.offline import give_identity
from wormfs.settings.node import NodeConfig
from wormfs.system.nurseries import plain_nursery
from wormfs.system.worker import NodeWorker

_CA_S = 10.0
log = logging.getLogger(__name__)


def form_ca(config: NodeConfig, cluster_id: str) -> None:
    """Give an older cluster a CA, and this node, its master, an identity. Blocks.

    Does nothing if the node has both. Raises ConfigError, UnavailableError.
    """
    credentials = own()
    if credentials is not None:
        if credentials.ca() is None:
            raise UnavailableError("the master has no key of the cluster's CA yet: ask again")
        return
    folder = config.security_folder
    if folder is None:
        raise ConfigError("the master has no place for the cluster's CA: set `security.folder` there")
    now = datetime.datetime.now(datetime.UTC)
    identity = Identity(cluster_id, Kind.NODE, proper_name(config.name))
    try:
        _prepare(config)
        made = give_identity(
            folder, CertificateAuthority.form(cluster_id, now), identity, now, may_be_master=True
        )
        note_certificate(made)
        use(made)
    except OSError as error:
        raise ConfigError(f"the cluster's CA cannot be kept in {folder}: {error.strerror}") from None
    log.info("formed the CA of this cluster, in %s", folder)


def _prepare(config: NodeConfig) -> None:
    """Before the identity: note what still talks plain, for a start in the middle of the change.

    Note also that the cluster is not new: no address admits a server to it.
    """
    assert config.security_folder is not None
    note_open(config.security_folder)
    note_formed(config.security_folder)
    if config.metadata.engine == "etcd":
        note_plain_etcd(config.security_folder)


async def _join(config: NodeConfig, seeds: Sequence[str]) -> None:
    if config.security_folder is None:
        raise ConfigError("there is no place for it: set `security.folder`")
    _prepare(config)
    async with plain_nursery() as nursery:
        peers = PeerTable(seeds, nursery, ClientOptions())
        try:
            await get_identity(peers, config.security_folder, Kind.NODE, name=config.name)
        finally:
            nursery.cancel_scope.cancel()


async def follow_closing(config: NodeConfig, access: Callable[[], AccessCopy], seeds: Sequence[str]) -> None:
    """Get an identity when the access table says so. `seeds`: addresses of nodes."""

    async def look() -> None:
        if not access().table.closing:
            return
        if own() is None:
            await _join(config, seeds)
        with trio.move_on_after(_CA_S):
            await IdentityMaintenance(config).wait_usable()
        renew_plain_connections()

    worker = NodeWorker(
        "tls-migration",
        "gets an identity when the cluster turns TLS on",
        log,
        level=logging.WARNING,
        errors=(WormError, OSError),
        failing="this node gets no identity before the cluster is closed",
    )
    await worker.run(look, lambda: CHECK_S * (0.5 + random.random()))
