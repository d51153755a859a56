"""The web page of a dev cluster: its first user, and the lines that say how to log in."""

import http.client
import secrets
import time
from contextlib import closing, suppress

import trio

from wormfs.core.errors import DeadlineError, ExistsError
from wormfs.dev.layout import DevFolder
from wormfs.rpc import methods
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import access_pb2, accounts_pb2
from wormfs.security.credentials import unauthenticated_context
from wormfs.security.passwords import hash_password
from wormfs.system.durable import write_file

USER = "admin"
_WAIT_S = 60.0
_POLL_S = 0.05


def open_admin(folder: DevFolder) -> list[str]:
    """Make the user if the cluster is new, and wait for the page. Returns what to print. Raises WormError."""
    node = folder.node(1)
    addresses = node.addresses()
    if not addresses.admin:
        return []
    if not folder.password_file.exists():
        password = secrets.token_urlsafe(12)
        trio.run(_add_user, addresses.streams, hash_password(password))
        write_file(folder.password_file, f"{password}\n".encode(), mode=0o600)
    deadline_s = time.monotonic() + _WAIT_S
    while not _is_ready(addresses.admin):
        if time.monotonic() > deadline_s:
            raise DeadlineError(f"the cluster runs, but its web page does not answer: see {node.log}")
        time.sleep(_POLL_S)
    return [
        f"admin: https://{addresses.admin}",
        f"login: {USER}, with the password in {folder.password_file}",
    ]


async def _add_user(address: str, password_hash: str) -> None:
    request = accounts_pb2.AddAccountRequest(
        name=USER, password_hash=password_hash, role=access_pb2.ROLE_ADMIN, user=access_pb2.MappedUser()
    )
    async with open_connection([address], timeout_s=_WAIT_S) as connection:
        try:
            await connection.call(methods.ACCOUNTS_ADD_ACCOUNT, request, timeout_s=_WAIT_S)
        except ExistsError:  # the file with the password was removed
            again = accounts_pb2.SetPasswordRequest(name=USER, password_hash=password_hash)
            await connection.call(methods.ACCOUNTS_SET_PASSWORD, again, timeout_s=_WAIT_S)


def _is_ready(address: str) -> bool:
    context = unauthenticated_context(None)  # nothing secret is sent
    with (
        suppress(OSError, http.client.HTTPException),
        closing(http.client.HTTPSConnection(address, timeout=_WAIT_S, context=context)) as connection,
    ):
        connection.request("GET", "/readyz")
        return connection.getresponse().status == http.HTTPStatus.OK
    return False
