"""Commits the stripes of a file that become durable together in one request.

The flush of the disks ends for many stripes at once. The master and its followers spend far less on one event
with all of them than on an event for each.
"""

from dataclasses import dataclass, field

import trio

from wormfs.client.content.commits import Commits
from wormfs.client.content.inode_state import InodeState
from wormfs.core.errors import SessionExpiredError, UnavailableError, WormError
from wormfs.rpc.v1 import types_pb2

GROUP_MAX = 16
"""So a request stays far below the limit of a log entry, and keeps the master busy only briefly."""


@dataclass(slots=True)
class _Group:
    stripes: list[types_pb2.Stripe]
    ended: trio.Event = field(default_factory=trio.Event)
    error: WormError | None = field(default_factory=lambda: UnavailableError("the client ends"))


class StripeCommits:
    """The task of a group's first stripe sends the request."""

    def __init__(self, commits: Commits) -> None:
        self._commits = commits
        self._open: dict[InodeState, _Group] = {}

    async def commit(self, state: InodeState, stripe: types_pb2.Stripe) -> None:
        """Raises as Commits.send."""
        group = self._open.get(state)
        if group is not None and len(group.stripes) < GROUP_MAX:
            group.stripes.append(stripe)
            await group.ended.wait()
        else:
            await self._send(state, group := _Group([stripe]))
        if group.error is None:
            return
        if len(group.stripes) == 1 or isinstance(group.error, UnavailableError | SessionExpiredError):
            raise group.error.copy() from group.error
        await self._commits.send(state, [stripe], [])  # the master may have refused only another stripe

    async def _send(self, state: InodeState, group: _Group) -> None:
        self._open[state] = group
        try:
            try:
                if len(state.storing) > 1:
                    await trio.lowlevel.checkpoint()  # the tasks that woke with this one join
            finally:
                if self._open.get(state) is group:
                    del self._open[state]
            await self._commits.send(state, group.stripes, [])
            group.error = None
        except WormError as error:
            group.error = error
        finally:
            group.ended.set()
