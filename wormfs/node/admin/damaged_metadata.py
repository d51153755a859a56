"""Which servers have found damage in their metadata, according to their heartbeats."""

from collections.abc import Iterator

from wormfs.master.nodes import Nodes
from wormfs.node.admin.problems import Grade, Problem


def damaged_metadata(nodes: Nodes) -> Iterator[Problem]:
    """These are notes, because the servers repair the damage by themselves."""
    for node in nodes.trusted():
        if node.online and (found := nodes.metadata_damage.get(node.number)):
            text = f"{node.name} found damaged metadata within the last day ({found})"
            remedy = "it repairs that by itself; check the disk, and replace it if this recurs"
            yield Problem(Grade.NOTE, text, remedy, "MetadataDamaged", node.name)
