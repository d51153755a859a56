"""Capabilities are good for one identity, one stripe, one share, and as long as their key is kept."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wormfs.core.auth.capabilities import KEYS_KEPT, check, issue, key_in_use, needs_key
from wormfs.core.auth.rights import AccessTable, CapabilityKey, Rights, ShareGrant
from wormfs.core.errors import CapabilityError

KEYS = [CapabilityKey(number, bytes([number]) * 32) for number in (6, 7, 8)]
LAPTOP = "client/laptop"
SHARE, FILE, STRIPE = 3, 70, 900
u64 = st.integers(0, (1 << 64) - 1)


def good(
    capability: bytes,
    *,
    write: tuple[int, int] | None = None,
    keys: list[CapabilityKey] = KEYS,
    identity: str = LAPTOP,
    grants: dict[int, ShareGrant] | None = None,
    file: int = FILE,
    stripe: int = STRIPE,
) -> bool:
    """Whether a node with these keys lets the request pass."""
    try:
        check(keys, identity, grants or {SHARE: ShareGrant(SHARE)}, file, stripe, capability, write=write)
    except CapabilityError:
        return False
    return True


@pytest.mark.parametrize("disks", [(), (5, 2, 9)])
def test_a_capability_is_good_for_what_it_was_issued_for_and_nothing_else(disks: tuple[int, ...]) -> None:
    capability = issue(KEYS[1], LAPTOP, SHARE, FILE, STRIPE, disks=disks)
    assert good(capability)
    for index in (0, 1, 2, 3, 31, 32, 70_000):
        for disk in (0, 2, 5, 9):
            assert good(capability, write=(index, disk)) == (disks[index : index + 1] == (disk,))
    assert not good(capability, file=FILE + 1)
    assert not good(capability, stripe=STRIPE + 1)
    assert not good(capability, identity=LAPTOP + "2")
    assert not good(capability, grants={SHARE + 1: ShareGrant(SHARE + 1)})  # the share was revoked
    assert not good(
        capability, grants={SHARE: ShareGrant(SHARE, read_only=True)}, write=(0, 5)
    )  # and here made read-only
    assert good(capability, grants={SHARE: ShareGrant(SHARE, read_only=True)})


def test_a_capability_ends_with_its_key() -> None:
    keys = [CapabilityKey(1, b"a" * 32)]
    capability = issue(key_in_use(keys), LAPTOP, SHARE, FILE, STRIPE)
    lived = 0
    while good(capability, keys=keys):
        lived += 1
        keys = [*keys, CapabilityKey(keys[-1].number + 1, bytes([lived]) * 32)][-KEYS_KEPT:]
        assert good(issue(key_in_use(keys), LAPTOP, SHARE, FILE, STRIPE), keys=keys[:-1])
    assert lived == KEYS_KEPT


def test_another_secret_under_the_same_number_does_not_do() -> None:
    forged = issue(CapabilityKey(7, b"guess" * 6), LAPTOP, SHARE, FILE, STRIPE, disks=[1])
    assert not good(forged)


@given(bit=st.integers(0, 24 * 8 - 1))
def test_every_flipped_bit_is_seen(bit: int) -> None:
    capability = bytearray(issue(KEYS[1], LAPTOP, SHARE, FILE, STRIPE))
    assert len(capability) == 24
    capability[bit // 8] ^= 1 << bit % 8
    shares = [SHARE, *(SHARE ^ 1 << place for place in range(32))]
    grants = {share: ShareGrant(share) for share in shares}
    assert not good(bytes(capability), grants=grants)


@given(garbage=st.binary(max_size=40))
def test_garbage_is_refused(garbage: bytes) -> None:
    assert not good(garbage)


@pytest.mark.long
@given(first=st.tuples(u64, u64, st.text(max_size=5)), second=st.tuples(u64, u64, st.text(max_size=5)))
def test_no_two_stripes_have_the_same_capability(
    first: tuple[int, int, str], second: tuple[int, int, str]
) -> None:
    one, other = (
        issue(KEYS[0], who, SHARE, file, stripe, disks=[1]) for file, stripe, who in (first, second)
    )
    assert (one == other) == (first == second)


def test_the_master_makes_keys_ahead_and_renews_them_only_while_somebody_is_bound_to_a_share() -> None:
    hour_ns = 3600 * 10**9
    closed = AccessTable(enforced=True)
    assert not needs_key(AccessTable(), 0, hour_ns)
    assert needs_key(closed, 0, hour_ns)
    one = replace(closed, capability_key=1)
    assert not needs_key(one, hour_ns, 99 * hour_ns)
    bound = replace(one, rights={"client/laptop": Rights("client/laptop", all_files=False)})
    assert not needs_key(bound, hour_ns, 12 * hour_ns)
    assert needs_key(bound, hour_ns, 14 * hour_ns)
    assert needs_key(bound, 99 * hour_ns, hour_ns)  # the clock was set back
