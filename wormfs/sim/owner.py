"""Simulated programs that work on names through a mount that answers by itself (docs/own-answers.md)."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from wormfs.client.content.entries import KernelCache, NoKernelCache
from wormfs.client.own import grants
from wormfs.core.leases import LeaseTable, Recall
from wormfs.rpc.v1 import metadata_pb2
from wormfs.sim.names import NamesMount
from wormfs.sim.seams import replaced


class _Kernel(NoKernelCache):
    """Only mounts with a kernel get exclusive leases. This one neither caches nor orders requests."""

    has_kernel = True


class OwnerMount(NamesMount):
    """See the module."""

    own_count = 0

    def make_kernel(self) -> KernelCache:
        """As SimMount."""
        return _Kernel()

    async def begin(self) -> None:
        """Note the number of each own command, so that the checkers can look for it in the log."""
        await super().begin()
        self._moments: list[int] = []  # of the own commands, in the history
        commands = self._fs.session.own
        send = commands.send

        def send_noted(request: metadata_pb2.TellOwnRequest, inodes: list[int], now_s: float) -> bool:
            if not send(request, inodes, now_s):
                return False
            self._keys[trio.lowlevel.current_task()] = request.session_id, request.commands[0].operation
            self._moments.append(self._history.begin_sync())
            self.own_count += 1
            return True

        commands.send = send_noted  # type: ignore[method-assign]

    def session_lapsed(self, session: int) -> None:
        """A master no longer waits for a session: it serves others before the unconfirmed commands come."""
        is_ours = self._mounted.is_set() and self._fs.session.session_id == session
        if is_ours and (count := self._fs.session.own.unconfirmed_count):
            self._history.postpone(self.alias, self._moments[-count])


@contextmanager
def eager_owners(mounts: Sequence[OwnerMount]) -> Iterator[None]:
    """In this block, mounts ask for leases at each change, and learn when a session lapses."""
    lapse = LeaseTable.lapse

    def lapse_noted(table: LeaseTable, number: int, now_s: float) -> tuple[Recall, ...]:
        for mount in mounts:
            mount.session_lapsed(number)
        return lapse(table, number, now_s)

    with replaced(LeaseTable, "lapse", lapse_noted), replaced(grants, "ASK_EVERY", 1):
        yield
