"""The table of features: everything that an older node or client would refuse or misread.

Nodes and clients report the features that they know, and the log records those that are enabled. A new
cluster enables all of them; an upgraded one does so at `wormfs upgrade finalize`. A program refuses a log or
a state with an enabled feature that it does not know, so a downgrade is possible only until then.

To add one, add a member to `Feature`. Rules ask `view.features.has`. Other nodes and clients find the enabled
features in the cluster map. If clients must know it too, the master asks `FormatGate.allows`.
"""

import re
from collections.abc import Iterable
from enum import Flag, StrEnum, auto
from typing import Self

from wormfs.core.errors import NewerProgramError, NotSupportedError


class Needs(Flag):
    """The conditions for using a feature."""

    FINALIZE = auto()  # it is enabled
    ALL_NODES = auto()  # it is enabled, or every node knows it, also those that are offline
    ONLINE_NODES = auto()  # every node that is online knows it
    CLIENTS = auto()  # every connected client knows it


_NODES = Needs.ALL_NODES | Needs.ONLINE_NODES
_EVERYONE = Needs.ALL_NODES | Needs.CLIENTS


class Feature(StrEnum):
    """A name, which is stored and never changes; a release that knows it; its conditions; a description."""

    release: tuple[int, int]
    needs: Needs
    description: str

    def __new__(cls, name: str, release: tuple[int, int], needs: Needs, description: str) -> Self:
        """One row of the table."""
        feature = str.__new__(cls, name)
        feature._value_ = name
        feature.release, feature.needs, feature.description = release, needs, description
        return feature

    HOLES = "holes", (0, 3), Needs.CLIENTS, "punched holes"
    SHARED_STRIPES = "shared-stripes", (0, 3), Needs.CLIENTS, "copies that share stripes"
    ENCRYPTION = "encryption", (0, 3), Needs.CLIENTS, "encrypted shares"
    SHARES = "shares", (0, 3), Needs.ONLINE_NODES, "shares"
    ACCOUNTS = "accounts", (0, 3), Needs.ONLINE_NODES, "user accounts"
    JOBS = "jobs", (0, 3), Needs.ONLINE_NODES, "jobs that scrub and move chunks"

    OVERLAYS = "overlays", (0, 4), _EVERYONE, "overlays"
    PACKS = "packs", (0, 4), _EVERYONE, "packs of small files"
    SPACE_SAVING = "space-saving", (0, 4), _EVERYONE, "compression and dedup"
    QUOTAS = "quotas", (0, 4), _EVERYONE, "quotas"
    HOSTING = "hosting", (0, 4), _EVERYONE, "hosted nodes and registered users"
    SNAPSHOTS = "snapshots", (0, 4), Needs.ALL_NODES, "snapshots"
    CREDITS = "credits", (0, 4), Needs.ALL_NODES, "storage credits"

    ACLS = "acls", (0, 5), Needs.ALL_NODES, "ACLs and file capabilities"
    RETENTION = "retention", (0, 5), Needs.ALL_NODES, "retention"
    JOINED_FILES = "joined-files", (0, 5), _NODES, "joined files"
    LINK_RECORDS = "link-records", (0, 5), _NODES, "lists of sharing links"
    BUCKETS = "buckets", (0, 5), Needs.ONLINE_NODES, "S3 buckets"
    DELEGATION = "delegation", (0, 5), Needs.ONLINE_NODES, "delegated operations with packs"
    SHARED_REPLAY = "shared-replay", (0, 5), Needs.ONLINE_NODES, "speculative replies to several clients"
    ALLOCATION_REPLAY = "allocation-replay", (0, 5), Needs.ALL_NODES, "speculative allocation of stripes"

    FEATURE_TABLE = "feature-table", (0, 6), Needs.FINALIZE, "features recorded in the log"
    INLINE_CHECKSUMS = "inline-checksums", (0, 6), Needs.FINALIZE, "stored checksums of inline data"
    HARD_SESSIONS = "hard-sessions", (0, 6), Needs.FINALIZE, "failovers that do not wait for dead hard mounts"
    INHERITED_KEYS = "inherited-keys", (0, 6), Needs.FINALIZE, "new shares for the files of encrypted ones"
    S3_RIGHTS = "s3-rights", (0, 6), Needs.FINALIZE, "rights to buckets, key policies and imported keys"
    NOTIFICATIONS = "notifications", (0, 6), Needs.FINALIZE, "bucket notifications"
    TOPOLOGY = "topology", (0, 6), Needs.FINALIZE, "zones and disk classes"
    CLUSTER_CONFIG = "cluster-config", (0, 6), Needs.FINALIZE, "settings of the whole cluster"
    MAINTENANCE = "maintenance", (0, 6), Needs.FINALIZE, "nodes in maintenance"
    MEMBERSHIP = "membership", (0, 6), Needs.FINALIZE, "automatic etcd members, and the removal of nodes"
    FAST_DISKS = "fast-disks", (0, 6), Needs.FINALIZE, "metadata on fast disks"
    RELOCATION = "relocation", (0, 6), Needs.FINALIZE, "draining long and open files, and merging packs"
    STRIPE_FOLDERS = "stripe-folders", (0, 6), Needs.FINALIZE, "chunk folders by stripe instead of by file"
    TRASH = "trash", (0, 6), Needs.FINALIZE, "the trash"
    LONG_DELEGATED = "long-delegated", (0, 6), Needs.FINALIZE, "long files that share flushes and packs"
    SHARE_SNAPSHOTS = "share-snapshots", (0, 6), Needs.FINALIZE, "snapshots of one share"
    MIRRORS = "mirrors", (0, 6), Needs.FINALIZE, "mirrors"

    HARDWARE = "hardware", (0, 7), Needs.FINALIZE, "disks that share a drive, and containers on one machine"
    NODE_IDENTITIES = "node-identities", (0, 7), Needs.FINALIZE, "the identities of nodes in the log"
    ENDED_SESSIONS = "ended-sessions", (0, 7), Needs.FINALIZE, "replies for clients that return late"
    SNAPSHOT_MARKS = "snapshot-marks", (0, 7), Needs.FINALIZE, "marks of incomplete snapshots"
    REMOVED_MIRRORS = "removed-mirrors", (0, 7), Needs.FINALIZE, "removed mirrors that can go on"
    FORMER_NAMES = "former-names", (0, 7), Needs.FINALIZE, "new names for shares"
    PRIVATE_TRANSFERS = "private-transfers", (0, 7), Needs.FINALIZE, "hidden working files of mirrors"
    DENSE_OVERLAYS = "dense-overlays", (0, 7), Needs.FINALIZE, "rewriting sparse ranges without their holes"
    HELD_FILES = "held-files", (0, 7), Needs.FINALIZE, "closed files that bypass the master"
    SHARED_SYNCS = "shared-syncs", (0, 7), Needs.FINALIZE, "syncs that share a log entry"


