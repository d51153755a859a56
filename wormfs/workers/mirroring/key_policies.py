"""The policy of a mirrored S3 key means the buckets of the site at which the key was made.

The source says by which names each policy knows the share, and the target stores them as its aliases.
"""

from collections.abc import Iterable
from contextlib import suppress

from wormfs.core.auth.identities import check_name
from wormfs.core.errors import InvalidError, S3Error
from wormfs.core.events import ApiKeySet
from wormfs.core.model.records import Share
from wormfs.core.objects.bucket_names import name_at_peer, with_alias
from wormfs.core.objects.policy import BucketNames, ShareAliases, split_aliases
from wormfs.core.state import StateView
from wormfs.rpc.access_messages import api_key_record
from wormfs.rpc.v1.mirror_link_pb2 import MirroredKey, MirroredUser


def _with_policies(users: Iterable[MirroredUser]) -> list[MirroredKey]:
    return [each for user in users for each in user.keys if each.key.policy]


def name_share(users: Iterable[MirroredUser], share: Share) -> None:
    """Prepare keys for the other site, where the numbers in their aliases would mean other shares."""
    for sent in _with_policies(users):
        with suppress(S3Error):  # no site lets such a key do anything
            sent.key.policy, aliases = split_aliases(sent.key.policy)
            sent.share_names[:] = filter(None, aliases.meant(BucketNames(share.name, share.number)))
            sent.is_mirrored = aliases.is_mirrored


def take_names(view: StateView, users: Iterable[MirroredUser], share: Share) -> list[ApiKeySet]:
    """Give received keys their aliases. Returns what to log for those that this site has already."""
    events, peer = list[ApiKeySet](), view.mirrors.peers[view.mirrors.all[share.number].peer]
    for sent in _with_policies(users):
        key, names = api_key_record(sent.key), _valid(sent.share_names) or [name_at_peer(view, share)]
        own = view.access.table.api_keys.get(key.name)
        with suppress(S3Error, ValueError, TypeError):  # no site lets such a key do anything
            if own is None or own.made_ns != key.made_ns:
                sent.key.policy = with_alias(key, ShareAliases(is_mirrored=True), share.number, names).policy
                continue
            had = split_aliases(own.policy)[1]
            # Release 0.6.0 has not marked the keys that it has received.
            if had.is_mirrored or (own.account in peer.accounts and not sent.is_mirrored):
                changed = with_alias(own, had._replace(is_mirrored=True), share.number, names)
                events += [ApiKeySet(changed)] if changed != own else []
    return events


def _valid(names: Iterable[str]) -> list[str]:
    found = []
    for name in names:
        with suppress(InvalidError):
            check_name(name, "share")
            found.append(name)
    return found
