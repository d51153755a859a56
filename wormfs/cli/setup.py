"""`wormfs init` and `wormfs join`: make this machine a server."""

import argparse
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

from wormfs.cli.boot_mounts import warn_of_mounts
from wormfs.cli.habits import add_json, report
from wormfs.cli.node_config import use_own_identity
from wormfs.cli.output import time_text
from wormfs.cli.parsing import Subparsers, argument, command, seconds
from wormfs.cli.secrets import take_secret
from wormfs.cli.security import ca_key_warning
from wormfs.client.calls import Target, call_master, master_map
from wormfs.core.auth.identities import owner_of
from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import ConfigError, DeadlineError, NotPermittedError, UnavailableError, WormError
from wormfs.core.values.addresses import split_address
from wormfs.core.wording import counted, escaped
from wormfs.node.setup import addresses
from wormfs.node.setup.draft import ConfigDraft, Wishes, is_served
from wormfs.node.setup.files import SYSTEM_FILE, NodeUnit
from wormfs.node.setup.first_server import init_existing, init_server
from wormfs.node.setup.joining import join_server
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2, enrollment_pb2, servers_pb2
from wormfs.settings.kinds import ADDRESS, FOLDERS, LABEL, POLICY, list_of
from wormfs.settings.known_servers import known_servers
from wormfs.settings.node import NodeConfig
from wormfs.system.retry import polls

_WAIT_S = 300.0
_PAUSE_S = 0.3
_CALL_S = 10.0
_TOKEN_S = 86400


def add_parsers(subparsers: Subparsers) -> None:
    """Add `init` and `join`."""
    init = command(
        subparsers,
        "init",
        _init,
        examples=[
            "wormfs init --disks /srv/wormfs/disk-*",
            "wormfs init --disks /srv/wormfs/disk-* --cluster-name office --policy 2+1 --zone rack-1",
            "wormfs init --existing   # a single server that was set up by hand, or has a new system disk",
        ],
    )
    join = command(
        subparsers,
        "join",
        _join,
        examples=[
            "wormfs join TOKEN --disks /srv/wormfs/disk-*",
            "wormfs join TOKEN --disks /srv/wormfs/disk-* --replace server-2",
            "wormfs join TOKEN   # after a new system disk: it finds the data disks that are mounted",
        ],
    )
    join.add_argument(
        "token", metavar="TOKEN", help="of `wormfs token create --role node`; -: read it from stdin"
    )
    for parser in (init, join):
        parser.add_argument(
            "--disks",
            type=argument(FOLDERS),
            nargs="+",
            action="extend",
            default=[],
            metavar="FOLDER",
            help="where the disks are mounted (the mounted disks of a cluster)",
        )
        parser.add_argument("--name", default="", help="of this server in the cluster (its host name)")
        parser.add_argument(
            "--address",
            type=argument(ADDRESS),
            metavar="HOST[:PORT]",
            help="IP address or name by which others reach it (found by its routes)",
        )
        parser.add_argument("--zone", type=argument(LABEL), help="its rack or room")
    init.add_argument("--cluster-name", default="", metavar="NAME", help="for people (wormfs)")
    init.add_argument(
        "--policy",
        type=argument(POLICY),
        metavar="K+M",
        help="(4+2; less parity until there are three disks)",
    )
    init.add_argument(
        "--existing", action="store_true", help="keep the cluster whose metadata is on the disks"
    )
    join.add_argument("--replace", default="", metavar="NAME", help="take the place of this dead server")
    join.add_argument(
        "--cluster",
        type=argument(list_of(ADDRESS)),
        metavar="ADDR[,ADDR]",
        help="servers (those in the token)",
    )
    for parser in (init, join):
        parser.add_argument("--wait", type=seconds, default=_WAIT_S, metavar="TIME", help="for the node (5m)")
        parser.add_argument(
            "--node-config",
            type=Path,
            default=SYSTEM_FILE,
            metavar="FILE",
            help=f"to write; with another than {SYSTEM_FILE} you start the node, whose files go beside it",
        )
    add_json(init, join)


def _wishes(arguments: argparse.Namespace) -> Wishes:
    disks = tuple(Path(os.path.abspath(each)) for given in arguments.disks for each in given)
    file = Path(os.path.abspath(arguments.node_config))
    return Wishes(file, disks, arguments.name, arguments.address or "", arguments.zone or "")


def _init(arguments: argparse.Namespace) -> int:
    wishes = _wishes(arguments)
    if arguments.existing:
        if arguments.policy or arguments.cluster_name:
            raise ConfigError("--existing keeps the cluster's name and policy: see `wormfs policy set`")
        before = wishes.file.read_bytes() if wishes.file.exists() else b""
        draft = init_existing(wishes)
        is_changed = wishes.file.read_bytes() != before
    else:
        policy = "+".join(map(str, arguments.policy or ()))
        draft, is_changed = init_server(wishes, cluster_name=arguments.cluster_name, policy=policy), False
    server = _Started(draft, arguments, again=is_changed)
    if (known := server.wait_online()) is None:
        return server.tell_how_to_start()
    request = enrollment_pb2.CreateTokenRequest(
        kind=enrollment_pb2.MACHINE_KIND_NODE, valid_s=_TOKEN_S, reusable=True
    )
    token = call_master(server.target(), m.ENROLLMENT_CREATE_TOKEN, request, patience_s=_CALL_S)
    join = f"wormfs join {token.text} --disks FOLDER..."
    return report(
        arguments,
        server.plain(known) | {"token": token.text, "join": join},
        server.headline(known, "serves"),
        *(
            [f"web page   {page}  (`wormfs user add NAME --role admin` makes a login)"]
            if (page := _page(draft.config))
            else []
        ),
        "mount      mkdir -p /mnt/wormfs && wormfs mount /mnt/wormfs --hard",
        f"more servers, until {time_text(token.token.until_ns)}; run this on each:",
        f"  {join}",
    )


