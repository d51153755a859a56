"""A server knows which user of this machine calls, by unix socket and by TCP."""

import ipaddress
import os
import socket
import struct
import subprocess
import sys
from typing import Any

import pytest

from wormfs.core.auth.access import Permission, Principal, authorize, resolve
from wormfs.core.auth.permissions import User
from wormfs.core.auth.rights import AccessTable
from wormfs.core.errors import NotPermittedError
from wormfs.rpc import local_users
from wormfs.rpc.sockets import principal_of

pytestmark = [
    pytest.mark.timeout(30),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user"),
]
CALLER = """
import ast, socket, sys
sock = socket.socket(getattr(socket, sys.argv[1]))
sock.connect(ast.literal_eval(sys.argv[2]))
sock.recv(1)
"""
ADDRESSES: dict[str, Any] = {"AF_UNIX": "\0wormfs-test", "AF_INET": ("127.0.0.1", 0), "AF_INET6": ("::1", 0)}


@pytest.mark.process
@pytest.mark.parametrize("family", ["AF_UNIX", "AF_INET", "AF_INET6"])
@pytest.mark.parametrize(("uid", "groups"), [(0, []), (12345, [12346])])
def test_the_user_behind_a_connection(family: str, uid: int, groups: list[int]) -> None:
    with socket.socket(getattr(socket, family)) as listener:
        listener.bind(ADDRESSES[family])
        listener.listen()
        arguments = [sys.executable, "-c", CALLER, family, repr(listener.getsockname())]
        with subprocess.Popen(arguments, user=uid, group=uid, extra_groups=groups) as caller:
            accepted, _ = listener.accept()
            with accepted:
                user = principal_of(accepted).user
            assert caller.wait(10) == 0
    if uid == 0:
        assert user is None
    else:
        assert user is not None
        assert user.uid == uid
        if family == "AF_UNIX":  # by TCP the groups are those of the system's database
            assert user == User(uid, uid, frozenset((uid, *groups)))


def test_a_caller_with_another_address_is_found_too() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as caller:
        caller.bind(("127.0.0.9", 0))
        caller.connect(listener.getsockname())
        ports = caller.getsockname()[1], listener.getsockname()[1]
        assert local_users._ask_kernel(ipaddress.ip_address("127.0.0.9"), *ports) is None
        found = local_users.at_tcp_port("127.0.0.9", *ports)
        assert found is not None
        assert found.uid == os.geteuid()
        assert local_users.at_tcp_port("192.0.2.1", *ports) is None
    closed = local_users.at_tcp_port("127.0.0.9", *ports)  # the kernel says root now
    assert closed is not None
    assert closed.uid == 65534


@pytest.mark.parametrize("how", ["closed", "reset"])
def test_who_closed_the_connection_has_no_rights(how: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        caller = socket.create_connection(listener.getsockname())
        if how == "reset":
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        port = caller.getsockname()[1]
        caller.sendall(b"a request")
        accepted, _ = listener.accept()
        with accepted:
            caller.close()
            user = local_users.at_tcp_port("127.0.0.1", port, listener.getsockname()[1])
    assert user is not None
    assert user.uid == 65534


def test_ordinary_users_have_few_permissions() -> None:
    root = resolve(Principal("root"), AccessTable())
    user = resolve(Principal("somebody", user=User(12345, 12345, frozenset((12345,)))), AccessTable())
    for permission in (Permission.READ, Permission.WRITE, Permission.VIEW):
        authorize(user, permission)
    for permission in (Permission.OPERATE, Permission.ADMINISTER, Permission.SERVE):
        authorize(root, permission)
        with pytest.raises(NotPermittedError, match="as root"):
            authorize(user, permission)
