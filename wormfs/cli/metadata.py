"""`wormfs metadata`: compare its replicas, move it to etcd, and write it to a file and back."""

import argparse
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO, NamedTuple

import trio

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, add_yes, report
from wormfs.cli.node_config import add_node_config, load_own_config
from wormfs.cli.output import print_json, table
from wormfs.cli.parsing import Subparsers, command, command_with_actions
from wormfs.cli.progress import Progress
from wormfs.client.calls import Target, call_master, master_of, refuse_other_cluster
from wormfs.client.checkpoint_download import download_checkpoint, find_checkpoint
from wormfs.core.errors import (
    ConfigError,
    DataLossError,
    DiskError,
    ExistsError,
    InvalidError,
    NotFoundError,
    ProtocolError,
    UnavailableError,
    WormError,
)
from wormfs.core.wording import counted, human_bytes
from wormfs.metadata.log.checkpoints import CheckpointInfo, verify
from wormfs.metadata.state.restored import Backup, check_backup
from wormfs.node.offline.migration import migrate_metadata, start_member
from wormfs.node.offline.restore import restore_metadata
from wormfs.node.setup.files import write_client_file
from wormfs.rescue.target import RESCUED_BACKUP
from wormfs.rpc import methods
from wormfs.rpc.cluster_map import usable_addresses
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import cluster_pb2, monitoring_pb2, replication_pb2
from wormfs.settings.node import load_node_config
from wormfs.store.layout import CATALOG_NAME
from wormfs.system.durable import fsync_folder

VERIFY_S = 1800.0
"""The replicas copy and digest states of some GiB."""


def add_parsers(subparsers: Subparsers) -> None:
    """Add `metadata verify|migrate|backup|check|restore`."""
    actions = command_with_actions(subparsers, "metadata")
    verify = command(
        actions,
        "verify",
        _verify,
        "compare the state of all replicas at one log entry; exit code 0 when all are equal",
        examples=["wormfs metadata verify", "wormfs metadata verify --json"],
    )
    add_cluster_options(verify)

    migrate = command(
        actions,
        "migrate",
        _migrate,
        "let the metadata of an embedded cluster go on in etcd; on its first node, which is stopped",
        examples=[
            "systemctl stop wormfs-node",
            "wormfs metadata migrate   # once node.yaml says engine: etcd",
            "systemctl start wormfs-node",
        ],
    )
    add_node_config(migrate, "etcd")
    add_json(verify, migrate)
    add_backup_parsers(actions)


def _migrate(arguments: argparse.Namespace) -> int:
    config = load_own_config(arguments)
    if config.metadata.engine != "etcd":
        raise ConfigError(f"{arguments.node_config}: metadata.engine is not etcd: there is nowhere to go")
    sequence = trio.run(migrate_metadata, config)
    text = f"the metadata is in etcd, up to entry {sequence}: start the node"
    return report(arguments, {"sequence": sequence}, text)


def _verify(arguments: argparse.Namespace) -> int:
    target = replace(target_of(arguments), deadline_s=VERIFY_S)
    reply = call_master(target, methods.CLUSTER_VERIFY_METADATA, cluster_pb2.VerifyMetadataRequest())
    different = [each.name for each in reply.replicas if each.differs]
    silent = [each.name for each in reply.replicas if each.problem]
    if arguments.json:
        print_json(
            {
                "sequence": reply.sequence,
                "equal": not different and not silent,
                "differing": different,
                "replicas": [
                    {"name": each.name, "digest": each.digest, "problem": each.problem}
                    for each in reply.replicas
                ],
            }
        )
    else:
        print(_text(reply, different))
    return 1 if different else UnavailableError.exit_code if silent else 0


def _text(reply: cluster_pb2.VerifyMetadataReply, different: Sequence[str]) -> str:
    rows = [
        [each.name, each.problem or ("DIFFERS" if each.differs else "equal"), each.digest]
        for each in reply.replicas
    ]
    if different:
        verdict = f"at entry {reply.sequence} the state of {', '.join(different)} differs from the others'"
    elif len(reply.replicas) == 1:
        verdict = f"{reply.replicas[0].name} has the only replica: nothing to compare"
    else:
        equal = sum(not each.problem for each in reply.replicas)
        verdict = f"{equal} of {len(reply.replicas)} replicas have one state at entry {reply.sequence}"
    return f"{table(['REPLICA', 'STATE', 'DIGEST'], rows)}\n{verdict}"


# --- backups --------------------------------------------------------------------------------------


CONNECT_S = 5.0
_TRIES = 5
STDOUT = "-"


