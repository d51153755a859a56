"""A server announces itself by mDNS, so that machines on its network can join without an address."""

import logging
import socket
from contextlib import suppress
from ipaddress import IPv4Address

import trio

from wormfs.core.auth.identities import Kind
from wormfs.core.repeats import RepeatFilter
from wormfs.security.credentials import own
from wormfs.settings.kinds import is_loopback
from wormfs.settings.node import NodeConfig, host_of

_LOOK_S = 0.5
_ADDRESS_S = 5.0
log = logging.getLogger(__name__)


async def announce_server(config: NodeConfig) -> None:
    """With hosting on, announce this node if it is a trusted server, until cancelled. Failures are logged."""
    if not (config.hosting.enabled and config.hosting.announce):
        return
    address = config.advertise or config.listen
    if is_loopback(address):
        log.info("this server is not announced by mDNS: %s is no IPv4 address of a network", address)
        return
    while (credentials := own()) is None:  # noqa: ASYNC110 - the node gets its identity beside this task
        await trio.sleep(_LOOK_S)
    if credentials.identity.kind is not Kind.NODE:
        return
    from wormfs.discovery import mdns  # noqa: PLC0415 - a slow import

    absent = RepeatFilter()
    while True:  # at a boot, the name or the address may come later
        hosts = await _ipv4_addresses(host_of(address))
        if host := next((each.ip for each in mdns.own_interfaces() if each.ip in hosts), None):
            break
        if absent.is_news(address):
            log.info(
                "this server is not announced by mDNS: %s is no IPv4 address of this machine now", address
            )
        await trio.sleep(_ADDRESS_S)
    try:
        await mdns.announce(host, int(address.rpartition(":")[2]))
    except OSError as error:
        log.warning("this server is not announced by mDNS, so machines need its address to join: %s", error)


async def _ipv4_addresses(host: str) -> list[IPv4Address]:
    """What a host name or address stands for, without loopback."""
    with suppress(OSError):
        found = [IPv4Address(each[4][0]) for each in await trio.socket.getaddrinfo(host, 0, socket.AF_INET)]
        return [each for each in found if not each.is_loopback]
    return []
