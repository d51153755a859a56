"""`wormfs join`: makes this machine one more server of a cluster."""

import shutil
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import trio

from wormfs.client.calls import Target, call_master, master_map, master_of, node_map
from wormfs.client.joining import Joiner, join
from wormfs.client.renewal import renew_if_due
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import JoinToken
from wormfs.core.errors import (
    ConfigError,
    InvalidError,
    NotPermittedError,
    UnavailableError,
    WrongClusterError,
)
from wormfs.daemon.user import as_node_user
from wormfs.etcd.member.command import find_binary
from wormfs.etcd.member.discard import discard_member
from wormfs.master.registration_rules import check_new_server
from wormfs.metadata.log.disks import read_copy_list
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.fast_disks import folders
from wormfs.node.membership.state import member_of
from wormfs.node.setup import files
from wormfs.node.setup.draft import (
    ConfigDraft,
    Wishes,
    cluster_of,
    draft_of,
    give_disks,
    identity_of,
    is_served,
)
from wormfs.node.setup.files import NodeUnit
from wormfs.node.trust.first_start import was_formed
from wormfs.rpc.cluster_map import trusted_nodes, usable_addresses
from wormfs.rpc.methods import SERVERS_GET_LAYOUT
from wormfs.rpc.v1 import cluster_pb2, enrollment_pb2
from wormfs.rpc.v1.servers_pb2 import GetLayoutRequest, Layout
from wormfs.security.ca import pinned
from wormfs.security.credentials import use
from wormfs.settings.known_servers import known_servers, note_servers
from wormfs.settings.membership import EtcdMembership, MetadataAt, own_endpoint, save_membership
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import read_identity
from wormfs.system.durable import fsync_folder
from wormfs.system.retry import polls, retry

BEFORE_JOIN = "metadata-before-join"
_ANSWER_S = 15.0
"""Longer than an election, and than a dead node counts as online."""
_PAUSE_S = 0.5
_LOOP_S = 30.0
"""Longer than a node runs that fails at each start."""


def join_server(wishes: Wishes, token: JoinToken, servers: Sequence[str], replaces: str = "") -> ConfigDraft:
    """Get an identity, and write the configuration. A node that has joined and runs is left as it is.

    Raises WormError.
    """
    draft = draft_of(wishes, servers)
    config, disks_cluster = draft.config, cluster_of(draft.config)
    assert config.security_folder is not None
    servers = list(dict.fromkeys((*servers, *known_servers(config.security_folder))))
    if config.metadata.automatic:
        try:
            find_binary(config.metadata.binary)
        except ConfigError as error:
            draft.notes.append(f"this server cannot keep metadata: {error.message}")
    uuids = [each["uuid"] for path in config.disks if (each := read_identity(path)) and each["number"]]
    server = enrollment_pb2.NewServer(
        address=config.address, replaces=replaces, disk_uuids=uuids, cluster_id=disks_cluster
    )
    before = identity_of(config)
    before_id = before.identity.cluster_id if before else ""
    with as_node_user(config):
        known = _map_with_identity(config, token, servers, disks_cluster)
    if known is not None and (_is_online(config, known) if draft.is_new else _runs(wishes, config)):
        if draft.is_new or draft.config != files.config_in(files.read_text(wishes.file)):
            raise ConfigError(f"{config.name} has joined already: see `wormfs disk add` and `node readdress`")
        if config.metadata.automatic:
            files.write_client_file(draft.file, config)
        return draft
    if known is None:
        with as_node_user(config):
            known = _enroll(config, Joiner(token, Kind.NODE, config.name, disks_cluster, server), servers)
    else:
        known = _once_offline(config, known, servers)
        server.has_identity = not draft.is_new
        if replaces not in {each.name for each in known.nodes}:  # it may be gone since the first try
            server.replaces = ""
        check_new_server(config.name, server, known)
    if disks_cluster not in ("", known.cluster_id):
        raise WrongClusterError(f"the disks belong to cluster {disks_cluster}, not to {known.cluster_id}")
    _follow_cluster(draft, known, replaces)
    layout = call_master(Target(tuple(servers), _ANSWER_S), SERVERS_GET_LAYOUT, GetLayoutRequest()).layout
    NodeUnit(wishes.file).stop()
    if is_served(config):
        raise ConfigError("a node serves these disks: stop it, and run this command again")
    give_disks(config)
    with as_node_user(config):
        if before_id not in ("", known.cluster_id):
            trio.run(discard_member, config)
        _begin_afresh(draft, known, layout)
    draft.write()
    return draft


def _runs(wishes: Wishes, config: NodeConfig) -> bool:
    """Whether a node serves the disks. One that systemd restarts in a loop has them for some seconds."""
    service = NodeUnit(wishes.file)
    for _ in polls(_LOOP_S, _PAUSE_S):
        if not is_served(config) or service.failure():
            return False
        if not service.has_failed_before():
            break
    return True


def _is_online(config: NodeConfig, known: cluster_pb2.ClusterMap) -> bool:
    return any(
        each.name == config.name and each.online and config.address in each.addresses for each in known.nodes
    )