def add_backup_parsers(actions: Subparsers) -> None:
    """Add `backup`, `check`, `restore` and `start-etcd` to the actions of `metadata`."""
    backup = command(
        actions,
        "backup",
        _backup,
        "write the metadata of a running cluster, as of one log entry, to a file",
        examples=[
            "wormfs metadata backup /backup/wormfs-$(date +%F)",
            "wormfs metadata backup - | ssh vault 'cat > wormfs.backup'",
        ],
    )
    add_cluster_options(backup)
    backup.add_argument("file", metavar="FILE", help="made whole or not at all; `-`: standard output")
    add_yes(backup, "replace FILE if it is there", alias="--force")

    check = command(
        actions,
        "check",
        _check,
        "read a backup and check all of it; no cluster is needed",
        examples=["wormfs metadata check /backup/wormfs-2026-01-31"],
    )
    check.add_argument("file", type=Path, metavar="FILE")

    restore = command(
        actions,
        "restore",
        _restore,
        "restore a backup on a stopped node that has no metadata; see docs/operate/operations.md",
        examples=[
            "systemctl stop wormfs-node     # on every node",
            "wormfs metadata restore /backup/wormfs-2026-01-31 --yes   # in a cluster of `wormfs init`",
            "wormfs metadata start-etcd     # or, with your own configuration: where `managed: true`",
            "wormfs metadata restore /backup/wormfs-2026-01-31         # ... and then on one node",
            "systemctl enable --now wormfs-node   # on this node, then on the others",
            "wormfs fsck                    # what is missing since",
        ],
    )
    restore.add_argument("file", type=Path, metavar="FILE", help="as `wormfs metadata backup` made it")
    add_yes(restore, "on a server of `wormfs init` or `join`: no other server has the metadata any more")
    add_node_config(restore, "its disks and etcd")

    start = command(
        actions,
        "start-etcd",
        _start_etcd,
        "start the etcd member that a stopped node looks after, and leave it running: before a restore",
        examples=["wormfs metadata start-etcd"],
    )
    add_node_config(start, "its disks and etcd")
    add_json(backup, check, restore, start)


# --- restore and check --------------------------------------------------------------------------------


def _restore(arguments: argparse.Namespace) -> int:
    # A new system disk lacks client.yaml. That file is root's, so it comes before the change of user.
    if (written := load_node_config(arguments.node_config)).metadata.automatic:
        with suppress(OSError):  # the restore does not need it
            write_client_file(Path(os.path.abspath(arguments.node_config)), written)
    config = load_own_config(arguments)
    backup = trio.run(partial(restore_metadata, config, arguments.file, is_confirmed=arguments.yes))
    report(
        arguments,
        _plain(backup),
        f"the metadata of cluster {backup.cluster_id} is back as of entry {backup.sequence}: start this "
        "node, then the others; `wormfs fsck` shows what is missing",
    )
    if arguments.file.name != RESCUED_BACKUP and any((disk / CATALOG_NAME).is_dir() for disk in config.disks):
        print(
            "the disks have a catalog, which may be newer than this backup, and which the master will "
            "replace: save it before the start, by `wormfs rescue --metadata-only`",
            file=sys.stderr if arguments.json else sys.stdout,
        )
    return 0


def _start_etcd(arguments: argparse.Namespace) -> int:
    config = load_own_config(arguments)
    trio.run(start_member, config)
    member = config.metadata.member
    return report(arguments, {"member": member}, f"the etcd member {member} runs; start the others, too")


def _check(arguments: argparse.Namespace) -> int:
    backup = check_backup(arguments.file)
    if arguments.json:
        print_json(_plain(backup))
    else:
        print(
            f"sound: cluster {backup.cluster_id} ({backup.cluster_name}) at entry {backup.sequence}, "
            f"{counted(backup.counts.inodes, 'inode')}, {counted(backup.counts.stripes, 'stripe')}, "
            f"{human_bytes(backup.file_bytes)}, checksum {backup.checksum}"
        )
    return 0


def _plain(backup: Backup) -> dict[str, object]:
    return {
        "sequence": backup.sequence,
        "cluster_id": backup.cluster_id,
        "cluster_name": backup.cluster_name,
        "file_bytes": backup.file_bytes,
        "checksum": backup.checksum,
        "inodes": backup.counts.inodes,
        "stripes": backup.counts.stripes,
    }


# --- backup -------------------------------------------------------------------------------------------


class BackupSource(NamedTuple):
    """The nodes that may send the backup, and the last entry that was answered before."""

    addresses: Sequence[str]
    sequence: int
    cluster_id: str


