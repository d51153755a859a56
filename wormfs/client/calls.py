"""Single blocking calls to a cluster: each opens a connection, asks, and closes it."""

import time
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import trio

from wormfs.client.master.peers import PeerTable
from wormfs.client.master.search import SEARCH_S, election_within
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NotFoundError, NotMasterError, UnavailableError, WrongClusterError
from wormfs.rpc import methods
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import cluster_pb2, shares_pb2
from wormfs.system.nurseries import plain_nursery
from wormfs.system.retry import retry

_RETRY_PAUSE_S = 0.2


@dataclass(frozen=True, slots=True)
class Target:
    """A cluster as the user named it; `deadline_s` bounds each call."""

    addresses: tuple[str, ...]
    deadline_s: float


def master_map(target: Target) -> cluster_pb2.ClusterMap:
    """The cluster map of the master itself. Raises UnavailableError."""
    return call_master(target, methods.CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest())


def node_map(address: str, limit_s: float) -> cluster_pb2.ClusterMap:
    """The cluster map as one node has it; it may be old. Raises UnavailableError."""
    return trio.run(_node_map, address, limit_s)


def call_master(
    target: Target, method: Method[Request, Reply], request: Request, *, patience_s: float = 0.0
) -> Reply:
    """One unary call to the master, wherever it is now. Raises what the master does, UnavailableError.

    The request may be done twice: if a master fails before it answers, the next one is asked.
    `patience_s`: keep asking for this long while the cluster has no master.
    """
    ask = partial(_call_master, target, method, request)
    return trio.run(partial(retry, ask, pause_s=_RETRY_PAUSE_S, limit_s=patience_s))


def call_any_node(target: Target, method: Method[Request, Reply], request: Request) -> Reply:
    """One unary call to the first node that can answer: it asks the master, if there is one.

    Raises what the node does, UnavailableError when none can answer in time.
    """
    began_s, reached = time.monotonic(), set[str]()

    def failed(error: UnavailableError) -> None:
        if not reached and time.monotonic() >= began_s + SEARCH_S:  # no node runs, so there is no election
            raise error

    ask = partial(_call_any_node, target, method, request, reached)
    limit_s = SEARCH_S + election_within(target.deadline_s, SEARCH_S)
    return trio.run(partial(retry, ask, pause_s=_RETRY_PAUSE_S, limit_s=limit_s, failed=failed))


def share_path(target: Target, name: str) -> bytes:
    """Where a share is; the root for no name. Raises NotFoundError, and as `call_master`."""
    if not name:
        return b"/"
    for share in call_master(target, methods.CLUSTER_LIST_SHARES, shares_pb2.ListSharesRequest()).shares:
        if share.name == name:
            return share.path
    raise NotFoundError(f"there is no share {name!r}: `wormfs share list` shows all")


def present_name(target: Target, name: str) -> str:
    """The name of the share that has this former name; else the name itself. Raises as `call_master`."""
    shares = call_master(target, methods.CLUSTER_LIST_SHARES, shares_pb2.ListSharesRequest()).shares
    return next((each.name for each in shares if name in each.former_names), name)


def wait_for_master(target: Target, limit_s: float) -> None:
    """Return when the cluster's master answers. Raises UnavailableError when it does not within `limit_s`."""
    call_master(
        target, methods.CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest(), patience_s=limit_s
    )


def master_of(found: cluster_pb2.ClusterMap) -> cluster_pb2.NodeInfo:
    """The master's record. Raises UnavailableError when the map names none that is online."""
    for node in found.nodes:
        if node.master:
            return node
    raise UnavailableError(
        f"No master: {found.name or found.cluster_id} has none now; `wormfs status` says what to start"
    )


async def refuse_other_cluster(connection: StreamConnection, cluster_id: str) -> None:
    """Raise WrongClusterError when the node belongs to another cluster than the command's.

    A node's own address may lead to another node, for example through a tunnel.
    """
    request = cluster_pb2.GetClusterMapRequest()
    with suppress(UnavailableError):  # no map now: the command's own request will report this
        found = (await connection.call(methods.CLUSTER_GET_CLUSTER_MAP, request, timeout_s=SEARCH_S)).message
        check_cluster(found, connection.address, cluster_id)


def check_cluster(found: cluster_pb2.ClusterMap, address: str, cluster_id: str) -> None:
    """Raise WrongClusterError unless `found`, the map of the node at `address`, is of this cluster."""
    if found.cluster_id != cluster_id:
        raise WrongClusterError(
            f"{address} is a node of cluster {found.name} ({found.cluster_id}), not of {cluster_id}: run the "
            "command where that cluster's own addresses lead to its nodes"
        )


async def _node_map(address: str, limit_s: float) -> cluster_pb2.ClusterMap:
    request = cluster_pb2.GetClusterMapRequest()
    async with open_connection([address], timeout_s=limit_s) as connection:
        return (await connection.call(methods.CLUSTER_GET_CLUSTER_MAP, request, timeout_s=limit_s)).message


async def _call_any_node(
    target: Target, method: Method[Request, Reply], request: Request, reached: set[str]
) -> Reply:
    failures: dict[str, UnavailableError] = {}
    for address in target.addresses:
        try:
            async with open_connection([address], timeout_s=SEARCH_S) as connection:
                reached.add(address)
                return (await connection.call(method, request, timeout_s=target.deadline_s)).message
        except UnavailableError as error:
            failures[address] = error
    raise failures[max(failures, key=reached.__contains__)]  # a node's answer says more than a dead address


async def _call_master(target: Target, method: Method[Request, Reply], request: Request) -> Reply:
    """Find the master and ask it; again when the mastership moved, or the master failed, meanwhile."""
    search_s = min(SEARCH_S, target.deadline_s)
    async with plain_nursery() as nursery:
        peers = PeerTable(target.addresses, nursery, ClientOptions(connect_s=search_s))
        return await _ask_masters(peers, method, request, trio.current_time() + target.deadline_s)


async def _ask_masters(
    peers: PeerTable, method: Method[Request, Reply], request: Request, deadline: float
) -> Reply:
    while True:
        election_s = election_within(deadline - trio.current_time(), SEARCH_S)
        connection = await peers.reach_master(election_s=election_s)
        try:
            # With less time, a timeout would hide the cause of the last failure.
            left_s = max(_RETRY_PAUSE_S, deadline - trio.current_time())
            return (await connection.call(method, request, timeout_s=left_s)).message
        except UnavailableError as error:
            moved = isinstance(error, NotMasterError) or connection.closed.is_set()
            if not moved or trio.current_time() + _RETRY_PAUSE_S > deadline:
                raise
        finally:
            connection.close()
        await trio.sleep(_RETRY_PAUSE_S)
