"""Which pages an invalidation leaves out, and when pages that outlived their lease are stale."""

from mmap import PAGESIZE
from types import SimpleNamespace

import pytest

from wormfs.client.content.kernel_pages import KernelPages
from wormfs.core.limits import FILE_SIZE_MAX_BYTES


def test_an_invalidation_leaves_out_exactly_the_pages_of_waiting_reads():
    pages = KernelPages(lambda _: None)
    with (
        pages.waiting(5 * PAGESIZE, PAGESIZE - 1),
        pages.waiting(0, PAGESIZE),
        pages.waiting(6 * PAGESIZE, 1),
    ):
        assert pages.unlocked_ranges() == [(PAGESIZE, 5 * PAGESIZE), (7 * PAGESIZE, FILE_SIZE_MAX_BYTES)]
    assert pages.unlocked_ranges() == [(0, FILE_SIZE_MAX_BYTES)]


@pytest.mark.parametrize(("change", "own_change", "stale"), [(7, 3, False), (9, 9, False), (9, 8, True)])
def test_leftovers_are_stale_only_after_a_change_of_another_mount(change, own_change, stale):
    cleaned = []
    pages = KernelPages(cleaned.append)
    pages.add(SimpleNamespace(open=True))
    pages.lease_ended(7)
    pages.lease_granted(change, own_change)
    assert (cleaned, pages.stale) == ([pages], stale)


@pytest.mark.parametrize(("refilled", "leftovers"), [(False, 0), (True, 1)])
def test_a_write_during_the_invalidation_leaves_pages_behind(refilled, leftovers):
    pages = KernelPages(lambda _: None)
    pages.add(SimpleNamespace(open=True))
    pages.dropped, pages.refilled = True, refilled
    pages.lease_ended(7)
    assert pages.leftovers == leftovers
