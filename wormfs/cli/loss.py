"""`wormfs loss list|accept`: the files that have lost too many chunks."""

import argparse
import sys
from dataclasses import replace
from typing import TYPE_CHECKING

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, add_yes, confirm_cluster_name, report
from wormfs.cli.output import print_json, printable
from wormfs.cli.parsing import Subparsers, command, command_with_actions, positive_int
from wormfs.client.calls import call_master
from wormfs.client.gateway import open_gateway
from wormfs.core.errors import UnavailableError
from wormfs.core.wording import counted, escaped, human_bytes
from wormfs.rpc import methods
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import loss_pb2 as pb

if TYPE_CHECKING:  # a slow import
    from wormfs.node.offline.data_loss import DataLoss

TIMEOUT_S = 24 * 3600.0
_SHOWN_MAX = 3  # ranges and snapshots in a line; --json has all


def add_parsers(subparsers: Subparsers) -> None:
    """Add the actions of `loss`."""
    actions = command_with_actions(subparsers, "loss")
    listed = command(
        actions,
        "list",
        _list,
        "name the files that cannot be read whole, also in snapshots; exit with 1 unless that is accepted",
        examples=[
            "wormfs loss list",
            "wormfs loss list --json | jq -r '.files[] | select(.is_current).path'",
        ],
    )
    accept = command(
        actions,
        "accept",
        _accept,
        "remove disks that are lost for good, although files need them; their lost ranges stay unreadable",
        examples=["wormfs loss accept", "wormfs loss accept 3 4 5 6 --yes"],
    )
    accept.add_argument(
        "disks",
        type=positive_int((1 << 32) - 1),
        nargs="*",
        metavar="NUMBER",
        help="(all offline disks but hosted ones and those in a maintenance)",
    )
    add_yes(accept, "go on without the question for the cluster's name")
    add_json(listed, accept)
    for each in (listed, accept):
        add_cluster_options(each)


def lost_file_text(file: pb.LostFile) -> str:
    """One line for people."""
    name = printable(file.path) or f"inode {file.inode}, which has no name"
    if file.lost_bytes == file.size_bytes:
        part = f"all {human_bytes(file.size_bytes)}"
    else:
        ranges = [f"{each.offset_bytes}-{each.offset_bytes + each.length_bytes - 1}" for each in file.ranges]
        part = f"{human_bytes(file.lost_bytes)} of {human_bytes(file.size_bytes)} (bytes {_some(ranges)})"
    notes = [part, *["retained"] * file.is_retained, *["in the trash"] * file.is_in_trash]
    if file.snapshots:
        where = "also" if file.is_current or file.is_in_trash else "only"
        where += " in snapshots" if len(file.snapshots) > 1 else " in snapshot"
        notes.append(f"{where} {escaped(_some(list(file.snapshots)))}")
    return f"{name}: {'; '.join(notes + ['accepted'] * file.is_accepted)}"


def data_loss_text(loss: DataLoss) -> str:
    """What `members recover` says about the files."""
    without = f"the {counted(loss.disk_count, 'disk')} of {escaped(', '.join(loss.nodes))}"
    if not loss.file_count:
        return f"All files can be read without {without}." if loss.disk_count else "No disk is missing."
    lines = [f"  {lost_file_text(file)}" for file in loss.examples]
    lines += ["  ..."] * (loss.file_count > len(lines))
    return "\n".join(
        [
            f"{counted(loss.file_count, 'FILE', 'FILES')} CANNOT BE READ WHOLE without {without}:",
            *lines,
            "The recovery deletes no chunk. Afterwards `wormfs disk add` takes such disks on any server,",
            "`wormfs loss list` names all these files, and `wormfs loss accept` gives the disks up.",
        ]
    )


def _some(items: list[str]) -> str:
    return ", ".join(items[:_SHOWN_MAX]) + (", ..." if len(items) > _SHOWN_MAX else "")


def _list(arguments: argparse.Namespace) -> int:
    files: list[dict[str, object]] = []
    file_count = last_inode = 0
    is_accepted, has_ended = True, False
    with open_gateway(target_of(arguments)) as gateway:
        for reply in gateway.stream(
            methods.LOSS_LIST_LOST_FILES, pb.ListLostFilesRequest(), timeout_s=TIMEOUT_S
        ):
            has_ended = reply.end
            for file in reply.files:
                file_count, last_inode = file_count + (file.inode != last_inode), file.inode
                is_accepted &= file.is_accepted
                if arguments.json:
                    files.append(to_plain(file))
                else:
                    print(lost_file_text(file))
    if not has_ended:
        raise UnavailableError("the list ended before it was through; run the command again")
    if arguments.json:
        print_json({"files": files, "is_accepted": is_accepted})
    elif not file_count:
        print("no file is lost")
    else:
        remedy = "bring the offline disks back, on any server, or run `wormfs loss accept`"
        text = f"{counted(file_count, 'file')} cannot be read whole"
        sys.stdout.flush()
        print(f"{text}: {'this loss is accepted' if is_accepted else remedy}", file=sys.stderr)
    return 0 if is_accepted else 1


def _accept(arguments: argparse.Namespace) -> int:
    target = replace(target_of(arguments), deadline_s=TIMEOUT_S)
    counts = call_master(target, methods.LOSS_COUNT_LOSS, pb.LossRequest(disks=arguments.disks))
    if not counts.disks or not (arguments.disks or counts.lost_stripes):
        del counts.disks[:]
        spared = ["hosted disks, and those in a maintenance, are taken only if you name their numbers"]
        text = "no further file is lost: nothing was changed"
        return report(arguments, to_plain(counts), text, *(() if arguments.disks else spared))
    if not arguments.yes:
        _ask(counts)
    request = pb.LossRequest(disks=[disk.number for disk in counts.disks])
    counts = call_master(target, methods.LOSS_ACCEPT_LOSS, request)
    return report(
        arguments,
        to_plain(counts),
        f"the loss of {counted(counts.lost_stripes, 'stripe')} is accepted, and these disks are removed: "
        + ", ".join(map(str, request.disks)),
        "if one turns up, `wormfs disk add` takes it back with its chunks, unless it is a hosted disk",
    )


def _ask(counts: pb.LossCounts) -> None:
    """Raise InvalidError unless the cluster's name is typed."""
    disks = "".join(
        escaped(f"  disk {each.number} ({each.path} of {each.node})") + "\n" for each in counts.disks
    )
    print(
        f"These disks are removed from the cluster:\n{disks}"
        f"Without them {counted(counts.lost_stripes, 'stripe')} cannot be read; `wormfs loss list` names the "
        "files.",
        file=sys.stderr,
    )
    confirm_cluster_name(counts.cluster_name)
