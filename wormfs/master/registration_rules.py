"""Which nodes and disks may register, judged by the cluster map. Pure."""

from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.rpc.v1 import cluster_pb2 as pb


def check_registration(
    request: pb.RegisterNodeRequest,
    known: pb.ClusterMap,
    *,
    restored_sequence: int,
    is_master: bool,
    next_disk: int = 0,
) -> dict[str, str]:
    """By uuid, the disks that the cluster does not know any more, and why. The node joins without them.

    `restored_sequence`: the last event of the backup that the metadata came from, or 0. `is_master`: the node
    is the master itself. `next_disk`: the lowest number that no disk has had, or 0. Raises InvalidError;
    UnavailableError while a node with this name or these disks is online.
    """
    who = f"node {request.node.name}"
    if not request.node.name or not request.node.addresses or not request.disks:
        raise InvalidError("a node registers with a name, an address and at least one disk")
    uuids = [disk.uuid for disk in request.disks]
    if "" in uuids or len(set(uuids)) < len(uuids):
        raise InvalidError(f"{who}: every disk has a uuid of its own; one folder was copied from another")
    known_uuids = {disk.uuid for disk in known.disks}
    forgotten = {
        disk.uuid: _why_unknown(disk, known, restored_sequence, next_disk)
        for disk in request.disks
        if disk.number and disk.uuid not in known_uuids
    }
    if len(forgotten) == len(uuids):
        raise InvalidError(f"{who}: {forgotten[uuids[0]]}")
    _refuse_other_owners(request, known)
    _refuse_namesake(request.node, known)
    if not is_master:  # the master's records of its own node may be old
        _refuse_copies(request, known)
    return forgotten


def _why_unknown(disk: pb.DiskInfo, known: pb.ClusterMap, restored_sequence: int, next_disk: int) -> str:
    """Why a disk is refused that has a number unknown to the master, and what to do."""
    keep = "take it out of the configuration, and keep it as long as its chunks may be wanted"
    if restored_sequence:
        return (
            f"{disk.path} was disk {disk.number}, which is not in the backup that the metadata was "
            f"restored from (event {restored_sequence}): it was added later, or forgotten; {keep}"
        )
    # One log never reuses a number, so a forgotten disk's is below `next_disk`, and no other disk has it.
    if 0 < next_disk <= disk.number or any(each.number == disk.number for each in known.disks):
        return (
            f"{disk.path} was disk {disk.number}, which this metadata has never known (it was added after "
            f"the last entry of a migrated replica); {keep}"
        )
    return (
        f"{disk.path} was disk {disk.number} and has been forgotten; nothing on it is needed: empty the "
        "folder to add it as a new disk, or take it out of the configuration"
    )


def _refuse_other_owners(request: pb.RegisterNodeRequest, known: pb.ClusterMap) -> None:
    """A disk keeps its owner, or stays a trusted one: placement relies on that."""
    name, nodes = request.node.name, {node.number: node for node in known.nodes}
    before = nodes.get(request.node.number)
    if before is not None and before.name != name and (before.owner or owner_of(name)):
        raise InvalidError(f"the disks of {name} are those of {before.name}: give {name} empty disks")
    paths = {disk.uuid: disk.path for disk in request.disks}
    for disk in known.disks:
        if disk.uuid in paths and nodes[disk.node].owner != owner_of(name):
            raise InvalidError(
                f"{paths[disk.uuid]} is a disk of {nodes[disk.node].name}, which has another owner than "
                f"{name}: empty the folder to add it as a new disk"
            )


def _refuse_namesake(node: pb.NodeInfo, known: pb.ClusterMap) -> None:
    for other in known.nodes:
        if other.name == node.name and other.number != node.number:
            if node.number:
                raise InvalidError(
                    f"a node named {node.name} is in the cluster already (number {other.number}): "
                    "give this one another name"
                )
            if other.online:
                raise UnavailableError(  # it may have just died, and this one be its successor
                    f"another node named {node.name} is online: stop it, or give this one another name"
                )


def _refuse_copies(request: pb.RegisterNodeRequest, known: pb.ClusterMap) -> None:
    """Refuse a copied disk folder while the original is served: both have the same disk and node number.

    A node with a new address, or a disk that was moved, may join when its old place is silent.
    """
    node, nodes = request.node, {each.number: each for each in known.nodes}
    before = nodes.get(node.number)
    if before is not None and before.online and list(before.addresses) != list(node.addresses):
        raise UnavailableError(
            f"{request.disks[0].path} is a disk of node {before.name}, which is online at "
            f"{', '.join(before.addresses)}: if it was copied from there, take it away here; if "
            f"{node.name} is that node under a new address, stop the other one"
        )
    served = {disk.uuid: disk for disk in known.disks if disk.state == pb.DISK_STATE_ONLINE}
    for disk in request.disks:
        elsewhere = served.get(disk.uuid)
        if elsewhere is not None and elsewhere.node != node.number:
            raise UnavailableError(
                f"{disk.path} is disk {elsewhere.number}, which {nodes[elsewhere.node].name} serves at "
                f"{elsewhere.path}: if it was copied from there, take it away here; if it was moved, "
                "take it out of that node's configuration"
            )