def _join(arguments: argparse.Namespace) -> int:
    token = parse_token(take_secret(arguments.token, "join token"))
    servers = arguments.cluster or token.addresses
    if not servers:
        raise ConfigError("this token has no addresses: name a server with --cluster HOST")
    draft = join_server(_wishes(arguments), token, servers, arguments.replace)
    server = _Started(draft, arguments)
    if (known := server.wait_online()) is None:
        return server.tell_how_to_start()
    lines = [server.headline(known, "has joined")]
    if arguments.replace:
        request = servers_pb2.RemoveNodeRequest(name=arguments.replace, successor=draft.config.name)
        job = call_master(server.target(), m.SERVERS_REMOVE_NODE, request, patience_s=_CALL_S).job
        if not owner_of(arguments.replace):
            print(ca_key_warning(f"the former server {escaped(arguments.replace)}"), file=sys.stderr)
        if job.number:
            lines.append(f"the chunks of {arguments.replace} are being rebuilt: `wormfs status` says how far")
    layout = server.wait_settled()
    holders = [each.server for each in layout.layout.members if each.votes and layout.layout.in_etcd]
    if holders:
        lines.append(f"the metadata is on {', '.join(sorted(holders))}")
    elif not layout.layout.in_etcd:
        master = next(node.name for node in known.nodes if node.master)
        lines.append(f"the metadata is on {master} alone; it moves to etcd when there are three servers")
    report(arguments, server.plain(known) | {"metadata_servers": sorted(holders)}, *map(escaped, lines))
    if layout.problem:
        raise WormError(f"{layout.problem}: mend that, and restart wormfs-node there")
    return 0


def _page(config: NodeConfig) -> str:
    if not config.admin.listen:
        return ""
    return (
        f"https://{addresses.joined(split_address(config.address)[0], split_address(config.admin.listen)[1])}"
    )


class _Started:
    """A server whose configuration is written. Its service is started, if systemd runs it."""

    def __init__(self, draft: ConfigDraft, arguments: argparse.Namespace, *, again: bool = False) -> None:
        self._config, self._arguments = draft.config, arguments
        self._service = NodeUnit(draft.file)
        self._until_s = time.monotonic() + arguments.wait
        self._needs_start = again and not self._service.is_managed
        for note in draft.notes:
            print(f"wormfs: {escaped(note)}", file=sys.stderr)
        self._fstab = warn_of_mounts(draft.config.disks)
        if self._service.is_managed:
            self._service.start(again=again)

    def target(self) -> Target:
        """The cluster, through this node or any other."""
        use_own_identity(self._config)
        others = known_servers(self._config.security_folder) if self._config.security_folder else ()
        return Target(tuple(dict.fromkeys((self._config.address, *others))), _CALL_S)

    def wait_online(self) -> cluster_pb2.ClusterMap | None:
        """The master's map with this node online. None: the admin must start the node. Raises WormError."""
        found: list[cluster_pb2.ClusterMap] = []

        def lacking() -> str:
            if failure := self._service.failure():
                raise WormError(f"the node has not started: {failure}")
            found[:] = [master_map(self.target())]
            own = [node for node in found[0].nodes if node.name == self._config.name and node.online]
            return "" if own and self._config.address in own[0].addresses else "the node is not online"

        if self._needs_start or not (self._service.is_managed or is_served(self._config)):
            return None
        self._wait(lacking, is_shown=False)
        return found[0]

    def wait_settled(self) -> servers_pb2.LayoutReply:
        """The layout, once the master has nothing left to change. Raises WormError."""
        found: list[servers_pb2.LayoutReply] = []

        def activity() -> str:
            found[:] = [call_master(self.target(), m.SERVERS_GET_LAYOUT, servers_pb2.GetLayoutRequest())]
            return found[0].activity

        self._wait(activity, is_shown=not self._arguments.json)
        return found[0]

    def _wait(self, lacking: Callable[[], str], *, is_shown: bool) -> None:
        said = set()
        for _ in polls(self._until_s - time.monotonic(), _PAUSE_S):
            try:
                if not (what := lacking()):
                    return
                if is_shown and what not in said:
                    said.add(what)
                    print(f"{escaped(what)} ...", file=sys.stderr)
            except (UnavailableError, NotPermittedError) as error:  # the first start makes the identity
                what = error.message
        raise DeadlineError(f"not done yet ({what}): it goes on; run this command again to wait")

    def tell_how_to_start(self) -> int:
        """For a node that systemd does not run."""
        start = self._service.start_command
        plain = {"name": self._config.name, "online": False, "start": start} | self._fstab
        verb = "restart" if self._needs_start else "start"
        text = f"{verb} the node with `{start}`; when it runs, run this command again"
        return report(self._arguments, plain, text)

    def plain(self, known: cluster_pb2.ClusterMap) -> dict[str, object]:
        """For --json."""
        config = self._config
        found = {"name": config.name, "online": True, "address": config.address, "page": _page(config)}
        return found | {"cluster": known.name, "cluster_id": known.cluster_id} | self._fstab

    def headline(self, known: cluster_pb2.ClusterMap, verb: str) -> str:
        """The first line of the result."""
        disks = counted(len(self._config.disks), "disk")
        return f"{self._config.name} {verb} cluster {known.name}, with {disks}, at {self._config.address}"
