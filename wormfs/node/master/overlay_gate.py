"""Keeps overlays away from older programs, which would read the old bytes under the patches."""

from wormfs.core.errors import NotSupportedError
from wormfs.metadata.master.machine import Machine
from wormfs.node.master.admission import SessionAdmission
from wormfs.node.master.nodes import Nodes
from wormfs.rpc.v1 import metadata_pb2


class OverlayGate:
    """See the module."""

    def __init__(self, machine: Machine, nodes: Nodes, admission: SessionAdmission) -> None:
        self._machine = machine
        self._nodes = nodes
        self._notes = admission.notes

    def check_commit(self, request: metadata_pb2.CommitWriteRequest) -> None:
        """Raise NotSupportedError for an overlay while older mounts or nodes may be there."""
        used = self._machine.read(lambda state: state.content.overlays_used)
        nodes_know = used or self._nodes.have_one_version
        mounts_know = all(notes.reads_patches for notes in self._notes.values())
        if not (nodes_know and mounts_know) and not self._machine.remembered(request):
            raise NotSupportedError("a node or a mount may run an older program, which knows no overlays")

    def check_reply(self, session: int, reply: object) -> None:
        """Raise NotSupportedError if a map with patches is for an older mount, which connected later."""
        if not isinstance(reply, metadata_pb2.FileMapReply) or not reply.patches:
            return
        notes, inode = self._notes.get(session), reply.attributes.inode
        if notes is not None and not notes.reads_patches:
            raise NotSupportedError(f"inode {inode} has overlays: upgrade the program, which is too old")
