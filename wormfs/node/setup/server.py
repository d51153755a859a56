"""Makes this machine the first server of a cluster, or one more. Nothing is written before all is checked."""

import datetime
import fcntl
import os
import shutil
import socket
import stat
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path

import trio
import yaml

from wormfs.client.calls import Target, call_master, master_map
from wormfs.client.joining import Joiner, join
from wormfs.client.master.search import trusted_nodes
from wormfs.client.renewal import renew_if_due
from wormfs.core.auth.identities import Kind, check_name, owner_of, proper_name
from wormfs.core.auth.tokens import JoinToken
from wormfs.core.errors import (
    ConfigError,
    DiskError,
    InvalidError,
    NotPermittedError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.core.features import Feature
from wormfs.core.values.addresses import ETCD_PORT, NODE_PORT, split_address
from wormfs.etcd.member.command import find_binary
from wormfs.etcd.member.discard import discard_member
from wormfs.master.joining_rules import check_new_server
from wormfs.metadata.log.disks import read_copy_list
from wormfs.metadata.log.pointers import is_replica
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.fast_disks import folders
from wormfs.node.membership.state import member_of
from wormfs.node.offline.migration import open_stopped
from wormfs.node.setup import addresses, files
from wormfs.node.setup.files import NodeService
from wormfs.node.trust.first_start import was_formed
from wormfs.node.trust.lost_ca import replace_lost_ca
from wormfs.node.user import as_node_user, give_disk
from wormfs.rpc.methods import SERVERS_GET_LAYOUT
from wormfs.rpc.v1 import cluster_pb2, enrollment_pb2
from wormfs.rpc.v1.servers_pb2 import GetLayoutRequest, Layout
from wormfs.security.ca import pinned
from wormfs.security.credentials import Credentials, has_identity, use
from wormfs.settings.editing import with_settings
from wormfs.settings.known_servers import known_servers, note_servers
from wormfs.settings.membership import Membership, MetadataAt, load_membership, own_endpoint, save_membership
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import check_unused, read_identity
from wormfs.store.mounting import is_mount_point, refuse_unmounted
from wormfs.system.durable import fsync_folder
from wormfs.system.mounts import all_mount_points, file_system_of
from wormfs.system.retry import retry

BEFORE_JOIN = "metadata-before-join"
TRASH = "24h"
_LOOK_S, _LOOK_COUNT = 0.2, 5
_ANSWER_S = 15.0
"""Longer than an election, and than a dead node counts as online."""


@dataclass(frozen=True, slots=True)
class Wishes:
    """What the admin has typed. Empty: as node.yaml has it, else the default."""

    file: Path
    disks: tuple[Path, ...] = ()
    name: str = ""
    address: str = ""
    zone: str = ""


@dataclass(slots=True)
class Draft:
    """A node.yaml that is not written yet, and what the admin should know."""

    file: Path
    text: str
    config: NodeConfig
    is_new: bool
    notes: list[str]

    def set(self, **settings: object) -> None:
        """Change top-level settings. Raises ConfigError."""
        self.text = with_settings(self.text, settings)
        self.config = files.config_in(self.text)

    def section(self, key: str) -> dict[str, object]:
        """What the text has in a section."""
        return dict(yaml.safe_load(self.text).get(key) or {})

    def write(self) -> None:
        """Write node.yaml and client.yaml. Raises OSError."""
        files.write_client_file(self.file, self.config)
        files.write_text(self.file, self.text)


def draft_of(wishes: Wishes, towards: Sequence[str] = ()) -> Draft:
    """The configuration for these wishes. `towards`: addresses of the cluster. Raises WormError."""
    text, is_new = files.read_text(wishes.file), not wishes.file.exists()
    settings: dict[str, object] = {}
    disks = wishes.disks or (_mounted_disks() if is_new else ())
    if is_new and not disks:
        raise ConfigError("name the folders at which the disks are mounted: --disks /srv/wormfs/disk-1 ...")
    if wishes.name or is_new:
        settings["name"] = wishes.name or proper_name(socket.gethostname())
        check_name(str(settings["name"]), "server")
    if disks:
        _check_disks(disks)
        settings["disks"] = [str(each) for each in disks]
    plain = [str(each) for each in disks if not is_mount_point(each)]
    if plain:
        settings["mounted_disks"] = False
    if wishes.zone:
        settings["zone"] = wishes.zone
    if is_new:
        settings |= files.own_paths(wishes.file)
    text = with_settings(text, settings)
    notes = [f"no disk is mounted at {', '.join(plain)}: such folders fail together"] if plain else []
    draft = Draft(wishes.file, text, files.config_in(text), is_new, notes)
    files.check_writable(wishes.file.parent, draft.config.home)
    if is_new or (wishes.address and wishes.address != draft.config.address):
        host = addresses.host_towards(towards) if towards else ""
        _listen_at(draft, wishes.address or addresses.joined(host or addresses.own_host(), NODE_PORT))
    return draft


def _listen_at(draft: Draft, address: str) -> None:
    addresses.check_own(address)
    host, port = split_address(address)
    bound, (grpc, page) = addresses.bound_host(host), addresses.ports_beside(port)
    settings: dict[str, object] = {"listen": addresses.joined(bound, port)}
    settings["grpc_listen"] = addresses.joined(bound, grpc)
    if bound != host or draft.config.advertise:
        settings |= {"advertise": address, "grpc_advertise": addresses.joined(host, grpc)}
    if draft.is_new:
        addresses.refuse_taken(bound, (port, grpc, page))
        settings["admin"] = {
            "listen": addresses.joined(bound, page),
            **({"names": [host]} if bound != host else {}),
        }
        member = addresses.member_port(bound, port)
        named = {} if member == ETCD_PORT else {"member": addresses.joined(host, member)}
        settings["metadata"] = {"automatic": True, **named}
    draft.set(**settings)


def _mounted_disks() -> tuple[Path, ...]:
    """The disks of a cluster that are mounted on this machine."""
    found = []
    for point in dict.fromkeys(all_mount_points()):
        with suppress(WormError, OSError):
            if not file_system_of(point)[1].startswith("/dev/"):  # a network file system may hang
                continue
            if (identity := read_identity(point)) is not None and identity["cluster_id"]:
                found.append(point)
    return tuple(sorted(found))


def _check_disks(disks: Sequence[Path]) -> None:
    for path in disks:
        try:
            mode = path.stat().st_mode
            if stat.S_ISBLK(mode):
                raise DiskError(
                    f"{path} is a device: make a file system on it, mount it, and name that folder"
                )
            identity = read_identity(path)
            refuse_unmounted(path, has_identity=identity is not None, was_mounted=False, only_mounted=False)
            if identity is None:
                check_unused(path)
            if os.statvfs(path).f_flag & os.ST_RDONLY:
                raise DiskError(f"{path} is mounted read-only")
        except OSError as error:
            raise ConfigError(
                f"{path}: {error.strerror}: name the folder at which the disk is mounted"
            ) from None
        if above := [
            each for each in disks if each is not path and path.resolve().is_relative_to(each.resolve())
        ]:
            raise ConfigError(f"{path} is, or lies within, {above[0]}: each disk is a folder of its own")


def _cluster_of(config: NodeConfig) -> str:
    """The cluster of the disks; empty if they are new. Raises WrongClusterError."""
    found = {each["cluster_id"]: path for path in config.disks if (each := read_identity(path))}
    found.pop("", None)
    if len(found) > 1:
        raise WrongClusterError(f"{' and '.join(map(str, found.values()))} are disks of different clusters")
    return next(iter(found), "")


def _identity_of(config: NodeConfig) -> Credentials | None:
    folder = config.security_folder
    return Credentials(folder) if folder is not None and has_identity(folder) else None


# --- the first server -------------------------------------------------------------------------


def init_server(wishes: Wishes, *, cluster_name: str = "", policy: str = "") -> Draft:
    """Write the configuration of a new cluster's first server. Raises WormError."""
    draft = draft_of(wishes)
    if not draft.is_new:
        if cluster_name:
            draft.set(cluster=draft.section("cluster") | {"name": cluster_name})
        if policy:
            draft.set(policy=policy)
        before = files.config_in(files.read_text(wishes.file))
        if draft.config != before or not before.metadata.automatic or before.join:
            raise ConfigError(
                f"{wishes.file} sets this server up already: see `wormfs status`, `wormfs disk add`, or "
                "`wormfs init --existing`"
            )
        return draft
    check_name(cluster_name or "wormfs", "cluster")
    draft.set(cluster={"name": cluster_name or "wormfs", "trash": TRASH}, policy=policy or "4+2")
    config = draft.config
    if _cluster_of(config) or _identity_of(config) is not None:
        what = "the disks belong" if _cluster_of(config) else f"{config.security_folder} belongs"
        raise ConfigError(
            f"{what} to a cluster already: run `wormfs join TOKEN`, or `wormfs init --existing` if this "
            "server alone had its metadata"
        )
    if policy and config.policy.m >= len(config.disks):
        draft.notes.append(f"policy {policy} writes files over 64 KiB only with {config.policy.m + 1} disks")
    assert config.security_folder is not None
    with as_node_user(config):
        config.security_folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        save_membership(config, Membership(raises_parity=not policy and len(config.disks) <= config.policy.m))
    draft.write()
    return draft


def init_existing(wishes: Wishes) -> Draft:
    """Let the server that alone has a cluster's metadata grow, or set it up again. Raises WormError."""
    draft = draft_of(wishes)
    if not _cluster_of(draft.config):
        raise ConfigError("the disks belong to no cluster: leave out --existing")
    is_elsewhere = load_membership(draft.config).metadata_at in (MetadataAt.ETCD, MetadataAt.ELSEWHERE)
    if not draft.config.is_master or is_elsewhere or is_replica(draft.config.disks):
        raise ConfigError(
            "this server does not keep the metadata alone: `wormfs join TOKEN` sets it up again"
        )
    if not wishes.address and split_address(draft.config.address)[0].startswith(("127.", "::1", "localhost")):
        _listen_at(draft, addresses.joined(addresses.own_host(), split_address(draft.config.listen)[1]))
    draft.set(metadata=draft.section("metadata") | {"automatic": True})
    if _identity_of(draft.config) is None and not draft.is_new:
        raise ConfigError("this cluster is open, or has lost its CA: run `wormfs security enforce` first")
    if draft.is_new:
        _give_disks(draft.config)
        with as_node_user(draft.config):
            name, policy = trio.run(_settings_of, draft.config)
        draft.set(cluster={"name": name}, policy=policy)
    if _identity_of(draft.config) is None:
        with as_node_user(draft.config):
            replace_lost_ca(draft.config, datetime.datetime.now(datetime.UTC))
        draft.notes.append(
            "the cluster has a new CA: let its machines join again, and run `wormfs keys import`"
        )
    draft.write()
    return draft


async def _settings_of(config: NodeConfig) -> tuple[str, str]:
    """The cluster's name and policy. Raises ConfigError for what may be a replica of an older release."""
    replica = await open_stopped(config, config.disks)
    try:
        state = replica.keeper.state
        servers = [each for each in state.cluster.nodes() if not owner_of(each.name)]
        if not state.cluster.id or (len(servers) > 1 and not state.features.has(Feature.MEMBERSHIP)):
            raise ConfigError(
                "these disks do not have the metadata of a single server: run `wormfs join TOKEN`; if no "
                "server of the cluster is left, see `wormfs rescue`"
            )
        policy = replica.keeper.identity.policies.root
        return state.cluster.name, f"{policy.k}+{max(policy.m, 2)}"
    finally:
        replica.close()


def _give_disks(config: NodeConfig) -> None:
    for disk in config.disks:
        give_disk(config, disk)


# --- one more server --------------------------------------------------------------------------


def join_server(wishes: Wishes, token: JoinToken, servers: Sequence[str], replaces: str = "") -> Draft:
    """Get an identity, and write the configuration. A node that has joined and runs is left as it is.

    Raises WormError.
    """
    draft = draft_of(wishes, servers)
    config, disks_cluster = draft.config, _cluster_of(draft.config)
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
    before = _identity_of(config)
    before_id = before.identity.cluster_id if before else ""
    with as_node_user(config):
        known = _map_with_identity(config, token, servers, disks_cluster)
    own = next((each for each in known.nodes if each.name == config.name), None) if known else None
    is_online = own is not None and own.online and config.address in own.addresses
    if known is not None and (is_online or (not draft.is_new and is_served(config))):
        if draft.is_new or draft.config != files.config_in(files.read_text(wishes.file)):
            raise ConfigError(f"{config.name} has joined already: see `wormfs disk add` and `node readdress`")
        return draft
    if known is None:
        with as_node_user(config):
            known = _enroll(config, Joiner(token, Kind.NODE, config.name, disks_cluster, server), servers)
    else:
        server.has_identity = not draft.is_new
        if replaces not in {each.name for each in known.nodes}:  # it may be gone since the first try
            server.replaces = ""
        check_new_server(config.name, server, known)
    if disks_cluster not in ("", known.cluster_id):
        raise WrongClusterError(f"the disks belong to cluster {disks_cluster}, not to {known.cluster_id}")
    _follow_cluster(draft, known, replaces)
    layout = call_master(Target(tuple(servers), _ANSWER_S), SERVERS_GET_LAYOUT, GetLayoutRequest()).layout
    NodeService(wishes.file).stop()
    if is_served(config):
        raise ConfigError("a node serves these disks: stop it, and run this command again")
    _give_disks(config)
    with as_node_user(config):
        if before_id not in ("", known.cluster_id):
            trio.run(discard_member, config)
        _begin_afresh(draft, known, layout)
    draft.write()
    return draft


def _map_with_identity(
    config: NodeConfig, token: JoinToken, servers: Sequence[str], disks_cluster: str
) -> cluster_pb2.ClusterMap | None:
    """The master's map, if this server's identity is still good."""
    if (credentials := _identity_of(config)) is None:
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
        return master_map(Target(tuple(servers), _ANSWER_S))
    return None


def _enroll(config: NodeConfig, joiner: Joiner, servers: Sequence[str]) -> cluster_pb2.ClusterMap:
    assert config.security_folder is not None
    is_first_try = not config.security_folder.exists()
    try:
        attempt = partial(join, joiner, servers, config.security_folder)
        use(trio.run(partial(retry, attempt, on=UnavailableError, pause_s=0.5, limit_s=_ANSWER_S)))
    except (NotPermittedError, InvalidError, WrongClusterError):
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


def _follow_cluster(draft: Draft, known: cluster_pb2.ClusterMap, replaces: str) -> None:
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


def is_served(config: NodeConfig) -> bool:
    """Whether a node has the disks. One that changes its role lets go of them for a moment."""
    for pause_s in (0.0, *[_LOOK_S] * _LOOK_COUNT):
        time.sleep(pause_s)
        used = [path for path in config.disks if read_identity(path) is not None]
        if not used or any(map(_is_locked, used)):
            return bool(used)
    return False


def _is_locked(disk: Path) -> bool:
    descriptor = os.open(disk, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False


def _begin_afresh(draft: Draft, known: cluster_pb2.ClusterMap, layout: Layout) -> None:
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
        save_membership(config, Membership(at, tuple(map(member_of, layout.members)), layout.generation))
        for folder in (*folders.with_copies(config), *config.disks):
            if kept := _set_replica_aside(folder):
                draft.notes.append(f"{kept} is old metadata: delete it if all is well")
    else:
        save_membership(config, Membership())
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