ALL_FEATURES = frozenset(Feature)
_BY_NAME = {feature.value: feature for feature in Feature}
_LAST_WITHOUT_TABLE = (0, 5)


def features_of_release(release: tuple[int, int]) -> frozenset[Feature]:
    """What a release knows."""
    return frozenset(feature for feature in Feature if feature.release <= release)


def reported_features(names: Iterable[str]) -> frozenset[Feature]:
    """The features that another program has named, without those that are newer than this program."""
    return frozenset(_BY_NAME[name] for name in names if name in _BY_NAME)


def check_enabled(feature: Feature, names: Iterable[str]) -> None:
    """Raise NotSupportedError unless a feature is among those that a cluster map names."""
    if feature not in reported_features(names):
        raise NotSupportedError(
            f"{feature.description} cannot be used yet: run `wormfs upgrade finalize` first"
        )


def node_features(names: Iterable[str], version: str) -> frozenset[Feature]:
    """What a node knows. Releases up to 0.5.0 name no features, so their version decides."""
    if reported := reported_features(names):
        return reported
    found = re.match(r"(\d{1,9})\.(\d{1,9})", version)  # a checkout that is not installed has no number
    release = (int(found[1]), int(found[2])) if found else _LAST_WITHOUT_TABLE
    return features_of_release(min(release, _LAST_WITHOUT_TABLE))


def stored_features(names: Iterable[str]) -> tuple[Feature, ...]:
    """The features in a log entry or a state. Raises NewerProgramError if this program lacks one."""
    try:
        return tuple(_BY_NAME[name] for name in names)
    except KeyError as error:
        raise NewerProgramError(
            f"the cluster has enabled the feature {error} of a newer program: upgrade WormFS"
        ) from None
