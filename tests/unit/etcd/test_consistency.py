"""Hashes that etcd gives for sound keys outvote no member. No etcd runs."""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from wormfs.core.errors import StaleError
from wormfs.etcd.consistency import diverged
from wormfs.etcd.types import EtcdHash, EtcdKv, EtcdRange, EtcdStatus

REVISION = 9


@dataclass
class Members:
    """Three members at one revision. The hash of "a" differs; each has `compact_revision` 3 in its reply."""

    has_keys: bool = True
    compacted: int = 3

    async def status(self, *, timeout_s):
        return [EtcdStatus(name, member_id=number) for number, name in enumerate("abc")]

    async def members(self):
        return [SimpleNamespace(id=number, is_learner=False) for number in range(3)]

    async def range_at(self, endpoint, key):
        return EtcdRange(REVISION, (), more=False)

    async def range(self, key, range_end=b"", *, limit=0, revision=0):
        if revision < self.compacted:
            raise StaleError("required revision has been compacted")
        return EtcdRange(REVISION, (EtcdKv(b"k", b"", 2, 2, 1, 0),) * self.has_keys, more=False)

    async def hash_at(self, endpoint, revision, *, timeout_s):
        return EtcdHash(int(endpoint == "a"), 3)


@pytest.mark.parametrize(
    ("members", "found"),
    [
        pytest.param(Members(), {"a"}, id="damaged"),
        pytest.param(Members(compacted=REVISION - 1), {"a"}, id="damaged, one write after a compaction"),
        pytest.param(Members(has_keys=False), set(), id="no key, and a compaction that lags"),
        pytest.param(Members(compacted=REVISION), set(), id="the cached hash of a resumed compaction"),
    ],
)
async def test_a_hash_counts_only_if_it_cannot_depend_on_a_compaction(members, found):
    assert await diverged(members) == found
