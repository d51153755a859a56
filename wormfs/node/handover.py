"""A node in maintenance, or one that would be a worse master, leaves the master's role to the others."""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import trio

from wormfs.core.errors import UnavailableError
from wormfs.core.maintenance import in_maintenance
from wormfs.etcd.client import EtcdClient
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log.election import current_leader
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.system.clocks import wall_time_ns

HEAD_START_S = 8.0
"""A node in maintenance runs for master only if no other one has won in this time."""
_REPLY_S = 0.2
_LOOK_S = 0.1


async def resign_when(
    asked: trio.Event, before: Iterable[Callable[[], Awaitable[None]]], resign: Callable[[str], None]
) -> None:
    """End the mastership when it is asked for, once the reply to that request is on its way."""
    await asked.wait()
    await trio.sleep(_REPLY_S)
    for step in before:
        await step()
    resign("it is in maintenance")


async def leaves_to_others(
    keeper: StateKeeper, name: str, client: EtcdClient, keys: EtcdKeys, head_start_s: float = 0.0
) -> bool:
    """Before a campaign: give the others their head start. True if one of them has become master.

    Maintenance adds to it, and goes by name: a node that has just started does not know its number yet.
    Raises UnavailableError when etcd does not answer.
    """
    names = []
    with suppress(UnavailableError):
        numbers = in_maintenance(keeper.identity.config.maintenance(), wall_time_ns())
        names = [
            row.name for row in keeper.read(lambda state: state.cluster.nodes()) if row.number in numbers
        ]
    if name in names:
        head_start_s += HEAD_START_S
    if head_start_s:
        with trio.move_on_after(head_start_s):
            while (await current_leader(client, keys))[0] is None:  # noqa: ASYNC110 - only for some seconds
                await trio.sleep(_LOOK_S)
            return True
    return False
