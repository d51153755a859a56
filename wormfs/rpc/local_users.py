"""Which user of this machine is at the other end of a connection.

Unix sockets: SO_PEERCRED and SO_PEERGROUPS, see unix(7). TCP: the kernel names the owner of each socket in
this network namespace, see sock_diag(7) and linux/inet_diag.h. Another machine, or a container with a network
of its own, calls from an address that no socket here can have.

The kernel forgets the owner when a program closes its socket, and then names root. So an owner counts only
while the socket is open: who sends a request and closes at once has no rights.
"""

import errno
import ipaddress
import os
import pwd
import socket
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TypeAlias

from wormfs.core.auth.permissions import User

Address: TypeAlias = ipaddress.IPv4Address | ipaddress.IPv6Address
_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
_CREDENTIALS = struct.Struct("iII")  # pid, uid, gid
_SO_PEERGROUPS = 59
_NETLINK_SOCK_DIAG = 4
_GROUP = struct.Struct("I")
_GROUPS_BYTES = 1024  # the most that Python allows; few users are in more than 256 groups
_LOCAL, _REMOTE, _UID, _INODE = 1, 2, 7, 9  # columns
# struct nlmsghdr, struct inet_diag_req_v2 (family, protocol, states, and the socket's ports and addresses)
_QUESTION = struct.Struct("=IHHII BBxxI 2s2s16s16sIQ")
_BY_FAMILY, _REQUEST, _ANY_COOKIE = 20, 1, 2**64 - 1  # SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, INET_DIAG_NOCOOKIE
_ANSWER_PORTS = slice(20, 24)  # after struct nlmsghdr, in struct inet_diag_msg
_ANSWER_UID = slice(80, 84)
_ANSWER_INODE = slice(84, 88)
_NOBODY = User(65534, 65534, frozenset((65534,)))


def at_unix_socket(sock: socket.socket) -> tuple[int, User]:
    """The process that connected, and its user. Raises OSError."""
    raw = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid, uid, gid = _CREDENTIALS.unpack(raw)
    try:
        raw = sock.getsockopt(socket.SOL_SOCKET, _SO_PEERGROUPS, _GROUPS_BYTES)
    except OSError as error:
        if error.errno != errno.ERANGE:
            raise
        return pid, _by_number(uid)
    return pid, User(uid, gid, frozenset((gid, *(group for (group,) in _GROUP.iter_unpack(raw)))))


def at_tcp_port(address: str, port: int, our_port: int) -> User | None:
    """The user whose socket is `address`:`port` and connected to `our_port`. None: not on this machine."""
    wanted = _plain(ipaddress.ip_address(address.partition("%")[0]))
    if not _is_ours(wanted):
        return None
    uid = _ask_kernel(wanted, port, our_port)
    if uid is None:
        uid = _search(wanted, port, our_port)
    return _NOBODY if uid is None else _by_number(uid)


def _is_ours(address: Address) -> bool:
    """Whether a socket of this machine can have the address."""
    with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6) as probe:
        try:
            probe.bind((str(address), 0))
        except OSError:
            return False
    return True


def _ask_kernel(address: Address, port: int, our_port: int) -> int | None:
    """The owner of the socket. Programs usually call the address that they have themselves; else None."""
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    ports = port.to_bytes(2, "big"), our_port.to_bytes(2, "big")
    packed = address.packed.ljust(16, b"\0")
    question = _QUESTION.pack(
        _QUESTION.size, _BY_FAMILY, _REQUEST, 0, 0,
        family, socket.IPPROTO_TCP, 0xFFFFFFFF, *ports, packed, packed, 0, _ANY_COOKIE,
    )  # fmt: skip
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(question)
        answer = kernel.recv(4096)
    is_found = int.from_bytes(answer[4:6], sys.byteorder) == _BY_FAMILY
    if not is_found or answer[_ANSWER_PORTS] != b"".join(ports) or not any(answer[_ANSWER_INODE]):
        return None
    return int.from_bytes(answer[_ANSWER_UID], sys.byteorder)


def _search(wanted: Address, port: int, our_port: int) -> int | None:
    """Look for the owner in the list of all sockets: slow on a machine with thousands of them."""
    for columns in _rows():
        ports = _port(columns[_LOCAL]), _port(columns[_REMOTE])
        if ports == (port, our_port) and _address(columns[_LOCAL]) == wanted and columns[_INODE] != "0":
            return int(columns[_UID])
    return None


def if_ordinary(user: User | None) -> User | None:
    """None for root and for this process's own user, who may do everything here anyway."""
    return None if user is None or user.uid in (0, os.geteuid()) else user


def _by_number(uid: int) -> User:
    """A user with the groups that the system's database has."""
    if uid == 0:
        return User(0, 0, frozenset((0,)))
    try:
        found = pwd.getpwuid(uid)
    except KeyError:  # a user without a name is in no group; 65534 is nogroup
        return User(uid, _NOBODY.gid, _NOBODY.groups)
    return User(uid, found.pw_gid, frozenset(os.getgrouplist(found.pw_name, found.pw_gid)))


def _rows() -> Iterator[list[str]]:
    for table in _TABLES:
        try:
            lines = table.read_text(encoding="ascii").splitlines()
        except FileNotFoundError:  # no IPv6
            continue
        for line in lines[1:]:
            yield line.split()


def _port(text: str) -> int:
    return int(text.rpartition(":")[2], 16)


def _address(text: str) -> Address:
    """Each 32-bit word of the address is in the byte order of the machine: little endian, as all of ours."""
    words = bytes.fromhex(text.partition(":")[0])
    return _plain(ipaddress.ip_address(b"".join(words[at : at + 4][::-1] for at in range(0, len(words), 4))))


def _plain(address: Address) -> Address:
    """IPv4 addresses may come as IPv6 ones: ::ffff:127.0.0.1."""
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address
