"""The requests of clients, and the results that they got. The checkers use nothing else."""

from collections.abc import Callable
from dataclasses import dataclass, field

PENDING = float("inf")


@dataclass(frozen=True, slots=True)
class SimulatedOperation:
    """A request. `kind` names the operation, `arguments` are its own (see names_model.py)."""

    kind: str
    arguments: tuple[object, ...]


@dataclass(slots=True, eq=False)
class SimulatedCall:
    """One operation of one client. Moments are numbers of steps of the history, not times.

    `result`: the reply, or ("error", kind of error). `key`: its session, and its number there, which is 0 for
    a query. `loss`: the number of the loss in which the result may have been lost; 0: none.
    `doubted`: when it was answered, if that answer does not count any more (see CallHistory.doubt).
    """

    client: str
    operation: SimulatedOperation
    invoked: int
    answered: float = PENDING
    result: tuple[object, ...] = ()
    key: tuple[int, int] = (0, 0)
    loss: int = 0
    doubted: float = PENDING

    @property
    def is_answered(self) -> bool:
        """Whether the client got a result."""
        return self.answered != PENDING

    @property
    def is_required(self) -> bool:
        """Whether the result must hold for ever."""
        return self.is_answered and not self.loss

    def __str__(self) -> str:
        told = (self.result or "done") if self.is_answered else "no answer"
        return f"{self.client} {self.operation.kind}{self.operation.arguments} -> {told}"


@dataclass
class CallHistory:
    """All calls, in the order they were begun."""

    calls: list[SimulatedCall] = field(default_factory=list)
    losses: int = 0
    answered: Callable[[SimulatedCall], None] | None = None  # called when a call has got its result
    _moment: int = 0
    _synced: dict[str, int] = field(default_factory=dict)  # client -> results before this moment are safe

    def begin(self, client: str, operation: SimulatedOperation) -> SimulatedCall:
        """A client sends a request."""
        self._moment += 1
        call = SimulatedCall(client, operation, self._moment)
        self.calls.append(call)
        return call

    def end(self, call: SimulatedCall, result: tuple[object, ...]) -> None:
        """The call got its result."""
        self._moment += 1
        call.answered = self._moment
        call.result = result
        if self.answered is not None:
            self.answered(call)

    def begin_sync(self) -> int:
        """A client begins to sync all that was answered so far. Returns the moment, for end_sync."""
        self._moment += 1
        return self._moment

    def end_sync(self, client: str, begun: int) -> None:
        """The sync succeeded."""
        self._synced[client] = max(begun, self._synced.get(client, 0))

    def doubt(self, client: str) -> None:
        """Other clients may see the changes of this client since its last sync later, or never.

        But these changes must not undo what other clients write meanwhile.
        """
        safe = self._synced.get(client, 0)
        for call in self.calls:
            if call.client == client and call.is_answered and call.answered > safe:
                call.doubted, call.answered, call.result = call.answered, PENDING, ()

    def postpone(self, client: str, moment: int) -> None:
        """The calls of a client that were answered since this moment may take effect later, or never."""
        for call in self.calls:
            if call.client == client and call.answered > moment:
                call.answered = PENDING

    def lose(self, client: str) -> None:
        """The client died, or got a report of a loss: its results since the last sync may be lost."""
        self.losses += 1
        safe = self._synced.get(client, 0)
        self.end_sync(client, self.begin_sync())
        for call in self.calls:
            if call.client == client and call.is_answered and call.answered > safe:
                call.loss = self.losses
