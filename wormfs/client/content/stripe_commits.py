"""Commits the stripes of a file that become durable together in one request.

The flush of the disks ends for many stripes at once. The master and its followers spend far less on one event
with all of them than on an event for each.
"""

from dataclasses import dataclass, field

import trio

from wormfs.client.content.commits import Commits
from wormfs.client.content.inode_state import InodeState
from wormfs.core.errors import UnavailableError, WormError
from wormfs.rpc.v1 import types_pb2

GROUP_MAX = 16
"""So a request stays far below the limit of a log entry, and keeps the master busy only briefly."""


@dataclass(slots=True)
class _Group:
    stripes: list[types_pb2.Stripe]
    ended: trio.Event = field(default_factory=trio.Event)
    error: WormError | None = None


class StripeCommits:
    """The task of a group's first stripe sends the request. All stripes share its result."""

    def __init__(self, commits: Commits) -> None:
        self._commits = commits
        self._open: dict[InodeState, _Group] = {}

    async def commit(self, state: InodeState, stripe: types_pb2.Stripe) -> None:
        """Raises as Commits.send."""
        if (group := self._open.get(state)) is not None and len(group.stripes) < GROUP_MAX:
            group.stripes.append(stripe)
            await group.ended.wait()
            if group.error is not None:
                raise group.error.copy()
            return
        group = self._open[state] = _Group([stripe])
        try:
            try:
                if len(state.storing) > 1:
                    await trio.lowlevel.checkpoint()  # the tasks that woke with this one join
            finally:
                if self._open.get(state) is group:
                    del self._open[state]
            await self._commits.send(state, group.stripes, [])
        except BaseException as error:
            group.error = error if isinstance(error, WormError) else UnavailableError("the client ends")
            raise
        finally:
            group.ended.set()