def _once_offline(
    config: NodeConfig, known: cluster_pb2.ClusterMap, servers: Sequence[str]
) -> cluster_pb2.ClusterMap:
    """The master's map. A node that has just died counts as online there for some seconds."""
    for _ in polls(_ANSWER_S, _PAUSE_S):
        if not _is_online(config, known):
            break
        known = master_map(Target(tuple(servers), _ANSWER_S))
    return known


def _map_with_identity(
    config: NodeConfig, token: JoinToken, servers: Sequence[str], disks_cluster: str
) -> cluster_pb2.ClusterMap | None:
    """The master's map, if this server's identity is still good."""
    if (credentials := identity_of(config)) is None:
        return None
    if pinned(credentials.trusted(), token.authority) is None:
        if was_formed(credentials.folder) and not disks_cluster:
            raise WrongClusterError(
                f"this server belongs to another cluster than the token: to give that one up, stop the "
                f"node, and move {config.home} and its node.yaml away"
            )
        return None  # the cluster has a new CA, or the disks are another cluster's
    if credentials.identity.short != f"{Kind.NODE}/{config.name}":
        return None
    use(credentials)
    with suppress(NotPermittedError):
        trio.run(renew_if_due, credentials, servers)
        known = master_map(Target(tuple(servers), _ANSWER_S))
        addresses = usable_addresses(master_of(known))
        if any(each.startswith("unix:") for each in addresses):  # a revoked identity is not noticed there
            with suppress(UnavailableError):  # a machine may not reach its own public address
                node_map(addresses[-1], _ANSWER_S)
        return known
    return None


def _enroll(config: NodeConfig, joiner: Joiner, servers: Sequence[str]) -> cluster_pb2.ClusterMap:
    assert config.security_folder is not None
    is_first_try = not config.security_folder.exists()
    try:
        attempt = partial(join, joiner, servers, config.security_folder)
        use(trio.run(partial(retry, attempt, on=UnavailableError, pause_s=_PAUSE_S, limit_s=_ANSWER_S)))
    except NotPermittedError, InvalidError, WrongClusterError:
        if is_first_try:  # only the key for the request is there
            shutil.rmtree(config.security_folder, ignore_errors=True)
        raise
    except UnavailableError as error:
        if error.message.startswith("no connection"):
            error = UnavailableError(
                f"{error.message}; make a new token, or name a server with --cluster HOST"
            )
        raise error from None
    return master_map(Target(tuple(servers), _ANSWER_S))


def _follow_cluster(draft: ConfigDraft, known: cluster_pb2.ClusterMap, replaces: str) -> None:
    """Take the settings that must be the cluster's."""
    config, metadata = draft.config, draft.config.metadata
    others = [each.addresses[-1] for each in trusted_nodes(known) if each.online and each.name != config.name]
    draft.set(join=others[:3], cluster=draft.section("cluster") | {"name": known.name})
    if draft.is_new:
        draft.set(policy=f"{known.policy.k}+{known.policy.m}")
    if metadata.engine == "embedded" or (metadata.managed and metadata.ca_file is None):
        kept = {
            key: value
            for key, value in draft.section("metadata").items()
            if key not in ("engine", "endpoints", "managed")
        }
        draft.set(metadata=kept | {"automatic": True})
    before = [each.zone for each in known.nodes if each.name in (config.name, replaces) and each.zone]
    if before and not config.zone:
        draft.set(zone=before[0])


def _begin_afresh(draft: ConfigDraft, known: cluster_pb2.ClusterMap, layout: Layout) -> None:
    """The cluster has a master without this node, whose replica may be of another history.

    A member that etcd still counts is kept: the quorum may need it.
    """
    config = draft.config
    assert config.security_folder is not None
    note_servers(config.security_folder, (each.addresses[-1] for each in trusted_nodes(known)))
    if config.metadata.automatic:
        if not any(each.endpoint == own_endpoint(config) for each in layout.members):
            trio.run(discard_member, config)
        at = MetadataAt.ETCD if layout.in_etcd else MetadataAt.ELSEWHERE
        save_membership(config, EtcdMembership(at, tuple(map(member_of, layout.members)), layout.generation))
        for folder in (*folders.with_copies(config), *config.disks):
            if kept := _set_replica_aside(folder):
                draft.notes.append(f"{kept} is old metadata: delete it if all is well")
    else:
        save_membership(config, EtcdMembership())
    NodeDisks(config).forget_missing()


def _set_replica_aside(folder: Path) -> Path | None:
    """Where it is now; None if there was none. An earlier one stays: it may have entries that are lost."""
    if not (folder / "metadata").exists():
        return None
    kept = None
    if read_copy_list(folder) is not None:
        names = (f"{BEFORE_JOIN}-{number}".removesuffix("-1") for number in count(1))
        kept = next(folder / name for name in names if not (folder / name).exists())
        (folder / "metadata").rename(kept)
    else:  # pointers to a fast disk
        shutil.rmtree(folder / "metadata")
    fsync_folder(folder)
    return kept
