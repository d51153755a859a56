"""Keeps the new format (state/schema.py) away from the programs of release 0.3.0.

Such a node would stop at the first new event. Such a mount would read the old bytes under patches, and
compressed bytes as data.
"""

from collections.abc import Iterable

from wormfs.core.errors import NotSupportedError
from wormfs.core.events import Event, InlineXattrsUsed, RetentionEvent
from wormfs.master.admission import SessionAdmission
from wormfs.master.nodes import Nodes
from wormfs.master.without_acls import hide_acls
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, slices_pb2, types_pb2


class FormatGate:
    """Decides whether the cluster may use the format of overlays and packs."""

    def __init__(self, machine: Machine, nodes: Nodes, admission: SessionAdmission) -> None:
        self._machine = machine
        self._nodes = nodes
        self._notes = admission.notes
        machine.gate_events(self._check_events)

    def _check_events(self, events: Iterable[Event]) -> None:
        """Refuse the first use of ACLs or retention while a node may run release 0.4.0, which would stop."""
        if any(isinstance(event, InlineXattrsUsed) for event in events) and not self._nodes.have_one_version:
            raise NotSupportedError(
                "a node may run an older program, which knows neither ACLs nor file capabilities: "
                "start and upgrade all nodes first"
            )
        if (
            any(isinstance(event, RetentionEvent) for event in events)
            and not self._machine.keeper.state.retention.is_used
            and not self._nodes.have_one_version
        ):
            raise NotSupportedError(
                "a node may run an older program, which knows no retention: upgrade all first"
            )

    @property
    def is_open(self) -> bool:
        """Whether all nodes and all mounts know the new format."""
        return self._nodes_know() and all(notes.reads_patches for notes in self._notes.values())

    def _nodes_know(self) -> bool:
        return self._machine.read(lambda state: state.content.new_format_used) or self._nodes.have_one_version

    def require(self, feature: str, *, of_mounts: bool = True) -> None:
        """Raise NotSupportedError while older nodes or mounts may be there. `feature`: a plural noun.

        `of_mounts=False`: the feature does no harm to older mounts.
        """
        if not (self.is_open if of_mounts else self._nodes_know()):
            raise NotSupportedError(
                f"a node or a mount may run an older program, which knows no {feature}: upgrade all first"
            )

    def check_commit(self, request: metadata_pb2.CommitWriteRequest) -> None:
        """As `require`, for a commit with an overlay."""
        if not self._machine.remembered(request):
            self.require("overlays")

    def check_append(self, request: slices_pb2.AppendSlicesRequest) -> None:
        """As `require`, for joined files. Mounts of release 0.4.0 read them, but its nodes lack the event."""
        if not self._machine.remembered(request):
            self.require("joined files")
            # After a failover the version of the dead node is unknown. That must not make uploads copy.
            were_known = self._machine.read(lambda state: state.content.joins_used)
            if self._nodes.is_upgrading or not (were_known or self._nodes.have_one_version):
                raise NotSupportedError("a node may run an older program, which knows no joined files")

    @property
    def _has_acls(self) -> bool:
        return self._machine.keeper.identity.inodes.inline_xattrs_used

    def hosts_without_acls(self) -> list[str]:
        """The host of each session that gets narrowed modes."""
        older = [notes for notes in self._notes.values() if not notes.knows_acls]
        return [notes.label.partition(":")[0] for notes in older] if self._has_acls else []

    def narrow_modes(self, session: int, reply: object) -> None:
        """Let no client that ignores ACLs gain access by that."""
        notes = self._notes.get(session)
        if notes is not None and not notes.knows_acls and self._has_acls:
            hide_acls(reply)

    def check_reply(self, session: int, reply: object) -> None:
        """Keep content in the new format from an older mount, which connected later.

        Raises NotSupportedError for a map with such content. Listings lose it: the mount then asks for maps.
        """
        notes = self._notes.get(session)
        if notes is None or notes.reads_patches:
            return
        match reply:
            case metadata_pb2.FileMapReply() if reply.patches or _has_new_stripes(reply.stripes):
                what = "overlays" if reply.patches else "stripes in a newer format"
                raise NotSupportedError(
                    f"inode {reply.attributes.inode} has {what}: upgrade the program, which is too old"
                )
            case filesystem_pb2.ReadDirReply():
                _leave_out_new_stripes(reply)
            case metadata_pb2.ReadTreeReply():
                for listing in reply.listings:
                    _leave_out_new_stripes(listing.page)


def _has_new_stripes(stripes: Iterable[types_pb2.Stripe]) -> bool:
    return any(stripe.compressed_bytes for stripe in stripes)


def _leave_out_new_stripes(page: filesystem_pb2.ReadDirReply) -> None:
    for entry in page.entries:
        if _has_new_stripes(entry.stripes):
            entry.has_content = False
            entry.ClearField("stripes")
            entry.ClearField("extents")
