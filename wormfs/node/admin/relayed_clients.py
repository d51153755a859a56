"""A problem for `status`: clients that reach the master only through another node."""

from wormfs.core.wording import counted
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem

_NAMED_MAX = 3


def relayed_clients(cluster: Cluster, master: str) -> list[Problem]:
    """One problem for all of them, if there are any."""
    clients = sorted(cluster.master.sessions.relayed_identities())
    named = ", ".join(clients[:_NAMED_MAX])
    text = (
        f"{counted(len(clients), 'client')} ({named}) cannot reach the master {master}, so other nodes relay"
    )
    return (
        [Problem(Grade.DEGRADED, text, f"check the network and the firewall of {master}")] if clients else []
    )
