"""Finds etcd members whose keys differ from those of the majority.

etcd's database has no checksums. A member with a flipped bit serves the wrong value, and decides transactions
by it. etcd's own check is not used: its CORRUPT alarm stops all members, also the sound ones.
"""

from collections import Counter
from collections.abc import Hashable, Mapping

from wormfs.core.errors import StaleError, WormError
from wormfs.etcd.client import EtcdClient

_STATUS_S = 1.0
_HASH_S = 30.0
_ANY_KEY = b"wormfs/"
_ALL_KEYS = (b"\0", b"\0")


def outvoted(answers: Mapping[str, Hashable], needed: int) -> set[str]:
    """The endpoints whose answer is not the one that at least `needed` endpoints gave."""
    for common, count in Counter(answers.values()).most_common(1):
        if count >= needed:
            return {endpoint for endpoint, answer in answers.items() if answer != common}
    return set()


async def diverged(client: EtcdClient) -> set[str]:
    """The endpoints of members that differ from a majority twice in a row. Empty if that cannot be told."""
    try:
        found = await _compare(client)
        return found and found & await _compare(client)
    except WormError:  # such as a compaction or an election in between
        return set()


async def _compare(client: EtcdClient) -> set[str]:
    statuses = await client.status(timeout_s=_STATUS_S)
    voters = {member.id for member in await client.members() if not member.is_learner}
    endpoints = [*{each.member_id: each.endpoint for each in statuses if each.member_id in voters}.values()]
    needed = len(voters) // 2 + 1
    if len(endpoints) <= needed:
        return set()
    # Reads are linearizable: among sound members, a later read never has a lower revision.
    before = {each: (await client.range_at(each, _ANY_KEY)).revision for each in endpoints}
    after = {each: (await client.range_at(each, _ANY_KEY)).revision for each in endpoints}
    drifted = {
        one
        for one in endpoints
        if sum(after[one] < before[other] or after[other] < before[one] for other in endpoints) >= needed
    }
    if drifted:
        return drifted
    revision = min(after.values())
    hashes = {each: await client.hash_at(each, revision, timeout_s=_HASH_S) for each in endpoints}
    if len({each.compact_revision for each in hashes.values()}) > 1:
        return set()
    found = outvoted(hashes, needed)
    return found if found and await _is_comparable(client, revision) else set()


async def _is_comparable(client: EtcdClient, revision: int) -> bool:
    """Whether sound members have the same hash at this revision, however far their compactions are.

    They do, also with different versions (etcd's pull request 18274), except in two cases:
    - At the revision of a compaction, etcd 3.5 gives the hash that it computed while it compacted. In early
      releases that is wrong if a restart came in between (etcd's issue 15919).
    - If no key exists, the hash includes the history that a compaction has yet to delete (mvcc/hash.go).
    """
    try:
        await client.range(_ANY_KEY, revision=revision - 1)
        return bool((await client.range(*_ALL_KEYS, limit=1, revision=revision)).kvs)
    except StaleError:
        return False
