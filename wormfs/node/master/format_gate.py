"""Keeps the new format (state/schema.py) away from the programs of release 0.3.0.

Such a node would stop at the first new event. Such a mount would read the old bytes under patches.
"""

from wormfs.core.errors import NotSupportedError
from wormfs.metadata.master.machine import Machine
from wormfs.node.master.admission import SessionAdmission
from wormfs.node.master.nodes import Nodes
from wormfs.rpc.v1 import metadata_pb2


class FormatGate:
    """See the module."""

    def __init__(self, machine: Machine, nodes: Nodes, admission: SessionAdmission) -> None:
        self._machine = machine
        self._nodes = nodes
        self._notes = admission.notes

    @property
    def is_open(self) -> bool:
        """Whether all nodes and all mounts know the new format."""
        used = self._machine.read(lambda state: state.content.new_format_used)
        nodes_know = used or self._nodes.have_one_version
        return nodes_know and all(notes.reads_patches for notes in self._notes.values())

    def require(self, feature: str) -> None:
        """Raise NotSupportedError while older mounts or nodes may be there. `feature`: a plural noun."""
        if not self.is_open:
            raise NotSupportedError(
                f"a node or a mount may run an older program, which knows no {feature}: upgrade all first"
            )

    def check_commit(self, request: metadata_pb2.CommitWriteRequest) -> None:
        """As `require`, for a commit with an overlay."""
        if not self._machine.remembered(request):
            self.require("overlays")

    def check_reply(self, session: int, reply: object) -> None:
        """Raise NotSupportedError if a map with patches is for an older mount, which connected later."""
        if not isinstance(reply, metadata_pb2.FileMapReply) or not reply.patches:
            return
        notes, inode = self._notes.get(session), reply.attributes.inode
        if notes is not None and not notes.reads_patches:
            raise NotSupportedError(f"inode {inode} has overlays: upgrade the program, which is too old")
