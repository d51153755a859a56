"""The S3 gateway of a dev cluster, and its first key."""

from contextlib import suppress
from typing import NamedTuple

import trio

from wormfs.core.errors import ConfigError, ExistsError, UnavailableError, UnknownCallerError
from wormfs.dev.layout import DevFolder
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import s3_keys_pb2 as pb
from wormfs.rpc.v1.access_pb2 import ROLE_ADMIN, MappedUser
from wormfs.rpc.v1.accounts_pb2 import AddAccountRequest
from wormfs.rpc.v1.cluster_pb2 import GetStatusRequest
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.settings.node import load_node_config
from wormfs.system.retry import retry

_USER = "s3"
_KEY = f"{_USER}/dev"
_WAIT_S = 60.0
_POLL_S = 0.2


class DevS3(NamedTuple):
    """What an S3 client needs."""

    endpoint: str
    access_key: str
    secret_key: str
    endpoints: list[str]
    """Of all nodes that serve S3."""


def s3_endpoints(folder: DevFolder) -> list[str]:
    """The URLs of the nodes that serve S3. Raises ConfigError."""
    serving = [node for node in folder.nodes() if node.addresses().s3]
    return [load_node_config(node.config, environment={}).s3_endpoint for node in serving]


def open_s3(folder: DevFolder) -> DevS3 | None:
    """Make the key if the cluster lacks it. None: no node serves S3. Raises WormError."""
    endpoints = s3_endpoints(folder)
    if not endpoints:
        return None
    access_key, secret_key = trio.run(_open, folder.node(1).addresses().streams, len(endpoints))
    return DevS3(endpoints[0], access_key, secret_key, endpoints)


async def _open(address: str, gateway_count: int) -> tuple[str, str]:
    await retry(lambda: _check_listening(address, gateway_count), pause_s=_POLL_S, limit_s=_WAIT_S)
    return await retry(lambda: _key(address), pause_s=_POLL_S, limit_s=_WAIT_S)


async def _check_listening(address: str, gateway_count: int) -> None:
    """Ask the nodes, because another program may answer on the port. Raises ConfigError, UnavailableError."""
    async with open_connection([address], timeout_s=_WAIT_S) as connection:
        status = (await connection.call(m.CLUSTER_GET_STATUS, GetStatusRequest(), timeout_s=_WAIT_S)).message
    for each in status.s3_gateways:
        if each.problem and not each.has_started:
            raise ConfigError(f"the cluster runs, but on {each.node}, {each.problem}; {each.remedy}")
    if sum(each.has_started for each in status.s3_gateways) < gateway_count:
        raise UnavailableError("the cluster runs, but its S3 gateway does not: see the logs of the nodes")


async def _key(address: str) -> tuple[str, str]:
    """This process has the rights of a node, so it can ask for the secret as a gateway does."""
    async with open_connection([address], timeout_s=_WAIT_S) as connection:

        async def call(method: m.Method[m.Request, m.Reply], request: m.Request) -> m.Reply:
            return (await connection.call(method, request, timeout_s=_WAIT_S)).message

        for key in (await call(m.S3KEYS_LIST_S3_KEYS, Empty())).keys:
            if key.name == _KEY:
                with suppress(UnknownCallerError):  # it has expired
                    found = await call(m.S3KEYS_FIND_S3_KEY, pb.FindS3KeyRequest(access_key=key.access_key))
                    return key.access_key, found.secret_key
        with suppress(ExistsError):
            await call(
                m.ACCOUNTS_ADD_ACCOUNT, AddAccountRequest(name=_USER, role=ROLE_ADMIN, user=MappedUser())
            )
        made = await call(m.S3KEYS_CREATE_S3_KEY, pb.CreateS3KeyRequest(name=_KEY))
        return made.key.access_key, made.secret_key