def _backup(arguments: argparse.Namespace) -> int:
    if arguments.file != STDOUT:
        _refuse_existing(Path(arguments.file), force=arguments.yes)
    elif arguments.json:
        raise InvalidError("the backup goes to standard output: --json has no place there")
    target = target_of(arguments)
    _begin_backup(target)
    status = call_master(target, methods.CLUSTER_GET_STATUS, cluster_pb2.GetStatusRequest())
    source = BackupSource(usable_addresses(master_of(status.map)), status.sequence, status.map.cluster_id)
    if arguments.file == STDOUT:
        with Progress("backing up") as progress:
            found = trio.run(_fetch, source, sys.stdout.buffer, progress, 1)
        sys.stdout.buffer.flush()
        _note_backup(target, found.sequence)
        print(f"entry {found.sequence}, {found.file_bytes} bytes", file=sys.stderr)
        return 0
    path = Path(arguments.file).absolute()
    info = write_backup(path, source, force=arguments.yes)
    _note_backup(target, info.sequence)
    file_bytes = path.stat().st_size
    if arguments.json:
        print_json(
            {
                "file": str(path),
                "sequence": info.sequence,
                "cluster_id": status.map.cluster_id,
                "cluster_name": status.map.name,
                "file_bytes": file_bytes,
                "checksum": info.checksum.hex(),
            }
        )
    else:
        print(
            f"{path}: cluster {status.map.cluster_id} at entry {info.sequence}, {human_bytes(file_bytes)}, "
            f"checksum {info.checksum.hex()}"
        )
    return 0


def _begin_backup(target: Target) -> None:
    """Have the master keep the chunks that the backup will name."""
    with suppress(ProtocolError):  # the master's program is older
        while not call_master(
            target, methods.MONITORING_BEGIN_BACKUP, monitoring_pb2.BeginBackupRequest()
        ).ready:
            pass


def _note_backup(target: Target, sequence: int) -> None:
    """For `wormfs status`, the alerts about backups, and the chunks that are kept."""
    try:
        with suppress(ProtocolError):  # the master's program is older
            call_master(
                target, methods.MONITORING_NOTE_BACKUP, monitoring_pb2.NoteBackupRequest(sequence=sequence)
            )
    except WormError as error:
        print(
            "wormfs: the backup is whole, but the cluster has not noted it, and may delete its chunks: "
            f"{error.message}",
            file=sys.stderr,
        )


def _refuse_existing(path: Path, *, force: bool) -> None:
    if path.is_dir():
        raise ExistsError(f"{path} is a folder; name a file")
    if not force and path.exists():
        raise ExistsError(f"{path} exists already; --yes replaces it")


def write_backup(path: Path, source: BackupSource, *, force: bool) -> CheckpointInfo:
    """Write the backup to `path`, durably. The name appears only when the file is whole. Raises WormError."""
    try:
        with _temporary(path) as (temporary, file):
            with Progress("backing up") as progress:
                found = trio.run(_fetch, source, file, progress, _TRIES)
            file.flush()
            os.fsync(file.fileno())
            info = verify(temporary)
            if info.sequence != found.sequence:
                raise DataLossError(
                    f"the checkpoint of entry {found.sequence} says that it is of {info.sequence}"
                )
            if force:
                temporary.replace(path)
            else:
                os.link(temporary, path)  # unlike a rename it never replaces
                temporary.unlink()
            fsync_folder(path.parent)
            return info
    except FileExistsError:
        raise ExistsError(f"{path} exists already; --yes replaces it") from None
    except OSError as error:
        raise DiskError(f"{path}: the backup cannot be written: {error.strerror}") from error


@contextmanager
def _temporary(path: Path) -> Iterator[tuple[Path, IO[bytes]]]:
    """A file beside `path`, gone at the end."""
    temporary = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            yield temporary, file
    finally:
        with suppress(FileNotFoundError):
            temporary.unlink()


async def _fetch(
    source: BackupSource, file: IO[bytes], progress: Progress, tries: int
) -> replication_pb2.GetSnapshotReply:
    """Write a checkpoint to `file`. Begin again when the node has dropped it for a newer one."""
    for left in reversed(range(tries)):
        try:
            async with open_connection(source.addresses, timeout_s=CONNECT_S) as connection:
                await refuse_other_cluster(connection, source.cluster_id)
                found = await find_checkpoint(connection, source.sequence)
                await download_checkpoint(connection, found, file, progress.update)
                return found
        except NotFoundError:
            if not left:
                raise
            file.seek(0)
            file.truncate()
    raise AssertionError("unreachable")
