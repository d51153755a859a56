"""Keeps the meaning of policies where a bucket's content appears under another name.

Policies are never rewritten. A bucket's record has its names, and goes wherever its configuration goes: into
clones, streams and mirrors. A key's policy has aliases for shares. `Resource` in policy.py evaluates both.
"""

import json
from collections.abc import Sequence
from contextlib import suppress

from wormfs.core.auth.rights import ApiKey
from wormfs.core.content.cloning import xattrs_after
from wormfs.core.errors import S3Error
from wormfs.core.events import ApiKeySet, Event, XattrSet
from wormfs.core.model.records import Share
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.objects.policy import (
    BUCKET_ARN,
    COPY_SOURCE,
    BucketNames,
    ShareAliases,
    is_foreign,
    key_policy,
    parse_policy,
    split_aliases,
    with_aliases,
)
from wormfs.core.objects.records import (
    BUCKET_XATTR,
    DOCUMENT_XATTRS,
    BucketRecord,
    pack_record,
    unpack_bucket,
)
from wormfs.core.shares.membership import RETIRED_PREFIX, is_share_directory
from wormfs.core.shares.renaming import former_names
from wormfs.core.state import At, Decision, StateView, Touch

NAMES_MAX = 100
"""A bucket remembers so many names: its first one, and the latest."""


def bounded_names(names: Sequence[str]) -> tuple[str, ...]:
    """Without repeats, and at most NAMES_MAX."""
    distinct = tuple(dict.fromkeys(names))
    return distinct[:1] + distinct[1:][1 - NAMES_MAX :]


def name_at_peer(view: StateView, share: Share) -> str:
    """A mirrored share's first name, without the prefix that the mirror's token has put before it."""
    mirror = view.mirrors.all.get(share.number)
    peer = mirror and view.mirrors.peers.get(mirror.peer)
    first, *_ = (*former_names(view, share.number), share.name)
    return (peer and first.removeprefix(peer.prefix)) or share.name


def named_record(view: StateView, share: Share, root: int = 0) -> BucketRecord:
    """A share's record, completed by its present name. `root`: its directory in a snapshot."""
    root, theirs = root or share.inode, name_at_peer(view, share)
    record = unpack_bucket(view.inodes.xattr(root, BUCKET_XATTR))
    if not record.policy_name and (policy := view.inodes.xattr(root, DOCUMENT_XATTRS["policy"])):
        is_theirs = theirs != share.name and _is_about(policy, theirs) and not _is_about(policy, share.name)
        record = record._replace(policy_name=theirs if is_theirs else share.name)
    names = [*record.names.split(), theirs, *former_names(view, share.number), share.name]
    return record._replace(names=" ".join(bounded_names(names)))


def _is_about(policy: bytes, bucket: str) -> bool:
    try:
        return not any(is_foreign(each, bucket) for one in parse_policy(policy) for each in one.resources)
    except S3Error:
        return False


def names_in(record: BucketRecord, name: str, share: int) -> BucketNames:
    """Of the share with this name and number. One that only stays for its snapshots admits no more guests."""
    in_policy = "" if name.startswith(RETIRED_PREFIX) else record.policy_name
    return BucketNames(name, share, tuple(record.names.split()), in_policy)


def decide_keep_name(view: StateView, at: At, share: Share) -> Decision:
    """What else to log before a share is removed, or gets another name."""
    if view.mirrors.shown(share.number):  # a target has the record of its source
        return Decision(())
    record = named_record(view, share)._replace(revision=at.sequence)
    return Decision(
        (XattrSet(share.inode, BUCKET_XATTR, pack_record(record)),), touched=(Touch(share.inode),)
    )


def record_for_copy(view: StateView, source: int) -> bytes | None:
    """The record that a copy of a share's directory gets, with the share's name; None for other inodes."""
    share = view.shares.all.get(existing_inode(view, source).share)
    if share is None or share.inode != real_inode(source):
        return None
    return pack_record(named_record(view, share, source))


