"""The numbers of a session's commands, by which the master recognises a command that is sent again."""

KEPT_BACK_MAX = 10_000
"""The master remembers its reply to an unanswered commit for at most this many later commands."""


class Operations:
    """Numbers commands, and finds which replies the master may forget."""

    def __init__(self) -> None:
        self._first = self._last = 0
        self._under_way: dict[int, None] = {}
        self._unanswered: dict[int, None] = {}  # commits; their owner may still ask whether they were done

    def continue_from(self, last: int, under_way: list[int]) -> None:
        """Earlier processes of the session have used the numbers up to `last`, and not finished these."""
        self._first = self._last = last
        self._under_way = dict.fromkeys(sorted(under_way))

    def begin(self) -> int:
        """Number a new command."""
        self._last += 1
        self._under_way[self._last] = None
        return self._last

    def end(self, operation: int) -> None:
        """The command was answered, or is given up."""
        del self._under_way[operation]
        while (
            self._unanswered and max(next(iter(self._unanswered)), self._first) <= self._last - KEPT_BACK_MAX
        ):
            del self._unanswered[next(iter(self._unanswered))]

    def keep(self, operation: int) -> None:
        """A commit got no answer: the master must remember its reply."""
        self._unanswered[operation] = None

    def settle(self, operation: int) -> None:
        """It does not matter any more whether a commit was done."""
        self._unanswered.pop(operation, None)

    @property
    def following(self) -> int:
        """The number of the next command."""
        return self._last + 1

    @property
    def acknowledged(self) -> int:
        """The master may forget its replies up to this number."""
        following = self.following
        return min(next(iter(self._under_way), following), next(iter(self._unanswered), following)) - 1
