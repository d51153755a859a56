"""Lists and changes the settings of the whole cluster."""

from collections.abc import Collection, Iterator

import trio

from wormfs.audit.records import RecordKind
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import InvalidError
from wormfs.core.features import Feature, check_enabled
from wormfs.core.wording import printable
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import config_pb2 as pb
from wormfs.settings.cluster import HIDDEN, NAMES, SECRETS, checked_name, shown

_TAKEN_S = 5.0
"""How long a change waits until the nodes have taken it. They send a heartbeat each second."""
_LOOK_S = 0.05
_AUDITED_MAX = 2000


@operation(m.CONFIG_LIST_CONFIG, Permission.OPERATE, audited=False)
async def list_config(cluster: Cluster, _: Principal, __: pb.ListConfigRequest) -> pb.ConfigReply:
    """All settings. Viewers may not ask: every client is one, and the settings name people and groups."""
    return _listing(cluster, {*NAMES, *cluster.machine.cluster.settings})


@operation(m.CONFIG_CHANGE_CONFIG, Permission.ADMINISTER)
async def change_config(
    cluster: Cluster, principal: Principal, request: pb.ChangeConfigRequest
) -> pb.ConfigReply:
    """Set and remove settings, all or none. Raises ConfigError, InvalidError, NotSupportedError."""
    machine, keys = cluster.machine, cluster.master.share_keys
    check_enabled(Feature.CLUSTER_CONFIG, cluster.nodes.map().features)
    changed = {checked_name(each.name): each.value for each in request.set}
    removed = {name if name in machine.cluster.settings else checked_name(name) for name in request.remove}
    if not 0 < len({*changed, *removed}) == len(request.set) + len(request.remove):
        raise InvalidError("name one setting or more, and each of them only once")
    if any(changed.get(name) for name in SECRETS):
        keys.config.check(changed, removed)  # bad input must not make a cluster key
        await keys.ensure_cluster_key()
    keys.config.change(changed, removed)
    await machine.log.wait_durable(machine.sequence)
    for name, text in changed.items():
        value = HIDDEN if name in SECRETS else printable(" ".join(text.split()), _AUDITED_MAX)
        cluster.trail.add(RecordKind.ADMIN, principal, f"set {name} to {value}", "")
    with trio.move_on_after(_TAKEN_S):
        while _unconfirmed(cluster, online_only=True):  # noqa: ASYNC110 - heartbeats tell
            await trio.sleep(_LOOK_S)
    return _listing(cluster, {*changed, *removed})


def config_problems(cluster: Cluster) -> Iterator[Problem]:
    """For the status: the nodes whose own settings do not fit those of the cluster."""
    for node, report in _reports(cluster):
        if report.problems:  # their texts may have values, which viewers must not see
            text = f"{node} does not use some settings of the cluster, because they conflict with its own"
            yield Problem(Grade.NOTE, text, "`wormfs config list` says why")


def _reports(cluster: Cluster) -> list[tuple[str, pb.ConfigReport]]:
    """The last one of each node that this master has heard, by the node's name."""
    nodes = cluster.nodes
    found = ((node.name, nodes.config_reports.get(node.number)) for node in nodes.trusted())
    return sorted(((name, report) for name, report in found if report is not None), key=lambda each: each[0])


def _unconfirmed(cluster: Cluster, *, online_only: bool = False) -> list[str]:
    version = cluster.master.share_keys.config.copy().version
    current = {name for name, report in _reports(cluster) if report.version == version}
    nodes = (node for node in cluster.nodes.trusted() if node.online or not online_only)
    return sorted(node.name for node in nodes if node.name not in current)


def _listing(cluster: Cluster, names: Collection[str]) -> pb.ConfigReply:
    reply, stored = pb.ConfigReply(unconfirmed=_unconfirmed(cluster)), cluster.machine.cluster.settings
    settings = {}
    for name in sorted(names):
        if (row := stored.get(name)) is not None:
            value = HIDDEN if row.encrypted else row.text
        else:
            value = shown(name) if name in NAMES else ""
        settings[name] = reply.settings.add(name=name, value=value, is_set=row is not None)
    for node, report in _reports(cluster):
        reply.problems.extend(f"{node}: {problem}" for problem in report.problems)
        for each in report.overrides:
            if each.name in settings:
                settings[each.name].overrides.add(
                    node=node, name=each.name, value=each.value, source=each.source
                )
    for name in cluster.master.share_keys.config.copy().unreadable:
        reply.problems.append(f"the master cannot decrypt {name}: run `wormfs keys import` on its server")
    return reply
