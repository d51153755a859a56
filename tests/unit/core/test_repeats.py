"""When a lasting problem is logged again."""

from wormfs.core.repeats import RepeatFilter


def test_a_state_is_told_at_its_beginning_at_a_change_and_at_its_end() -> None:
    state = RepeatFilter()
    assert not state.ends()  # the state never began
    assert state.is_news("10.0.0.1 refuses")
    assert not state.is_news("10.0.0.1 refuses")
    assert state.is_news("10.0.0.2 refuses")
    assert not state.is_news("10.0.0.1 refuses")  # causes that alternate are reported once each
    assert state.ends()
    assert not state.ends()
    assert state.is_news("10.0.0.1 refuses")


def test_times_and_sizes_that_differ_are_no_news() -> None:
    state = RepeatFilter()
    assert state.is_news("no answer within 1.99999 s, 3 MiB wait")
    assert not state.is_news("no answer within 2 s, 4 MiB wait")


def test_it_takes_no_more_memory_the_longer_it_lasts() -> None:
    state = RepeatFilter()
    for number in range(17):
        assert state.is_news(f"inode {number}")
    assert state.is_news("inode 0")  # forgotten: there were 16 others since
