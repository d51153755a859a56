"""A shortcut that keeps failing is tried ever more rarely."""

from wormfs.core.backoff import Backoff


def test_failures_double_the_pause_and_a_success_ends_that() -> None:
    backoff, tried = Backoff(), []
    for number in range(14):
        if backoff.allows():
            tried.append(number)
            (backoff.worked if number == 10 else backoff.failed)()
    assert tried == [0, 2, 5, 10, 11, 13]
