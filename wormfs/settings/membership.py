"""What a server has learned about its cluster, and the configuration that follows from it.

node.yaml says what an admin has decided. Where the metadata is, and which servers run etcd's members, changes
over the years without an admin. So a node records that in `membership.json`, beside its identity.
"""

import json
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path

from wormfs.core.errors import ConfigError
from wormfs.core.values.addresses import ETCD_PORT
from wormfs.settings.known_servers import known_servers
from wormfs.settings.node import MetadataConfig, NodeConfig
from wormfs.system import spares
from wormfs.system.durable import write_file

FILE_NAME = "membership.json"
_VERSION = 1
BEFORE_RECOVERY = "data-before-recovery"
"""This copy is in the member's folder while `wormfs members recover` has not finished."""


class MetadataAt(StrEnum):
    """Where the metadata log is."""

    CONFIGURED = ""  # as node.yaml says
    HERE = "here"  # on this server alone
    ELSEWHERE = "elsewhere"  # on another server alone
    ETCD = "etcd"


@dataclass(frozen=True, slots=True)
class Member:
    """A member of etcd: LayoutMember of proto/wormfs/v1/servers.proto."""

    server: str
    endpoint: str
    has_started: bool = False
    votes: bool = True
    is_automatic: bool = True


@dataclass(frozen=True, slots=True)
class EtcdMembership:
    """The content of the file."""

    metadata_at: MetadataAt = MetadataAt.CONFIGURED
    members: tuple[Member, ...] = ()
    generation: str = ""
    has_replica: bool = False
    is_seeding: bool = False
    """This server has the metadata, and must still start etcd's log behind it."""
    configured: tuple[str, ...] = ()
    """`metadata.endpoints` when `members` were learned. After an edit of that setting it counts again."""
    former_endpoints: tuple[str, ...] = ()
    """Of this server's member, before its address changed. A member that was off may still dial them."""
    is_moving: bool = False
    """The member may know the others only by their former addresses."""
    has_left: bool = False
    raises_parity: bool = False
    """The cluster began with less parity than node.yaml has: node/membership/parity.py."""


def load_membership(config: NodeConfig) -> EtcdMembership:
    """What the node has recorded. Raises ConfigError."""
    if config.security_folder is None:
        return EtcdMembership()
    file = config.security_folder / FILE_NAME
    try:
        found = json.loads(spares.read(file))
        if found.pop("version") != _VERSION:
            raise ConfigError(f"{file} is of a newer program: upgrade WormFS")
        found["members"] = tuple(Member(**each) for each in found["members"])
        found |= {name: tuple(found[name]) for name in ("configured", "former_endpoints")}
        return EtcdMembership(**found | {"metadata_at": MetadataAt(found["metadata_at"])})
    except FileNotFoundError:
        return EtcdMembership()
    except OSError as error:
        if not config.metadata.automatic:  # node.yaml is enough, for example for a user who checks it
            return EtcdMembership()
        raise ConfigError(f"{file} cannot be read: {error.strerror}") from None
    except ValueError, TypeError, KeyError, AttributeError:
        raise ConfigError(f"{file} is damaged: run `wormfs join TOKEN` on this server") from None


def still_valid(config: NodeConfig, membership: EtcdMembership) -> EtcdMembership:
    """Without the members if they may be of another etcd."""
    is_stale = _is_edited(config, membership) and not membership.is_moving
    return replace(membership, members=()) if is_stale else membership


def _is_edited(config: NodeConfig, membership: EtcdMembership) -> bool:
    """Whether an admin has edited `metadata.endpoints` since the members were learned."""
    return not config.metadata.automatic and membership.configured != config.metadata.endpoints


def save_membership(config: NodeConfig, membership: EtcdMembership) -> None:
    """Record it durably. Raises OSError."""
    assert config.security_folder is not None
    text = json.dumps({"version": _VERSION, **asdict(membership)}, indent=1)
    write_file(config.security_folder / FILE_NAME, text.encode(), keep_owner=True)


def own_endpoint(config: NodeConfig) -> str:
    """Where this server runs its member, or would; empty if it never does."""
    if config.metadata.member or not config.metadata.automatic:
        return config.metadata.member
    return f"{config.address.rpartition(':')[0]}:{ETCD_PORT}"


def member_folder(config: NodeConfig) -> Path | None:
    """Where that member keeps its files."""
    if config.metadata.automatic and config.home is not None:
        return config.metadata.folder or config.home / "etcd"
    return config.metadata.folder


def has_member_data(config: NodeConfig) -> bool:
    """Whether this server has the data of a member, or is replacing damaged data."""
    folder = member_folder(config)
    return folder is not None and (any(folder.glob("data/member/wal/*.wal")) or any(folder.glob("replacing")))


def is_recovering(config: NodeConfig) -> bool:
    """Whether a recovery has begun on this server, and has not finished."""
    folder = member_folder(config)
    return folder is not None and os.path.exists(folder / BEFORE_RECOVERY)


def etcd_settings(config: NodeConfig, membership: EtcdMembership) -> MetadataConfig | None:
    """How this server reaches etcd, and runs its member. None: it knows no member."""
    given, own = config.metadata, own_endpoint(config)
    voters = [each.endpoint for each in membership.members if each.votes]
    if not given.automatic:
        if given.engine != "etcd":
            return None
        if _is_edited(config, membership) or set(voters) <= set(given.endpoints):
            return given
        return replace(given, endpoints=_each_once([*voters, own]))
    is_expected = any(each.endpoint == own and not each.has_started for each in membership.members)
    if not membership.members:
        return None
    if is_expected or has_member_data(config):
        endpoints, folder = _each_once([*voters, own]), member_folder(config)
        return replace(given, engine="etcd", endpoints=endpoints, managed=True, member=own, folder=folder)
    return replace(given, engine="etcd", endpoints=_each_once(voters or [own]), member="", folder=None)


def effective_config(config: NodeConfig, membership: EtcdMembership | None = None) -> NodeConfig:
    """The configuration with which the node runs now. Raises ConfigError."""
    membership = membership or load_membership(config)
    etcd = etcd_settings(config, membership)
    if not config.metadata.automatic:
        return (
            config if etcd in (None, config.metadata) else replace(config, metadata=etcd or config.metadata)
        )
    known = known_servers(config.security_folder) if config.security_folder else ()
    others = _each_once(each for each in (*known, *config.join) if each != config.address)
    if membership.metadata_at is MetadataAt.ETCD and membership.has_replica and etcd is not None:
        return replace(config, metadata=etcd, join=others)
    if membership.metadata_at is MetadataAt.HERE:
        return replace(config, join=(), join_token="")
    if membership.metadata_at is MetadataAt.CONFIGURED and not config.join:
        return config
    if not others:
        raise ConfigError("this server knows no other server of its cluster: run `wormfs join TOKEN` here")
    return replace(config, join=others)


def _each_once(addresses: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(filter(None, addresses)))
