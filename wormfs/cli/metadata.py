"""`wormfs metadata verify|migrate` : are all replicas equal; from one engine to etcd."""

import argparse
from collections.abc import Sequence
from dataclasses import replace

import trio

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import add_json, report
from wormfs.cli.metadata_backup import add_backup_parsers
from wormfs.cli.node_config import add_node_config, load_own_config
from wormfs.cli.output import print_json, table
from wormfs.cli.parsing import Subparsers, command, command_with_actions
from wormfs.client.calls import call_master
from wormfs.core.errors import ConfigError, UnavailableError
from wormfs.node.offline.migration import migrate_metadata
from wormfs.rpc import methods
from wormfs.rpc.v1 import cluster_pb2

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
