"""Finds the nodes that run on one machine. Pure.

Nodes with the same boot id share a kernel. But the boot id changes at a restart, and a node that is offline
still has the old one. So only nodes that are online are compared, and the others keep what was found before.

While all nodes that are online share one kernel, nothing changes. Either the other machines are away, or the
whole cluster is a trial on one machine, whose nodes stand for servers.
"""

from collections import defaultdict
from collections.abc import Mapping


def found_machines(before: Mapping[int, int], kernels: Mapping[int, str]) -> dict[int, int]:
    """By node, a number that the nodes of one machine share; 0 for a node that was found with no other.

    `before`: the last result, for all nodes. `kernels`: the boot ids of the trusted nodes that are online.
    """
    groups: defaultdict[str, list[int]] = defaultdict(list)
    for node, kernel in sorted(kernels.items()):
        if kernel:
            groups[kernel].append(node)
    found, taken = dict(before), set[int]()
    if len(groups) < 2:
        return found
    # The largest group keeps the number that a node has left by moving to another machine.
    for nodes in sorted(groups.values(), key=len, reverse=True):
        kept = sorted({before[node] for node in nodes} - taken - {0})
        machine = kept[0] if kept else max(found.values()) + 1 if len(nodes) > 1 else 0
        taken.add(machine)
        found.update(dict.fromkeys(nodes, machine))
    return found
