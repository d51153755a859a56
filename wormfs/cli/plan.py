"""`wormfs plan`: what a layout survives and how much of it is usable. It changes nothing."""

import argparse
from collections.abc import Iterator, Sequence
from typing import Any

import trio

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, report
from wormfs.cli.output import table
from wormfs.cli.parsing import Subparsers, argument, command
from wormfs.cli.status import STATUS_LIMIT_S
from wormfs.client.status import ask_status
from wormfs.core.errors import InvalidError, NotFoundError
from wormfs.core.limits import CHUNK_SIZE_DEFAULT_BYTES
from wormfs.core.placement.classes import check_class
from wormfs.core.placement.free_space import space_of
from wormfs.core.placement.new_stripes import DiskView
from wormfs.core.placement.planning import Stage, metadata_tolerance, stages
from wormfs.core.placement.policies import check_disks
from wormfs.core.placement.survival import Tolerance
from wormfs.core.placement.topology import Topology
from wormfs.core.types import Policy
from wormfs.core.values import layouts
from wormfs.core.wording import counted, escaped, human_bytes, survived_text
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.settings.kinds import CLASSED_POLICY, ValueKind
from wormfs.settings.node import PolicyConfig, policy_problem

POLICIES_MAX = 16
_CHANGES = (
    (
        "--add",
        "SERVERS",
        "more servers: 4x8TB is one with four disks; rack-1:3x4x8TB+1TB@ssd are three in a zone, with an SSD",
        ValueKind("[ZONE:][SERVERSx]DISKSxSIZE[@CLASS], such as 3x4x8TB", layouts.parse_servers),
    ),
    (
        "--add-disks",
        "NODE:DISKS",
        "more disks for a node, as node-1:2x8TB",
        ValueKind("NODE:DISKSxSIZE[@CLASS], such as node-1:2x8TB", layouts.parse_node_disks),
    ),
    (
        "--zone",
        "NODE:ZONE",
        "another zone for a node",
        ValueKind("NODE:ZONE, such as node-1:rack-1", layouts.parse_node_zone),
    ),
    ("--remove", "NODE", "without this node", ValueKind("a node's name", str)),
    ("--policy", "K+M[@CLASS]", "the policies to compare (those in use; 4+2 with --new)", CLASSED_POLICY),
)


def add_parsers(subparsers: Subparsers) -> None:
    """Add `plan`."""
    parser = command(
        subparsers,
        "plan",
        _plan,
        examples=[
            "wormfs plan                                       # this cluster as it is",
            "wormfs plan --add 4x8TB --policy 4+2 6+2          # with one more server",
            "wormfs plan --add-disks node-1:2x2TB@ssd --remove node-4",
            "wormfs plan --new --add rack-{1,2,3}:2x6x18TB     # needs no cluster",
        ],
    )
    parser.add_argument("--new", action="store_true", help="begin with no servers, instead of the cluster's")
    for flag, metavar, text, kind in _CHANGES:
        parser.add_argument(
            flag, type=argument(kind), nargs="+", action="extend", default=[], metavar=metavar, help=text
        )
    add_cluster_options(parser)
    add_json(parser)


def _plan(arguments: argparse.Namespace) -> int:
    status = pb.StatusReply()
    if not arguments.new:
        target = target_of(arguments)
        status = trio.run(ask_status, target.addresses, min(target.deadline_s, STATUS_LIMIT_S))
    policies, layout = _policies(arguments, status), _changed(status.map, arguments)
    topology = Topology.of(layout)
    disks = [
        DiskView(
            disk.number,
            place.node,
            disk.total_bytes,
            file_system=disk.file_system,
            server=place.server,
            zone=place.zone,
            disk_class=place.disk_class,
            drive=place.drive,
        )
        for disk in layout.disks
        for place in [topology.places[disk.number]]
    ]
    found = {policy: stages(disks, policy) for policy in policies}
    is_embedded = status.engine == "embedded" and not arguments.add
    metadata = Tolerance() if is_embedded else metadata_tolerance(topology)
    counts = {"zone": len(topology.zones()), "server": len(topology.servers()), "disk": len(disks)}
    notes, (total_bytes, _) = list(_notes(layout, disks, policies)), space_of(layout.disks)
    plain = {
        **{f"{unit}s": count for unit, count in counts.items()},
        "total_bytes": total_bytes,
        "metadata": metadata._asdict(),
        "policies": [_plain(policy, each) for policy, each in found.items()],
        "notes": notes,
    }
    parts = [counted(count, unit) for unit, count in counts.items() if count]
    rows = [row for policy, each in found.items() for row in _rows(policy, each)]
    return report(
        arguments,
        plain,
        f"layout     {', '.join(parts)}, {human_bytes(total_bytes)}",
        f"metadata   {_metadata_text(metadata, topology)}",
        *(f"note       {escaped(note)}" for note in notes),
        "",
        table(["POLICY", "UP TO", "WRITTEN AS", "THE DATA SURVIVES"], rows, right=frozenset({1})),
    )


