"""Multicast DNS (RFC 6762) over IPv4: a server announces its address, and a machine asks for all servers.

Anybody on the network can announce anything: search.py checks each address. Import this module only when
it is needed, because `zeroconf` is slow to import.
"""

import logging
import secrets
import socket
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Interface
from typing import NoReturn

import ifaddr
import trio
import zeroconf

SERVICE = "_wormfs._tcp.local."
GROUP = ("224.0.0.251", 5353)
ASK_EVERY_S = 1.0
ADDRESSES_PER_SENDER = 8
"""A false announcer cannot use up the connections of the machine that asks."""
ADDRESSES_MAX = 1024
"""Of all senders, whose addresses may be forged. One search could not check more."""
_TYPE_PTR = 12
_CLASS_IN_UNICAST = 0x8001
_PACKET_MAX_BYTES = 9000
_HOPS = 255
log = logging.getLogger(__name__)


def own_interfaces() -> list[IPv4Interface]:
    """The IPv4 addresses of this machine with their networks, without loopback."""
    ips = [ip for adapter in ifaddr.get_adapters() for ip in adapter.ips if ip.is_IPv4]
    found = [IPv4Interface(f"{ip.ip}/{ip.network_prefix}") for ip in ips]
    return [each for each in found if not each.is_loopback]


async def announce(host: IPv4Address, port: int) -> NoReturn:
    """Answer questions on the network of `host`, an address of this machine, until cancelled.

    Raises OSError.
    """
    name = f"wormfs-{secrets.token_hex(6)}"
    service = zeroconf.ServiceInfo(
        SERVICE, f"{name}.{SERVICE}", port=port, addresses=[host.packed], server=f"{name}.local."
    )
    responder = await trio.to_thread.run_sync(lambda: zeroconf.Zeroconf(interfaces=[str(host)]))
    try:
        # No probing for the name: a false announcer could claim every name that this server tries.
        await trio.to_thread.run_sync(
            lambda: responder.register_service(service, cooperating_responders=True)
        )
        log.info("this server announces %s:%d on the local network (mDNS)", host, port)
        await trio.sleep_forever()
    except zeroconf.Error as error:
        raise OSError(f"zeroconf: {type(error).__name__}") from error
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(responder.close)


async def ask(heard: Callable[[str], None]) -> NoReturn:
    """Ask on all local networks until cancelled. Calls `heard` once with each announced "host:port".

    These are one-shot queries (RFC 6762, 5.1): each server replies to this socket. No cache is used, so no
    reply can replace or suppress another one.
    """
    known: set[str] = set()
    counts = Counter[str]()
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, _HOPS)
        await sock.bind(("0.0.0.0", 0))
        while True:
            interfaces = own_interfaces()  # at boot, an interface may get its address late
            await _send_question(sock, interfaces)
            with trio.move_on_after(ASK_EVERY_S):
                while True:
                    packet, (sender, _) = await sock.recvfrom(_PACKET_MAX_BYTES)
                    address = announced_address(packet, interfaces)
                    has_space = counts[sender] < ADDRESSES_PER_SENDER and len(known) < ADDRESSES_MAX
                    if address and address not in known and has_space:
                        known.add(address)
                        counts[sender] += 1
                        heard(address)


async def _send_question(sock: trio.socket.SocketType, interfaces: list[IPv4Interface]) -> None:
    query = zeroconf.DNSOutgoing(0, multicast=False, id_=secrets.randbits(16))
    query.add_question(zeroconf.DNSQuestion(SERVICE, _TYPE_PTR, _CLASS_IN_UNICAST))
    for interface in interfaces:
        with suppress(OSError):  # the interface is down, or has no multicast
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, interface.packed)
            await sock.sendto(query.packets()[0], GROUP)


def announced_address(packet: bytes, interfaces: list[IPv4Interface]) -> str:
    """The "host:port" in a reply. Empty if there is none, or the host is on none of these networks."""
    records = zeroconf.DNSIncoming(packet).answers()
    services = [each for each in records if isinstance(each, zeroconf.DNSService)]
    ports = {each.server_key: each.port for each in services if each.key.endswith(SERVICE)}
    for record in records:
        if isinstance(record, zeroconf.DNSAddress) and ports.get(record.key) and len(record.address) == 4:
            host = IPv4Address(record.address)
            if any(host in interface.network for interface in interfaces):
                return f"{host}:{ports[record.key]}"
    return ""
