"""A node's identity at its start: the node finds it in its security folder, or forms a cluster's CA.

A new cluster has a CA before it has metadata, so that other servers can join it before a master is
elected. The cluster takes its id from the CA's certificates.
"""

import datetime
import logging
import uuid
from pathlib import Path

from wormfs.client.joining import ADMITTED
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.errors import ConfigError, DiskError, InvalidError, WrongClusterError
from wormfs.node.trust.file_records import note_certificate
from wormfs.node.trust.joining import FORMED, has_joined
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import TlsCredentials, has_identity
from wormfs.security.offline import give_identity
from wormfs.settings.node import NodeConfig
from wormfs.system.durable import write_file

log = logging.getLogger(__name__)


def own_credentials(config: NodeConfig, cluster_id: str, now: datetime.datetime) -> TlsCredentials | None:
    """The identity of this node; a node that begins a new cluster forms the cluster's CA first.

    `cluster_id`: the cluster of the node's disks; "" if they are new. None: the node has no identity, and its
    cluster is open. Raises ConfigError, WrongClusterError.
    """
    folder = config.security_folder
    if folder is not None and has_identity(folder):
        found = TlsCredentials(folder)
        own = found.identity.cluster_id
        if cluster_id not in ("", own):
            raise WrongClusterError(
                f"this node's disks belong to cluster {cluster_id}, and its identity in {folder} to {own}: "
                f"bring the right disks, or move {folder} away and join the disks' cluster with a token"
            )
        if not cluster_id and config.is_master and has_joined(folder):
            raise ConfigError(
                f"this node joined cluster {own} with a token, so it forms no cluster of its own: "
                f"set `join`, or move {folder} away"
            )
        if cluster_id or not config.is_master or not was_formed(folder):
            return found
        _set_aside(folder, own)
    joins = bool(config.join) and config.metadata.engine == "embedded"  # with etcd, `join` is for tokens
    if cluster_id or joins or not config.security.enforce:
        return None
    if folder is None:
        raise ConfigError(
            "a new cluster needs a folder for its CA, and `home` is empty: set `security.folder`, or "
            "`security.enforce: false` if everybody who reaches this node may do everything"
        )
    try:
        return _form(folder, config.name, now)
    except InvalidError as error:
        raise ConfigError(f"name: {error.message}") from None
    except OSError as error:
        raise ConfigError(
            f"the cluster's CA cannot be kept in {folder}: {error.strerror}; set `security.folder`"
        ) from None


def was_formed(folder: Path) -> bool:
    """Whether the cluster of this identity had metadata when this node last belonged to it."""
    return (folder / FORMED).exists()


def note_formed(folder: Path) -> None:
    """Record that the cluster of this identity has metadata. Raises DiskError."""
    try:
        if not was_formed(folder):
            write_file(folder / FORMED, b"")
        if (folder / ADMITTED).exists():  # on a frozen file system, even a needless unlink would hang
            (folder / ADMITTED).unlink(missing_ok=True)
    except OSError as error:
        raise DiskError(f"{folder} cannot be written: {error.strerror}") from None


def _set_aside(folder: Path, cluster_id: str) -> None:
    """Keep the identity of a cluster whose metadata is lost; its place is free for a new one."""
    kept = folder.with_name(f"{folder.name}-{cluster_id}")
    folder.rename(kept)
    log.warning(
        "all disks of cluster %s were given up: this node forms a new cluster; the old identity is in %s",
        cluster_id,
        kept,
    )


def _form(folder: Path, name: str, now: datetime.datetime) -> TlsCredentials:
    cluster_id = str(uuid.uuid4())
    identity = Identity(cluster_id, Kind.NODE, name)
    made = give_identity(
        folder, CertificateAuthority.form(cluster_id, now), identity, now, may_be_master=True
    )
    note_certificate(made)
    log.info("formed the CA of the new cluster %s, in %s", cluster_id, folder)
    return made
