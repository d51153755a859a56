"""Early answers: replies that leave before the entries that they show are settled.

Sessions keep these entries (docs/many-servers.md).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from wormfs.core.errors import UnavailableError
from wormfs.metadata.master.machine import Machine
from wormfs.rpc.registry import Connection, DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2

EarlyAnswer = Callable[[RequestContext, Any], bool]


def confirming(
    machine: Machine, handler: Any, early: EarlyAnswer | None = None, *, hurry: bool = True
) -> Any:
    """Serve by `handler`. Replies and errors wait until the entries that they show cannot be taken back.

    `early`: returns True if the caller may be answered before that, and has then sent the caller the entries.
    `hurry=False`: for upkeep, which does not make the log commit sooner.
    """

    async def confirmed(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
        await machine.log.admit()
        try:
            reply = await handler(context, request, data)
        except Exception:  # also if the mastership ended meanwhile: the caller asks the next master
            if early is None or not early(context, request):
                await machine.log.confirm(hurry=hurry)
            raise
        if early is None or not early(context, request):
            await machine.log.confirm(hurry=hurry)
        return reply

    return confirmed


class _Keeper:
    """The entries that a session got on its current connection."""

    __slots__ = ("keeps_others", "pushed", "pushing", "told")

    def __init__(self, keeps_others: bool) -> None:
        self.keeps_others = keeps_others
        self.pushed = 0  # the last entry pushed there
        self.told = 0  # the last entry that an early answer shows; other sessions' entries may follow
        self.pushing = False  # a push waits in the queue; it will send all entries up to `told`


class EarlyAnswers:
    """Which sessions may be answered early, and which entries they got to keep."""

    def __init__(
        self, machine: Machine, connections: Mapping[int, Connection], is_upgrading: Callable[[], bool] = bool
    ) -> None:
        """`connections`: where each session lives now.

        `is_upgrading`: whether the next master may be older. It would replay only a session's own entries.
        """
        self._is_upgrading = is_upgrading
        self._machine = machine
        self._connections = connections
        self._keepers: dict[int, _Keeper] = {}  # by session

    def begin(self, session: int, *, keeps_others: bool = False) -> None:
        """A session that keeps entries was opened, or resumed on a new connection."""
        self._keepers[session] = _Keeper(keeps_others)

    def end(self, session: int) -> None:
        """The session keeps no entries, or has ended."""
        self._keepers.pop(session, None)

    def answers(self, context: RequestContext, request: Any) -> bool:
        """True if the reply may leave before its entries are settled; then they are pushed to the session."""
        session = request.caller.session_id if hasattr(request, "caller") else request.session_id
        keeper = self._keepers.get(session)
        connection = context.connection
        if keeper is None or connection is None or self._connections.get(session) is not connection:
            return False
        if not self._machine.answers_early(session) and not (
            keeper.keeps_others
            and self._machine.answers_with_others(keeper.told)
            and not self._is_upgrading()
        ):
            return False
        entries = self._machine.log.unsettled(keeper.pushed)
        if entries:
            keeper.told = entries[-1].sequence
            if not keeper.pushing:  # one push for all answers that leave together, ahead of them
                keeper.pushing = True
                try:
                    connection.push_unmade(partial(self._entries, keeper))
                except UnavailableError:
                    keeper.pushing = False
                    return False  # the client does not read: the reply waits; a later push has the entries
        return True

    def _entries(self, keeper: _Keeper) -> metadata_pb2.KeepEntries:
        """The unsettled entries up to `told` that were not pushed yet; none if etcd has them all by now."""
        keeper.pushing = False
        settled = self._machine.log.settled_sequence
        entries = [
            each for each in self._machine.log.unsettled(keeper.pushed) if each.sequence <= keeper.told
        ]
        keeper.pushed = keeper.told
        return metadata_pb2.KeepEntries(
            settled_sequence=settled,
            first_sequence=entries[0].sequence if entries else settled + 1,
            entries=[each.payload for each in entries],
        )
