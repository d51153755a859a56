"""Keeps features (core/features.py) away from the nodes and clients that do not know them.

A client that knows no ACLs, such as a mount of release 0.4.0, gets narrower modes. It checks permissions by
the mode alone, and would take a mask for the permissions of the owning group.
"""

from collections.abc import Iterable
from functools import partial
from typing import Any

from wormfs.core.auth.acls import mode_behind_narrowed, mode_without_acl
from wormfs.core.errors import NotSupportedError, WormError
from wormfs.core.events import Event, InlineXattrsUsed, RetentionEvent
from wormfs.core.features import Feature, Needs, features_of_release, reported_features
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.state import StateView
from wormfs.master.admission import SessionAdmission
from wormfs.master.nodes import Nodes
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, slices_pb2, types_pb2
from wormfs.rpc.v1.filesystem_pb2 import ListXattrsReply, SetAttrRequest
from wormfs.rpc.v1.types_pb2 import Attributes


def client_features(request: metadata_pb2.OpenSessionRequest) -> frozenset[Feature]:
    """What a client knows. Features that are older than the table have flags of their own."""
    flags = dict.fromkeys(features_of_release((0, 4)), request.reads_patches) | {
        Feature.HOLES: request.reads_holes,
        Feature.SHARED_STRIPES: request.reads_shared,
        Feature.ENCRYPTION: request.reads_sealed,
        Feature.ACLS: request.knows_acls,
    }
    named = reported_features(request.features)
    return frozenset(each for each in Feature if flags.get(each, each in named))


class FormatGate:
    """Decides whether the cluster may use a feature now."""

    def __init__(self, nodes: Nodes, admission: SessionAdmission) -> None:
        self._machine = admission.machine
        self._nodes = nodes
        self._notes = admission.notes
        self._present = admission.present
        self._all_know = admission.all_know
        admission.machine.gate_events(self._check_events)

    def _check_events(self, events: Iterable[Event]) -> None:
        for event in events:
            if isinstance(event, InlineXattrsUsed):
                self.require(Feature.ACLS)
            elif isinstance(event, RetentionEvent):
                self.require(Feature.RETENTION)

    def allows(self, feature: Feature) -> bool:
        """Whether the conditions for using a feature are met."""
        return not self._obstacle(feature)

    def require(self, feature: Feature, error: type[WormError] = NotSupportedError) -> None:
        """Raise `error` unless the feature may be used."""
        if obstacle := self._obstacle(feature):
            raise error(f"{feature.description} cannot be used yet: {obstacle}")

    def _obstacle(self, feature: Feature) -> str:
        if Needs.FINALIZE in feature.needs and not self._machine.cluster.has(feature):
            return "run `wormfs upgrade finalize` first"
        if nodes := self._nodes.blocking(feature):
            return f"{', '.join(nodes)} may run an older program; start and upgrade all nodes first"
        if Needs.CLIENTS in feature.needs and not self._all_know(feature):
            return "a mount runs an older program; upgrade all that `wormfs upgrade status` names"
        return ""

    def hosts_without(self, *features: Feature) -> list[str]:
        """The host of each session that has none of these. A dormant one counts when it returns."""
        lacking = [each for each in self._present() if each.features.isdisjoint(features)]
        return [each.label.partition(":")[0] for each in lacking]

    def check_write(self, request: object) -> None:
        """As `require`, for a change of a file's content. The retry of an applied change passes."""
        needed: tuple[Feature, ...]
        match request:
            case metadata_pb2.CommitWriteRequest() if request.patches:
                needed = (Feature.OVERLAYS,)
            case slices_pb2.AppendSlicesRequest():  # clients read joined files as overlays
                needed = (Feature.JOINED_FILES, Feature.OVERLAYS)
            case metadata_pb2.ShareRangeRequest():
                needed = (Feature.SHARED_STRIPES,)
            case metadata_pb2.PunchHoleRequest() if request.length_bytes:
                needed = (Feature.HOLES,)
            case _:
                return
        if not self._machine.remembered(request):
            for feature in needed:
                self.require(feature)

    @property
    def _has_acls(self) -> bool:
        return self._machine.keeper.identity.inodes.inline_xattrs_used

    def hosts_without_acls(self) -> list[str]:
        """The host of each older client that gets narrowed modes. A newer one has asked for them."""
        return self.hosts_without(Feature.ACLS, Feature.FEATURE_TABLE) if self._has_acls else []

    def _sees_narrowed_modes(self, session: int) -> bool:
        notes = self._notes.get(session)
        return notes is not None and Feature.ACLS not in notes.features and self._has_acls

    def narrow_modes(self, session: int, reply: object) -> None:
        """Let no client that ignores ACLs gain access by that."""
        if self._sees_narrowed_modes(session):
            hide_acls(reply)

    def widen_mode(self, session: int, request: object) -> None:
        """Let no such client take permissions away unknowingly. Execute the request without a task switch."""
        if isinstance(request, filesystem_pb2.SetAttrRequest) and self._sees_narrowed_modes(session):
            self._machine.read(partial(keep_hidden_bits, request=request))

    def check_reply(self, session: int, reply: object) -> None:
        """Keep content in the new format from an older mount, which connected later.

        Raises NotSupportedError for a map with such content. Listings lose it: the mount then asks for maps.
        """
        notes = self._notes.get(session)
        if notes is None or Feature.OVERLAYS in notes.features:
            return
        match reply:
            case metadata_pb2.FileMapReply() if reply.patches or _has_new_stripes(reply.stripes):
                what = "overlays" if reply.patches else "stripes in a newer format"
                raise NotSupportedError.about(
                    reply.attributes.inode, f"has {what}: upgrade the program, which is too old"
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


def hide_acls(message: Any) -> None:
    """Replace all ACLs in a reply by modes that allow nobody more."""
    if isinstance(message, Attributes):
        if message.inline_xattrs:
            message.mode, message.inline_xattrs = mode_without_acl(message), b""
    elif isinstance(message, ListXattrsReply):
        message.names[:] = [name for name in message.names if name not in INLINE_FIELDS]
    else:
        for field, value in message.ListFields():
            if field.message_type is not None and not field.message_type.GetOptions().map_entry:
                for part in value if field.is_repeated else (value,):
                    hide_acls(part)


def keep_hidden_bits(view: StateView, request: SetAttrRequest) -> None:
    """Add to a new mode what the narrowed mode has hidden from the client, such as the mask."""
    row = view.inodes.get(request.inode) if request.inode <= NUMBER_MAX else None
    if row is not None and row.inline_xattrs and request.HasField("mode"):
        request.mode = mode_behind_narrowed(row, request.mode)
