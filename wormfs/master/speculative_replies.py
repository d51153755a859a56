"""Speculative replies: replies that leave before the entries that they show are settled.

Sessions keep these entries (docs/design/many-servers.md). A session that is bound to shares gets only the
entries of its own operations, each with a MAC: the next master replays nothing that the session has made up.
Once retention is used, all sessions get MACs: a made-up entry could change a sealed file.
A reply waits for the commit behind an admin's change, because no client may replay that. So does a reply to a
bound session behind the entries of others: even encrypted, their lengths would leak information.

A session earns the entries of other sessions by its own requests and replies. Otherwise every client would
get the whole log, however little it does.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from typing import Any

from wormfs.core.auth.capabilities import MAC_BYTES, Purpose, is_genuine, make_mac
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.errors import UnavailableError
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.deferred import DeferredReply
from wormfs.rpc.registry import Connection, DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2

SpeculativeReply = Callable[[RequestContext, Any, Any], bool]
"""Takes the request, and the reply or None."""
EARNED_BYTES = 256
"""What each reply earns, beside its length and that of its request: about one entry without file data."""
CREDIT_MAX_BYTES = 128 << 10
_MAC_FIELD = b"\xfa\x7f" + bytes([MAC_BYTES])
"""Begins the protobuf field 2047, which LogEntry lacks. So clients of every release can read the entry."""
_SUFFIX_BYTES = len(_MAC_FIELD) + MAC_BYTES


def confirming(
    machine: Machine, handler: Any, speculative: SpeculativeReply | None = None, *, hurry: bool = True
) -> Any:
    """Serve by `handler`. Replies and errors wait until the entries that they show cannot be taken back.

    `speculative`: returns True if the caller may be answered sooner, and has then sent it the entries.
    `hurry=False`: for maintenance, which does not make the log commit sooner.
    """

    async def confirmed(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
        await machine.log.admit()
        try:
            reply = await handler(context, request, data)
        except Exception:  # also if the mastership ended meanwhile: the caller asks the next master
            if speculative is None or not speculative(context, request, None):
                await machine.log.confirm(hurry=hurry)
            raise
        if isinstance(reply, DeferredReply):  # the log releases it
            return reply
        if speculative is None or not speculative(context, request, reply):
            await machine.log.confirm(hurry=hurry)
        return reply

    return confirmed


class _Keeper:
    """The entries that a session got on its current connection."""

    __slots__ = ("credit_bytes", "is_bound", "keeps_others", "pushed", "pushing", "session", "told")

    def __init__(self, session: int, keeps_others: bool, is_bound: bool) -> None:
        self.session = session
        self.is_bound = is_bound
        self.keeps_others = keeps_others
        self.credit_bytes = 0  # the entries that it has earned, and not got
        self.pushed = 0  # the last entry pushed there
        self.told = 0  # the last entry that a speculative reply shows; other sessions' entries may follow
        self.pushing = False  # a push waits in the queue; it will send all entries up to `told`


class SpeculativeReplies:
    """Which sessions may be answered speculatively, and which entries they got to keep."""

    def __init__(
        self,
        machine: Machine,
        connections: Mapping[int, Connection],
        is_upgrading: Callable[[], bool] = bool,
        keys: Callable[[], Sequence[CapabilityKey]] = tuple,
        uses_retention: Callable[[], bool] = bool,
    ) -> None:
        """`connections`: where each session lives now.

        `is_upgrading`: whether the next master may be older. It replays only a session's own entries, and
        none of a session that is bound to shares. `keys`: those that all nodes know.
        """
        self._keys = keys
        self._uses_retention = uses_retention
        self._is_upgrading = is_upgrading
        self._machine = machine
        self._connections = connections
        self._keepers: dict[int, _Keeper] = {}  # by session

    def begin(self, session: int, *, keeps_others: bool = False, is_bound: bool = False) -> None:
        """A session that keeps entries was opened, or resumed on a new connection."""
        self._keepers[session] = _Keeper(session, keeps_others, is_bound)

    def end(self, session: int) -> None:
        """The session keeps no entries, or has ended."""
        self._keepers.pop(session, None)

    def answers(self, context: RequestContext, request: Any, reply: Any = None) -> bool:
        """True if the reply may leave before its entries are settled; then they are pushed to the session."""
        session = request.caller.session_id if hasattr(request, "caller") else request.session_id
        keeper = self._keepers.get(session)
        if keeper is None or self._connections.get(session) is not context.connection:
            return False
        if keeper.credit_bytes < CREDIT_MAX_BYTES:  # ByteSize encodes the whole message
            # The request counts twice, because its bytes come back in the session's own entry.
            earned_bytes = EARNED_BYTES + 2 * request.ByteSize() + (reply.ByteSize() if reply else 0)
            keeper.credit_bytes = min(keeper.credit_bytes + earned_bytes, CREDIT_MAX_BYTES)
        return self.shows(session)

    def shows(self, session: int) -> bool:
        """As `answers`, for the next message to a session. If that is a recall, it earns nothing."""
        keeper, connection = self._keepers.get(session), self._connections.get(session)
        if keeper is None or connection is None or not self._may_keep_all(keeper):
            return False
        entries = self._machine.log.unsettled(keeper.pushed)
        if entries:
            keeper.credit_bytes = max(0, keeper.credit_bytes - self._new_bytes(keeper))
            keeper.told = entries[-1].sequence
            if not keeper.pushing:  # one push for all answers that leave together, ahead of them
                keeper.pushing = True
                try:
                    connection.push_unmade(partial(self._entries, keeper))
                except UnavailableError:
                    keeper.pushing = False
                    return False  # the client does not read: the reply waits; a later push has the entries
        return True

    def _may_keep_all(self, keeper: _Keeper) -> bool:
        """Whether the session may get all unsettled entries."""
        machine = self._machine
        if keeper.is_bound:
            are_own = machine.replies_speculatively(keeper.session, with_maintenance=False)
            return are_own and bool(self._keys()) and not self._is_upgrading()
        return machine.replies_speculatively(keeper.session) or (
            keeper.keeps_others
            and machine.answers_with_others(keeper.told)
            and self._new_bytes(keeper) <= keeper.credit_bytes
            and not self._is_upgrading()
        )

    def _new_bytes(self, keeper: _Keeper) -> int:
        return sum([len(each.payload) for each in self._machine.log.unsettled(keeper.told)])

    @property
    def signs_all(self) -> bool:
        """Whether the entries of all sessions have MACs. A cluster without identities has no keys."""
        return self._uses_retention() and bool(self._keys())

    def without_forged(self, session: int, kept: Sequence[bytes]) -> tuple[list[bytes], bool]:
        """As `genuine`, for `signs_all`. Also says whether nothing is lost with the other entries.

        Entries from before retention was first used have no MAC, but the log has them all.
        """
        older = list(takewhile(lambda each: not self.genuine(session, [each]), kept))
        signed = self.genuine(session, kept[len(older) :])
        return signed, len(older) + len(signed) == len(kept) and self._machine.handover.has_kept(
            session, older
        )

    def genuine(self, session: int, kept: Iterable[bytes]) -> list[bytes]:
        """The entries that a master gave to a session that is bound to shares, up to the first other one."""
        keys = self._keys()
        parts = ((each[:-_SUFFIX_BYTES], each[-MAC_BYTES:]) for each in kept)
        good = takewhile(lambda each: is_genuine(keys, Purpose.ENTRY, session, *each), parts)
        return [payload for payload, _ in good]

    def _with_mac(self, session: int, payload: bytes) -> bytes:
        return b"".join((payload, _MAC_FIELD, make_mac(self._keys(), Purpose.ENTRY, session, payload)))

    def _entries(self, keeper: _Keeper) -> metadata_pb2.KeepEntries:
        """The unsettled entries up to `told` that were not pushed yet; none if etcd has them all by now."""
        keeper.pushing = False
        settled = self._machine.log.settled_sequence
        entries = [
            each for each in self._machine.log.unsettled(keeper.pushed) if each.sequence <= keeper.told
        ]
        keeper.pushed = keeper.told
        payloads = [each.payload for each in entries]
        return metadata_pb2.KeepEntries(
            settled_sequence=settled,
            first_sequence=entries[0].sequence if entries else settled + 1,
            entries=[self._with_mac(keeper.session, each) for each in payloads]
            if keeper.is_bound or self.signs_all
            else payloads,
        )
