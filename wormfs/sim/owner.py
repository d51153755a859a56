"""Simulated programs that work on names through a mount that answers by itself (docs/own-answers.md)."""

import trio

from wormfs.client.content.entries import KernelCache, NoKernelCache
from wormfs.rpc.v1 import metadata_pb2
from wormfs.sim.names import NamesMount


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

    def leases_lapsed(self) -> None:
        """Other mounts may be served before the master gets the unconfirmed commands."""
        if self._mounted.is_set() and (count := self._fs.session.own.unconfirmed_count):
            self._history.postpone(self.alias, self._moments[-count])
