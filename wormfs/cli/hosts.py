"""`wormfs hosts list|history|pardon`: the reputation of hosted disks (docs/hosting/hosting.md)."""

import argparse

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.disk import disk_number
from wormfs.cli.habits import add_json, report_each
from wormfs.cli.output import print_json, table
from wormfs.cli.parsing import Subparsers, command, command_with_actions
from wormfs.client.calls import call_master
from wormfs.core.errors import NotFoundError
from wormfs.core.wording import human_bytes
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import hosts_pb2 as pb

_COUNTS = ("passed", "late", "missed", "lost", "wrong")


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `hosts`."""
    actions = command_with_actions(subparsers, "hosts")
    listed = command(
        actions,
        "list",
        _list,
        "show each hosted disk with its proofs of the last 30 days, and its reputation",
        examples=["wormfs hosts list"],
    )
    history = command(
        actions,
        "history",
        _history,
        "show the proofs of hosted disks day by day",
        examples=["wormfs hosts history host/anna/box", "wormfs hosts history 7"],
    )
    history.add_argument("which", metavar="NODE|DISK", help="a hosted node's name, or a disk's number")
    pardon = command(
        actions,
        "pardon",
        _pardon,
        "forget the history of a hosted disk: it gets chunks and full pay again",
        examples=["wormfs hosts pardon 7"],
    )
    pardon.add_argument("disks", type=disk_number, nargs="+", metavar="DISK", help="its number")
    for parser in (listed, history, pardon):
        add_cluster_options(parser)
        add_json(parser)


def _ask(arguments: argparse.Namespace) -> pb.ListHostsReply:
    return call_master(target_of(arguments), methods.HOSTS_LIST_HOSTS, pb.ListHostsRequest())


def _list(arguments: argparse.Namespace) -> int:
    disks = _ask(arguments).disks
    if arguments.json:
        print_json([to_plain(each) for each in disks])
    elif not disks:
        print("there are no hosted nodes: `wormfs token create --role host --owner USER` admits one")
    else:
        header = ["NODE", "DISK", "STATE", "CHUNKS", "REPUTATION", "UPTIME", *map(str.upper, _COUNTS)]
        print(table(header, [_row(each) for each in disks]))
        if reasons := [f"disk {each.disk}: {'; '.join(each.reasons)}" for each in disks if each.reasons]:
            print("", *reasons, sep="\n")
        print("\nthe master counts chunks and proofs once an hour")
    return 0


def _row(disk: pb.HostedDisk) -> list[str]:
    return [
        disk.node,
        str(disk.disk),
        ("online" if disk.online else "offline") + (", shunned" if disk.shunned else ""),
        human_bytes(disk.chunk_bytes),
        f"{disk.reputation / 1000:.2f}",
        f"{disk.uptime / 10:.1f} %",
        *(f"{sum(getattr(day, name) for day in disk.days):,}" for name in _COUNTS),
    ]


def _history(arguments: argparse.Namespace) -> int:
    reply = _ask(arguments)
    disks = [each for each in reply.disks if arguments.which in (each.node, str(each.disk))]
    if not disks:
        raise NotFoundError(
            f"there is no hosted node or disk {arguments.which}: `wormfs hosts list` shows all"
        )
    days = [day for each in disks for day in each.days]
    if arguments.json:
        print_json([to_plain(day) for day in days])
        return 0
    rows = [
        [
            str(day.disk),
            str(reply.day - day.day),
            f"{100 * day.online_looks / day.looks:.1f} %" if day.looks else "-",
            f"{day.reply_ms // day.replies} ms" if day.replies else "-",
            *(f"{getattr(day, name):,}" for name in _COUNTS),
        ]
        for day in days
    ]
    header = ["DISK", "DAYS AGO", "UPTIME", "ANSWER", *map(str.upper, _COUNTS)]
    print(table(header, rows) if rows else "there is no history yet: the master saves it once an hour")
    return 0


def _pardon(arguments: argparse.Namespace) -> int:
    target = target_of(arguments)

    def pardon(disk: int) -> str:
        call_master(target, methods.HOSTS_PARDON, pb.PardonRequest(disk=disk))
        return f"the history of disk {disk} is forgotten"

    return report_each(arguments, arguments.disks, pardon, "pardoned")
