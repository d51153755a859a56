"""This machine's addresses and ports."""

import errno
import socket
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address

from wormfs.core.errors import ConfigError
from wormfs.core.values.addresses import ADMIN_PORT, ETCD_PORT, GRPC_PORT, NODE_PORT, split_address
from wormfs.core.wording import plain_reason

_ELSEWHERE = ("192.0.2.1:9", "[2001:db8::1]:9")
"""Reserved for documentation, so only a default route leads there. Nothing is sent."""


def joined(host: str, port: int) -> str:
    """The address of a host, which may be one of IPv6 without brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_towards(addresses: Iterable[str]) -> str:
    """The address from which this machine would reach the first of these that it has a route to, or ""."""
    for address in addresses:
        with suppress(OSError):
            for family, kind, _, _, where in socket.getaddrinfo(
                *split_address(address), type=socket.SOCK_DGRAM
            ):
                with suppress(OSError), socket.socket(family, kind) as probe:
                    probe.connect(where)  # sends nothing
                    return str(probe.getsockname()[0])
    return ""


def own_host() -> str:
    """The address by which other machines most likely reach this one. Raises ConfigError."""
    if host := host_towards(_ELSEWHERE):
        return host
    import ifaddr  # noqa: PLC0415 - a slow import

    every = [
        each.ip if isinstance(each.ip, str) else each.ip[0] for a in ifaddr.get_adapters() for each in a.ips
    ]
    found = [each for each in map(ip_address, every) if not (each.is_loopback or each.is_link_local)]
    found = [each for each in found if each.version == 4] or found
    if len(found) > 1:
        raise ConfigError(
            f"this machine has the addresses {', '.join(map(str, found))}: choose with --address"
        )
    return str(found[0]) if found else "127.0.0.1"


def is_own(host: str) -> bool:
    """Whether an address, or one that a name stands for, is this machine's."""
    with suppress(OSError):
        for family, kind, _, _, where in socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(where)
                return True
    return False


def bound_host(host: str) -> str:
    """What to listen on. A name gets all addresses: on its own machine it often stands for loopback."""
    try:
        return "::" if ip_address(host).is_unspecified else host
    except ValueError:
        has_ipv6 = any(each[0] == socket.AF_INET6 for each in socket.getaddrinfo(host, 0))
        return "::" if has_ipv6 else "0.0.0.0"


def check_own(address: str) -> None:
    """Raise ConfigError unless this machine can be reached at an address, as far as it can tell."""
    host, port = "" if address.startswith("unix:") else split_address(address)[0], address.rpartition(":")[2]
    if host in ("", "0.0.0.0", "::") or not 0 < int(port) <= 65535 - (ADMIN_PORT - NODE_PORT):
        raise ConfigError(f"{address} is no address at which other machines can reach this one")
    if not is_own(host):
        raise ConfigError(f"{host} is no address or name of this machine: see `ip address`")


def ports_beside(port: int) -> tuple[int, int]:
    """The ports for gRPC and for the web page of a node that has this one."""
    return port + GRPC_PORT - NODE_PORT, port + ADMIN_PORT - NODE_PORT


def member_port(host: str, port: int) -> int:
    """The port of the etcd member: the usual one, unless it or the next is taken. Raises ConfigError."""
    if port == NODE_PORT and not _problem(host, ETCD_PORT) and not _problem(host, ETCD_PORT + 1):
        return ETCD_PORT
    refuse_taken(host, (port + 2, port + 3))
    return port + 2


def refuse_taken(host: str, ports: Iterable[int]) -> None:
    """Raise ConfigError if the node could not listen on one of these ports."""
    for port in ports:
        if problem := _problem(host, port):
            raise ConfigError(f"{joined(host, port)} {problem}")


def _problem(host: str, port: int) -> str:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            return "is in use: stop the program that has it, or choose other ports with --address HOST:PORT"
        return f"cannot be used: {plain_reason(error)}"
    return ""
