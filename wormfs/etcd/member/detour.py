"""Lets a member reach the others after their addresses have changed.

etcd changes a member's address only with a quorum, and has none while all members dial old addresses. But it
obeys HTTPS_PROXY. So the node offers its member a proxy on loopback that turns old addresses into new ones.
TLS and Raft stay end to end, so nothing that was committed can be lost.
"""

import logging
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from wormfs.core.values.addresses import split_address

_REQUEST = re.compile(rb"CONNECT (\S+) HTTP/1\.[01]\r\n")
_REQUEST_MAX_BYTES = 4096
_CONNECT_S = 2.0
_LINKS_MAX = 128
log = logging.getLogger(__name__)


async def serve_detour(route: Callable[[str], str], *, task_status: trio.TaskStatus[str]) -> None:
    """Serve until cancelled; started with the proxy's URL.

    `route` returns where a "host:port" is now; empty for an address that is no member's.
    """
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    task_status.started(f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}")
    await trio.serve_listeners(partial(_relay, route, trio.CapacityLimiter(_LINKS_MAX)), listeners)


async def _relay(route: Callable[[str], str], links: trio.CapacityLimiter, member: trio.SocketStream) -> None:
    try:
        links.acquire_nowait()
    except trio.WouldBlock:
        return
    try:
        with trio.fail_after(_CONNECT_S):
            target = route(await _wanted(member))
            if not target:
                return
            peer = await trio.open_tcp_stream(*split_address(target))
        async with peer:
            await member.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_copy, member, peer, nursery.cancel_scope)
                nursery.start_soon(_copy, peer, member, nursery.cancel_scope)
    except (OSError, trio.TooSlowError, trio.BrokenResourceError) as error:
        log.debug("the etcd member does not reach another one: %r", error)
    finally:
        links.release()


async def _wanted(member: trio.SocketStream) -> str:
    request = b""
    while b"\r\n\r\n" not in request and len(request) < _REQUEST_MAX_BYTES:
        if not (more := await member.receive_some(_REQUEST_MAX_BYTES)):
            return ""
        request += more
    found = _REQUEST.match(request)
    return found[1].decode("ascii", "replace") if found else ""


async def _copy(source: trio.SocketStream, target: trio.SocketStream, link: trio.CancelScope) -> None:
    with suppress(trio.BrokenResourceError):
        async for data in source:
            await target.send_all(data)
    link.cancel()
