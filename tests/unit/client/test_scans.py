"""When the client fetches ahead, and how much of the result it keeps."""

from wormfs.client.caches.fetched_ahead import CHANGES_MAX, FetchedAhead, FetchedPage
from wormfs.client.caches.scans import (
    MISSES_FIRST,
    NAMES_FIRST,
    NAMES_MAX,
    OPENED_ENOUGH,
    TREES,
    FetchPlan,
    Scans,
    Use,
)
from wormfs.client.caches.sweeps import PERIOD_S, Sweeps
from wormfs.rpc.v1 import filesystem_pb2

MIB = 1 << 20


def fetch(scans: Scans, plan: FetchPlan, directory: int = 1) -> Use:
    use = Use(directory, count=plan.names)
    scans.fetched(use)
    return use


def misses_until_a_plan(scans: Scans, directory: int = 1) -> tuple[int, FetchPlan]:
    for count in range(1, 1000):
        plan = scans.missed(directory)
        if plan is not None:
            return count, plan
    raise AssertionError("nothing is fetched ahead")


def test_the_third_miss_in_a_directory_begins_a_scan() -> None:
    scans = Scans()
    assert scans.missed(1) is None
    assert scans.missed(2) is None
    assert misses_until_a_plan(scans) == (MISSES_FIRST - 1, FetchPlan(NAMES_FIRST, 0))


def test_what_is_used_lets_more_be_fetched_before_it_runs_out() -> None:
    scans = Scans()
    plan = misses_until_a_plan(scans)[1]
    for _ in range(6):
        use = fetch(scans, plan)
        plans = [scans.answered(use) for _ in range(plan.names)]
        assert plans.index(next(filter(None, plans))) == plan.names // 2 - 1
        assert sum(each is not None for each in plans) == 1
        plan = next(filter(None, plans))
    assert plan.names == NAMES_MAX


def test_what_is_not_used_is_fetched_ever_more_rarely() -> None:
    scans = Scans()
    needed = []
    for _ in range(8):
        count, plan = misses_until_a_plan(scans)
        needed.append(count)
        assert plan.names == NAMES_FIRST
        fetch(scans, plan)
    assert needed == sorted(needed)
    assert needed[-1] >= 60
    assert misses_until_a_plan(scans, 2)[0] >= 60  # also in another directory


def test_files_content_is_fetched_once_files_are_opened() -> None:
    scans = Scans()
    scans.listed(1)
    assert scans.listing_content_bytes() == 0
    plans = [scans.missed(1, opening=number % 2 == 1) for number in range(3)]
    assert plans[-1] is not None
    assert plans[-1].content_bytes > 0
    for _ in range(3):
        scans.missed(1, opening=True)
    assert scans.listing_content_bytes() > 0
    assert scans.listing_content_bytes() == 0  # the program opened no files since


def test_a_walk_that_begins_anew_gets_no_content() -> None:
    """When `du` runs after `tar`, the files that tar opened do not matter."""
    scans = Scans()
    for directory in (1, 2, 3):
        scans.listed(directory)
        for _ in range(OPENED_ENOUGH):
            scans.missed(directory, opening=True)
    scans.listed(1)
    assert scans.listing_content_bytes() == 0


def test_files_of_a_listed_directory_are_fetched_soon_whatever_was_asked_for_before() -> None:
    scans = Scans()
    for _ in range(8):
        fetch(scans, misses_until_a_plan(scans)[1])
    scans.listed(1)
    scans.listed(2)
    assert misses_until_a_plan(scans, 1)[0] <= MISSES_FIRST
    assert misses_until_a_plan(scans, 2)[0] <= MISSES_FIRST
    assert misses_until_a_plan(scans, TREES)[0] <= MISSES_FIRST


def tell(ahead: FetchedAhead, directory: int, inodes: range, content: bytes = b"") -> FetchedPage | None:
    reply = filesystem_pb2.ReadDirReply(end=True)
    for inode in inodes:
        entry = reply.entries.add(name=b"%07d" % inode, inode=inode, has_content=True)
        if content:
            entry.extents.add(data=content)
    with ahead.ask((directory,)) as asked:
        return ahead.take(asked, directory, reply, 5.0)


