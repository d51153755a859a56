"""A server gets its identity with a join token, before it does anything else."""

import logging
from functools import partial
from pathlib import Path

from wormfs.client.joining import Joiner, join
from wormfs.core.auth.identities import Kind, proper_name
from wormfs.core.auth.tokens import NO_TOKEN, parse_token
from wormfs.core.errors import ConfigError, NotPermittedError
from wormfs.node.trust.waiting import WaitForServers
from wormfs.security.credentials import Credentials, has_identity
from wormfs.settings.node import NodeConfig, host_of
from wormfs.system.durable import write_file
from wormfs.system.retry import retry

_JOINED_WITH = "joined-with"
"""This file has the number of the token that was used last: the configuration may name the token for ever."""
_PAUSE_S = 1.0
log = logging.getLogger(__name__)


def enrollment_addresses(config: NodeConfig) -> list[str]:
    """Nodes that may let this one in: those of `join`; with etcd else the nodes beside its members."""
    if config.join:
        return list(config.join)
    port = config.listen.rpartition(":")[2]
    beside = [f"{endpoint.rpartition(':')[0]}:{port}" for endpoint in config.metadata.endpoints]
    return [address for address in beside if address not in (config.listen, config.advertise)]


def _has_founder(config: NodeConfig, cluster_id: str) -> bool:
    """Whether another server forms this new one's cluster: the first of metadata.endpoints does."""
    metadata, folder = config.metadata, config.security_folder
    begins = not cluster_id and folder is not None and not has_identity(folder) and config.security.enforce
    return begins and metadata.managed and metadata.member != metadata.endpoints[0]


async def _join_founder(config: NodeConfig, folder: Path) -> None:
    """Join the first server of a new cluster: see first_servers.py."""
    host, port = host_of(config.metadata.endpoints[0]), config.listen.rpartition(":")[2]
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    log.info("%s forms the cluster: this server joins it there", address)
    await _join_patiently(Joiner(NO_TOKEN, Kind.NODE, config.name), [address], folder)


def has_joined(folder: Path) -> bool:
    """Whether this folder has an identity that a join token gave."""
    return has_identity(folder) and (folder / _JOINED_WITH).exists()


def has_used_token(config: NodeConfig) -> bool:
    """Whether this server got its identity with the configured token."""
    folder, number = config.security_folder, parse_token(config.join_token).number
    return folder is not None and has_joined(folder) and (folder / _JOINED_WITH).read_text("ascii") == number


async def join_with_token(config: NodeConfig, cluster_id: str) -> None:
    """Use the configured token, unless this server did so before. The first servers need none.

    `cluster_id`: the cluster of the server's disks; "" if they are new. Waits for nodes that are not
    there yet. Raises ConfigError, NotPermittedError, WrongClusterError.
    """
    folder = config.security_folder
    if not config.join_token:
        if folder is not None and _has_founder(config, cluster_id):
            await _join_founder(config, folder)
        return
    if folder is None:
        raise ConfigError(
            "join_token: `home` is empty, so there is no place for an identity: set `security.folder`"
        )
    token = parse_token(config.join_token)
    if has_used_token(config):
        return
    joiner = Joiner(token, Kind.NODE, proper_name(config.name), cluster_id)
    try:
        credentials = await _join_patiently(joiner, enrollment_addresses(config), folder)
    except NotPermittedError as error:
        if not has_identity(folder):
            raise
        log.warning("the identity of this node stays as it is: %s", error.message)
    else:
        log.info("%s has its identity, of cluster %s", config.name, credentials.identity.cluster_id)
    write_file(folder / _JOINED_WITH, token.number.encode())


async def _join_patiently(joiner: Joiner, addresses: list[str], folder: Path) -> Credentials:
    """Try until a node answers: the servers of a new cluster may start in any order."""
    waiting = WaitForServers("to join the cluster")
    attempt = partial(join, joiner, addresses, folder)
    return await retry(
        attempt, pause_s=_PAUSE_S, jitter=True, failed=lambda error: waiting.note_failure(error.message)
    )
