"""Adds capabilities to the stripes that the master shows to identities bound to shares.

A *foreign* pack was not written for the share of some of its files, so it may hold bytes from outside of it.
Identities of the share get no capability for such a pack. Lists tell the compactor which files to pack
anew. They are in memory only: after a change of master, the next request fills them again.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from wormfs.core.auth.access import Principal
from wormfs.core.auth.capabilities import check, issue, key_in_use
from wormfs.core.auth.rights import CapabilityKey, ShareGrant
from wormfs.core.content.packs import is_foreign
from wormfs.core.errors import CapabilityError, RefusedError
from wormfs.core.model.patches import is_pack
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.shares.membership import share_with
from wormfs.core.state import StateView
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2


class WorkQueue:
    """Numbers that wait for work; each at most once, the newest first."""

    def __init__(self) -> None:
        self._numbers: dict[int, None] = {}
        self.on_added: Callable[[], None] = lambda: None

    def __bool__(self) -> bool:
        return bool(self._numbers)

    def add(self, number: int) -> None:
        """Put a number in front of all others."""
        self._numbers.pop(number, None)
        self._numbers[number] = None
        self.on_added()

    def pop(self) -> int:
        """Take the newest number; there must be one."""
        return self._numbers.popitem()[0]


class ForeignPacks:
    """The files and directories that must leave a pack of another share."""

    def __init__(self) -> None:
        self.files = WorkQueue()
        """Inodes whose packs were kept from an identity."""
        self.directories = WorkQueue()
        """Inodes of new shares, and of clones that were made in shares."""


def _is_allocated(
    view: StateView, request: metadata_pb2.AllocateStripesRequest, stripe: types_pb2.Stripe
) -> bool:
    found = view.allocations.get(stripe.stripe_id)
    return found is not None and (found.session_id, found.inode, found.disks) == (
        request.caller.session_id,
        request.inode,
        tuple(stripe.disks),
    )


class Capabilities:
    """Issues them."""

    def __init__(self, machine: Machine, nodes: Nodes, keys: Callable[[], Sequence[CapabilityKey]]) -> None:
        """`keys`: those that all nodes know."""
        self._machine = machine
        self._nodes = nodes
        self._keys = keys
        self.foreign_packs = ForeignPacks()

    def add_to(self, reply: Any, principal: Principal, request: Any) -> None:
        """Let the principal use the chunks of all stripes in the reply."""
        match reply:
            case metadata_pb2.AllocateStripesReply():
                # A repeated request gets the stored reply: of any request, if the client uses a number twice.
                stripes = self._machine.read(
                    lambda state: [each for each in reply.stripes if _is_allocated(state, request, each)]
                )
                self._issue(principal, request.inode, stripes, write=True, share=request.pack.share)
            case metadata_pb2.FileMapReply():
                self._issue(principal, reply.attributes.inode, reply.stripes)
            case filesystem_pb2.ReadDirReply():
                self._issue_for_listing(principal, reply)
            case filesystem_pb2.AttrReply():
                self._issue_for_listing(principal, reply.page)
            case metadata_pb2.ReadTreeReply():
                for listing in reply.listings:
                    self._issue_for_listing(principal, listing.page)

    def may_write(self, identity: str, grants: Mapping[int, ShareGrant], stripe: types_pb2.Stripe) -> bool:
        """Whether the capability of a pack shows that it was allocated to this identity."""
        first_chunk = 0, next(iter(stripe.disks), 0)
        try:
            check(
                self._keys(),
                identity,
                grants,
                stripe.file,
                stripe.stripe_id,
                stripe.capability,
                write=first_chunk,
            )
        except CapabilityError:
            return False
        return True

    def _issue_for_listing(self, principal: Principal, listing: filesystem_pb2.ReadDirReply) -> None:
        for entry in listing.entries:
            try:
                self._issue(principal, entry.inode, entry.stripes)
            except RefusedError:  # only a program that opens this file gets the error
                for content in ("stripes", "patches", "extents"):
                    entry.ClearField(content)

    def _issue(
        self,
        principal: Principal,
        inode: int,
        stripes: Iterable[types_pb2.Stripe],
        *,
        write: bool = False,
        share: int = 0,
    ) -> None:
        """`share`: that of a pack, whose `inode` need not exist."""
        stripes = tuple(stripes)
        keys = self._keys()
        if not stripes or not keys:
            return
        identity, key, hosted = principal.short, key_in_use(keys), self._nodes.hosted
        share = share or self._machine.read(lambda state: share_with(state, inode))
        for stripe in stripes:
            if is_pack(stripe.index) and self._is_foreign(inode, stripe.stripe_id):
                if inode >= MADE_UP:  # a snapshot is never packed anew
                    raise RefusedError.about(
                        inode, "is packed with files of others: ask an administrator for it"
                    )
                self.foreign_packs.files.add(inode)
                continue
            file, disks = (inode, stripe.disks) if write else (stripe.file or inode, ())
            hosts = [hosted.get(disk, "") for disk in stripe.disks] if hosted else ()
            stripe.capability = issue(key, identity, share, file, stripe.stripe_id, disks=disks, hosts=hosts)

    def _is_foreign(self, inode: int, stripe_id: int) -> bool:
        def look(view: StateView) -> bool:
            row = view.inodes.get(inode)
            return row is None or is_foreign(view, row, stripe_id)

        return self._machine.read(look)