def _policies(arguments: argparse.Namespace, status: pb.StatusReply) -> list[Policy]:
    used = [each for each in (status.map.policy, *(each.policy for each in status.policies)) if each.k]
    wanted = arguments.policy or [(each.k, each.m, each.disk_class) for each in used][:POLICIES_MAX]
    if len(wanted) > POLICIES_MAX:
        raise InvalidError(f"--policy: compare up to {POLICIES_MAX} at a time")
    chunk_size_bytes = status.map.policy.chunk_size_bytes or CHUNK_SIZE_DEFAULT_BYTES
    policies = [Policy(k, m, chunk_size_bytes, disk_class=name) for k, m, name in dict.fromkeys(wanted)]
    for policy in policies if arguments.policy else ():
        if problem := policy_problem(policy):
            raise InvalidError(f"policy {policy}: {problem}")
    return policies or [PolicyConfig().policy()]


def _changed(cluster: pb.ClusterMap, arguments: argparse.Namespace) -> pb.ClusterMap:
    """The trusted nodes and disks with the changes. Raises InvalidError, NotFoundError."""
    numbers = {node.name: node.number for node in cluster.nodes if not node.owner}
    for name in (*arguments.remove, *dict(arguments.zone), *dict(arguments.add_disks)):
        if name not in numbers:
            raise NotFoundError(f"there is no node {escaped(name)}: `wormfs node list` shows all")
    staying = {number for name, number in numbers.items() if name not in arguments.remove}
    layout = pb.ClusterMap(
        nodes=[node for node in cluster.nodes if node.number in staying],
        disks=[disk for disk in cluster.disks if disk.node in staying],
    )
    for node in layout.nodes:
        node.zone = dict(arguments.zone).get(node.name, node.zone)
    added = [(numbers[name], disks) for name, disks in arguments.add_disks if numbers[name] in staying]
    node_number = max(numbers.values(), default=0)
    for servers in arguments.add:
        for _ in range(servers.server_count):
            node_number += 1
            layout.nodes.add(number=node_number, name="a new server", zone=servers.zone)
            added.append((node_number, servers.disks))
    if not 0 < len(layout.disks) + sum(len(disks) for _, disks in added) <= layouts.DISKS_MAX:
        raise InvalidError(f"a plan needs from 1 to {layouts.DISKS_MAX} disks, as in --new --add 3x4x8TB")
    first = max((disk.number for disk in layout.disks), default=0) + 1
    for number, (at, disk) in enumerate(((at, disk) for at, disks in added for disk in disks), first):
        layout.disks.add(number=number, node=at, total_bytes=disk.size_bytes, disk_class=disk.disk_class)
    return layout


def _notes(layout: pb.ClusterMap, disks: Sequence[DiskView], policies: Sequence[Policy]) -> Iterator[str]:
    topology = Topology.of(layout)
    if unknown := [str(disk.number) for disk in layout.disks if not disk.total_bytes]:
        yield f"the master does not know the size of disk {', '.join(unknown)}, which counts as full"
    if topology.has_zones and not all(map(topology.zone_name, topology.servers())):
        yield "each server without a zone counts as a zone of its own"
    for together in topology.shared_drives():
        yield topology.sharing_text(together)
    for policy in policies:
        try:
            check_class(policy, disks)
            check_disks(policy, len(disks))
        except InvalidError as error:
            yield error.message


def _metadata_text(found: Tolerance, topology: Topology) -> str:
    if not found.servers:
        return "survives the loss of no server: that needs etcd, on three servers or more"
    text = f"survives {survived_text(0, found.servers, found.zones)}"
    return f"{text}, but of no zone: that needs three" if topology.has_zones and not found.zones else text


def _plain(policy: Policy, found: Sequence[Stage]) -> dict[str, Any]:
    return {
        "k": policy.k,
        "m": policy.m,
        "disk_class": policy.disk_class,
        "stages": [
            {
                "usable_bytes": each.usable_bytes,
                "widest_k": each.widest_k,
                "narrowest_k": each.narrowest_k,
                "spills": each.spills,
                "disks": policy.m - each.drive_shortfall,
                **each.tolerance._asdict(),
            }
            for each in found
        ],
    }


def _rows(policy: Policy, found: Sequence[Stage]) -> Iterator[list[str]]:
    if not found:
        yield [str(policy), "0 B", "", "nothing: too few disks to write to"]
    for at, each in enumerate(found):
        widths = " to ".join(f"{k}+{policy.m}" for k in dict.fromkeys((each.widest_k, each.narrowest_k)))
        yield [
            "" if at else str(policy),
            human_bytes(each.usable_bytes),
            f"{widths}, spilled" if each.spills else widths,
            survived_text(policy.m - each.drive_shortfall, each.tolerance.servers, each.tolerance.zones),
        ]