def test_what_is_kept_is_bounded() -> None:
    now_s = 0.0
    ahead = FetchedAhead(lambda: now_s, MIB)
    for number in range(100):
        tell(ahead, 2 + number, range(1000 + number * 100, 1100 + number * 100), bytes(1000))
        assert ahead.by_inode(1000 + number * 100) is not None
        assert ahead.size_bytes <= MIB
    assert ahead.by_inode(1000) is None
    assert len(ahead._inodes) <= 1000
    now_s = 6.0  # all leases have ended
    assert ahead.by_inode(1000 + 99 * 100) is None
    tell(ahead, 1, range(5, 6))
    assert list(ahead._inodes) == []
    assert ahead.entry_count == 2  # the page, and its entry


def test_a_change_takes_out_what_it_touches_wherever_it_is() -> None:
    ahead = FetchedAhead(lambda: 0.0, MIB)
    tell(ahead, 1, range(10, 20))
    with ahead.ask((2,)) as asked:
        for tabulated in (False, True):
            assert (ahead.by_inode(19) is None) == tabulated
            ahead.changed(19)
            ahead.changed(2, [b"0000031"])
        assert ahead.by_inode(18) is not None
        reply = filesystem_pb2.ReadDirReply()
        for inode in (19, 30, 31):
            reply.entries.add(name=b"%07d" % inode, inode=inode)
        ahead.take(asked, 2, reply, 5.0)
    assert ahead.listing(2) is None
    assert ahead.by_name(2, b"0000019") is None
    assert ahead.by_name(2, b"0000031") is None
    assert ahead.by_name(2, b"0000030") is not None


def test_too_many_changes_cost_no_memory() -> None:
    ahead = FetchedAhead(lambda: 0.0, MIB)
    tell(ahead, 1, range(10, 20))
    with ahead.ask((1,)) as asked:
        for inode in range(1000, 1001 + CHANGES_MAX):
            ahead.changed(inode)
        assert ahead.entry_count == 0
        assert ahead.take(asked, 1, filesystem_pb2.ReadDirReply(), 5.0) is None


def test_files_opened_without_a_listing_are_no_walk() -> None:
    scans = Scans()
    for _ in range(10):
        scans.missed(5, opening=True)
    assert not scans.wants_content(6)
    assert scans.listing_content_bytes() == 0


def test_empty_pages_are_fetched_ever_more_rarely():
    scans = Scans()
    for _ in range(8):
        count, _ = misses_until_a_plan(scans)
        scans.fetched(Use(1, count=0))
    assert count >= 60


def sweep(sweeps, now_s, pages, misses, *, ends=True, hits=0):
    """Let so many names miss. Returns the pages that were fetched, of 256 names and so many hits each."""
    fetched = []
    for _ in range(misses):
        if (after := sweeps.missed(1, now_s)) is not None:
            assert after == (fetched[-1].entries[-1].name if fetched else b"")
            first = 256 * len(fetched)
            fetched.append(tell(FetchedAhead(lambda: 0.0, MIB), 1, range(first, first + 256)))
            fetched[-1].end = ends and len(fetched) == pages
            sweeps.fetched(after, fetched[-1])
            fetched[-1].use.used += hits
    return fetched


def test_a_sweep_takes_a_page_for_eight_misses_and_fewer_if_it_has_not_paid():
    sweeps = Sweeps(16 * MIB)
    assert len(sweep(sweeps, 0, 3, 100)) == 3
    pages = sweep(sweeps, PERIOD_S, 3, 32)
    assert len(pages) == 2
    pages[0].use.used = 16
    assert len(sweep(sweeps, 2 * PERIOD_S, 3, 24)) == 3


def test_a_sweep_ends_early_if_its_pages_are_not_used():
    assert len(sweep(Sweeps(16 * MIB), 0, 0, 1000, ends=False)) == 16


def test_a_huge_directory_is_swept_once():
    sweeps = Sweeps(16 * MIB)
    assert len(sweep(sweeps, 0, 0, 1000, ends=False, hits=1)) == 64
    assert sweep(sweeps, 100 * PERIOD_S, 0, 1000) == []


def test_a_long_walk_requests_the_next_trees_once_and_as_soon_as_it_uses_the_last_ones() -> None:
    scans = Scans()
    _, plan = misses_until_a_plan(scans, TREES)
    places = []
    for _ in range(5):
        use = fetch(scans, plan, TREES)
        ((place, plan),) = [(at, made) for at in range(use.count) if (made := scans.answered(use))]
        places.append(place)
    assert places == [15, 31, 63, 0, 0]
