"""Whether `wormfs join` may go on, judged by the cluster map before the token is used up. Pure."""

from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.rpc.v1 import cluster_pb2, enrollment_pb2
from wormfs.settings.node import host_of


def check_new_server(name: str, server: enrollment_pb2.NewServer, known: cluster_pb2.ClusterMap) -> None:
    """Raise InvalidError; UnavailableError while a node that may just have died counts as online."""
    nodes = {node.name: node for node in known.nodes}
    owners = {disk.uuid: disk.node for disk in known.disks}
    brought = {owners[uuid] for uuid in server.disk_uuids if uuid in owners}
    if server.replaces and server.replaces not in nodes:
        raise InvalidError(f"there is no node {server.replaces} to replace; there are {', '.join(nodes)}")
    if server.replaces and nodes[server.replaces].online:
        raise UnavailableError(
            f"{server.replaces} is online: join without --replace, then run `wormfs node remove` for it"
        )
    if (namesake := nodes.get(name)) is not None:
        if namesake.online:
            raise UnavailableError(
                f"a node named {name} is online: give this server another name with --name"
            )
        if namesake.number not in brought and server.replaces != name and not server.has_identity:
            raise InvalidError(
                f"the cluster has a node named {name}, which is offline: name its disks if they are here, "
                f"add `--replace {name}` if it is lost, or give this server another name with --name"
            )
    for node in known.nodes:
        if (
            node.online
            and server.address in node.addresses
            and not host_of(server.address).startswith("127.")
        ):
            raise UnavailableError(f"{node.name} is online at {server.address}: choose another --address")
