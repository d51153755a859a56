"""Lets a node wait for its addresses: at a boot, a name, an address or a port may not be usable yet."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from wormfs.core.errors import ConfigError, WormError
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.sockets import AddressError, Listener, listen
from wormfs.rpc.v1 import cluster_pb2
from wormfs.settings.node import NodeConfig
from wormfs.system.retry import retry
from wormfs.system.service_manager import reported_wait

FOR_ADDRESS = "for its address"
_PAUSE_S = 0.5
_ANSWER_S = 2.0
log = logging.getLogger(__name__)


def refuse_shared_address(config: NodeConfig) -> None:
    """Raise ConfigError if two of the node's servers have the same address: one would wait for ever."""
    named = {
        "listen": config.listen,
        "grpc_listen": config.grpc_listen,
        "metrics.listen": config.metrics.listen,
    }
    for address in named.values():
        keys = [key for key, each in named.items() if each == address]
        if address and not address.endswith(":0") and len(keys) > 1:
            raise ConfigError(f"{keys[0]} and {keys[1]} are both {address}: give each its own port")


async def listen_when_possible(address: str, purpose: str) -> Listener:
    """Listen on an address, however long that takes. Raises ConfigError if waiting cannot help.

    `purpose`: the words after "waiting" in the log.
    """
    with reported_wait(purpose, log) as report:
        return await retry(
            lambda: listen(address),
            on=AddressError,
            pause_s=_PAUSE_S,
            failed=lambda error: report(error.message),
        )


async def listen_as_node(address: str) -> Listener:
    """As `listen_when_possible`. Another node keeps its address, so that is an error of the configuration."""
    try:
        return await listen(address)
    except AddressError as error:
        is_of_other_node = error.is_taken and await _node_answers(address)
    if is_of_other_node:
        raise ConfigError(f"cannot listen on {address}: another node does: give this one another address")
    return await listen_when_possible(address, FOR_ADDRESS)


async def _node_answers(address: str) -> bool:
    try:
        async with open_connection([address], timeout_s=_ANSWER_S) as connection:
            request = cluster_pb2.GetClusterMapRequest()
            await connection.call(m.CLUSTER_GET_CLUSTER_MAP, request, timeout_s=_ANSWER_S)
    except WormError as error:
        return error.is_reply
    return True


async def start_when_possible(
    nursery: trio.Nursery, address: str, purpose: str, start: Callable[[], Awaitable[object]]
) -> None:
    """Start a server that the node can do without: now, or else in the background once its address is usable.

    Raises what `start` raises, but no AddressError.
    """

    async def attempt() -> None:
        (await listen_when_possible(address, purpose)).close()
        await start()

    with suppress(AddressError):
        (await listen(address)).close()  # gRPC would not tell why it cannot listen
        await start()
        return
    nursery.start_soon(lambda: retry(attempt, on=AddressError, pause_s=_PAUSE_S))