def with_names_of_original(view: StateView, source: int, step: Decision) -> Decision:
    """Complete the last step that clones a share's directory: its record may lack the share's name."""
    record, copy = record_for_copy(view, source), step.inode
    if record is None or copy is None or xattrs_after(step.events):
        return step
    if is_share_directory(view, copy) or view.inodes.xattr(copy.inode, BUCKET_XATTR) is not None:
        return step  # a bucket keeps its own configuration
    named = XattrSet(copy.inode, BUCKET_XATTR, record)
    return Decision((*step.events, named), copy, (Touch(copy.inode),))


def decide_follow_rename(view: StateView, at: At, share: Share) -> Decision:
    """What else to log before a share is renamed, so that its policy and those of keys still mean it."""
    kept, events = decide_keep_name(view, at, share), list[Event]()
    for key in view.access.table.api_keys.values():
        with suppress(S3Error):  # a key whose policy cannot be read may do nothing
            if key.policy and _names_here(key.policy, share.name):
                aliases = key_policy(key.policy).aliases
                names = aliases.meant(BucketNames(share.name, share.number))
                events.append(ApiKeySet(with_alias(key, aliases, share.number, names)))
    return Decision((*kept.events, *events), touched=kept.touched)


def _names_here(stored: str, bucket: str) -> bool:
    policy = key_policy(stored)
    patterns = [each for one in policy.statements for each in one.resources if each not in ("*", "*/*")]
    return not policy.aliases.is_mirrored and not all(is_foreign(each, bucket) for each in patterns)


def with_alias(key: ApiKey, aliases: ShareAliases, share: int, names: Sequence[str]) -> ApiKey:
    """A key whose policy has these aliases, and knows one share by `names`. Raises S3Error."""
    aliases = aliases._replace(by_share={**aliases.by_share, share: bounded_names(names)})
    return key._replace(policy=with_aliases(split_aliases(key.policy)[0], aliases))


def with_share_replaced(key: ApiKey, old: int, new: int) -> ApiKey:
    """A key that means the share with the number `new` wherever it meant `old`."""
    with suppress(S3Error):  # a key whose policy cannot be read may do nothing
        aliases = split_aliases(key.policy)[1]
        if old in aliases.by_share:
            key = with_alias(key, aliases, new, aliases.by_share[old])
    return key._replace(share=new) if key.share == old else key


def with_peers_shares(view: StateView, key: ApiKey) -> ApiKey:
    """A mirrored key that also knows its peer's mirrors without users, if its user was granted one here."""
    aliases = split_aliases(key.policy)[1]
    rights = view.access.table.rights.get(f"user/{key.account}")
    for grant in rights.shares if rights is not None and aliases.is_mirrored else ():
        mirror = view.mirrors.all.get(grant.share)
        is_peers = mirror is not None and key.account in view.mirrors.peers[mirror.peer].accounts
        if is_peers and grant.share not in aliases.by_share:
            key = with_alias(key, aliases, grant.share, [name_at_peer(view, view.shares.all[grant.share])])
            aliases = split_aliases(key.policy)[1]
    return key


def under_present_name(policy: bytes, names: BucketNames) -> bytes:
    """A bucket's valid policy as its manager would write it now; the same bytes if nothing differs."""

    def rename(fields: dict[str, object], field: str, prefix: str) -> None:
        def renamed(text: object) -> object:
            before, old, rest = str(text).partition(prefix + names.in_policy)
            return prefix + names.name + rest if old and not before and rest[:1] in ("", "/", "*") else text

        value = fields[field]
        fields[field] = list(map(renamed, value)) if isinstance(value, list) else renamed(value)

    if names.in_policy in ("", names.name):
        return policy
    root = json.loads(policy)
    for statement in root["Statement"] if isinstance(root["Statement"], list) else [root["Statement"]]:
        for field in statement.keys() & {"Resource", "NotResource"}:
            rename(statement, field, BUCKET_ARN)
        for tests in statement.get("Condition", {}).values():
            for field in [each for each in tests if each.lower() == COPY_SOURCE]:
                rename(tests, field, "")
    return policy if root == json.loads(policy) else json.dumps(root, separators=(",", ":")).encode()
