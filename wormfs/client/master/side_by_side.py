"""Connects to a hosted node on all its ways side by side, as RFC 8305 does for the addresses of a name.

The node's own address is silent after its router got a new one, or behind a firewall. Its relays still work.
"""

from collections.abc import Sequence

import trio

from wormfs.core.errors import UnavailableError, WormError
from wormfs.rpc.staggering import start_staggered
from wormfs.rpc.stream_client import StreamConnection, connect

HEAD_START_S = 0.5
"""An address is tried alone for this long, or until it fails."""


async def connect_side_by_side(
    nursery: trio.Nursery, addresses: Sequence[str], *, timeout_s: float
) -> StreamConnection:
    """As `connect`, but each address has all of `timeout_s`. Raises UnavailableError."""
    made: list[StreamConnection] = []
    reasons: list[str] = []

    async def attempt(address: str, failed: trio.Event) -> None:
        try:
            made.append(await connect(nursery, [address], timeout_s=timeout_s))
            attempts.cancel_scope.cancel()
        except WormError as error:
            reasons.append(error.message.removeprefix("no connection: "))
            failed.set()

    try:
        async with trio.open_nursery() as attempts:
            await start_staggered(attempts, attempt, addresses, HEAD_START_S)
        if not made:
            raise UnavailableError(f"no connection: {'; '.join(reasons) or 'no address given'}")
        return made.pop(0)
    finally:
        for unused in made:
            unused.close()
