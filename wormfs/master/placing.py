"""Places new stripes for the master. When too few disks are online, it waits a short time for more."""

from collections.abc import Iterable
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from math import inf
from random import Random
from typing import cast

import trio

from wormfs.codec.erasure import codec_for
from wormfs.core.auth.access import Permission
from wormfs.core.content.packs import is_weakened
from wormfs.core.content.writing import decide_abandon
from wormfs.core.errors import (
    InvalidError,
    NoSpaceError,
    NotFoundError,
    NotPermittedError,
    TooFewDisksError,
)
from wormfs.core.features import Feature
from wormfs.core.limits import ALLOCATE_MAX, NUMBER_MAX, ROOT_INODE
from wormfs.core.lru import LruDict
from wormfs.core.model.records import Stripe
from wormfs.core.placement.new_stripes import Placement, PlacementRun, in_runs, new_k, place_stripes
from wormfs.core.shares.share_keys import is_encrypted, newest_key
from wormfs.core.types import Policy
from wormfs.master.admission import SessionAdmission
from wormfs.master.format_gate import FormatGate
from wormfs.master.nodes import Nodes
from wormfs.master.unpaid import UnpaidShares
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations import content
from wormfs.metadata.state.convert import stripe_message
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.system.retry import retry

PATIENCE_S = 8.0
"""How long to wait after the last disk went offline. Restarted servers are back sooner.

The time does not start anew with each request: a file needs many, and its writer would wait for each.
"""
GONE_S = 60.0
"""A disk that is offline for so long has taken no chunk lately, and may never return."""
RUNS_MAX = 4096
ALLOCATED_MAX = 20_000
"""How many stripes a session may have allocated, and not committed. Mounts have some dozens for each file."""
NEARLY_FULL_BYTES = 1 << 30
"""A writer can fill so much of a disk before the master learns of it."""
FULL_S = 1.5
"""So long after a writer has found a disk full, a heartbeat has told the master what space it has."""
_PAUSE_S = 0.1


def disks_expected_s(nodes: Nodes) -> float:
    """How much longer writers and readers wait for disks that are offline."""
    return max(0.0, max(nodes.offline().values(), default=-inf) + PATIENCE_S - trio.current_time())


def lacks_disks(nodes: Nodes, policies: Iterable[Policy]) -> bool:
    """Whether so many disks are offline that stripes of some policy may be impossible to read or write."""
    offline = len(nodes.offline())
    if not offline:
        return False
    online = sum(disk.online for disk in nodes.views())
    return any(offline > policy.m or online <= policy.m for policy in policies)


def is_outdated(nodes: Nodes, stripe: types_pb2.Stripe) -> bool:
    """Whether an uncommitted stripe must be stored again: a disk of it is forgotten, or too many are gone.

    A hard mount may commit a day after it has stored. Drains and repair move only committed stripes.
    """
    absent = {disk for disk in stripe.disks if not nodes.is_online(disk)}
    if not absent:
        return False
    try:
        for disk in absent:
            nodes.node_of(disk)
    except NotFoundError:
        return True
    return len(absent & nodes.offline(GONE_S).keys()) > stripe.m


class DiskSupply(Enum):
    """What the disks with space offer a new stripe."""

    NONE = auto()
    WEAK = auto()  # it would be narrower or less safe than on a healthy cluster
    SOUND = auto()


def disk_supply(machine: Machine, nodes: Nodes, policy: int, share: int) -> DiskSupply:
    """For a stripe of the policy and the share with these numbers."""
    views = nodes.views(hosted=bool(machine.read(partial(newest_key, share=share))))
    if new_k(views, wanted := machine.cluster.policies[policy]) < 1:
        return DiskSupply.NONE
    return DiskSupply.WEAK if is_weakened(views, wanted) else DiskSupply.SOUND


def may_stay(nodes: Nodes, stripe: Stripe, suspects: Iterable[int] = ()) -> bool:
    """Whether all disks of a stripe would take new chunks, if they had space."""
    views = nodes.views(hosted=True)
    sound = {disk.number for disk in views if disk.online and not disk.suspect and disk.weight}
    return sound.difference(suspects).issuperset(stripe.disks)


def wastes_last_space(
    nodes: Nodes, policy: Policy, stripe: types_pb2.Stripe, suspects: Iterable[int], *, hosted: bool
) -> bool:
    """Whether a stripe is narrow for lack of space, and its extra parity would fill a nearly full disk.

    `suspects`: the disks that the writer avoids for another reason than space.
    """
    views = nodes.views(hosted=hosted) if stripe.k < policy.k else []
    short = {disk.number for disk in views if disk.online and disk.free_bytes < NEARLY_FULL_BYTES}
    if short.isdisjoint(stripe.disks):
        return False
    sound = [disk for disk in nodes.views(suspects, hosted=hosted) if not disk.suspect]
    return new_k([replace(disk, free_bytes=NUMBER_MAX) for disk in sound], policy) > stripe.k


def _replaced(state: SqliteState, request: metadata_pb2.AllocateStripesRequest) -> Stripe | None:
    inode, stripe_id = min(request.inode, NUMBER_MAX), min(request.pack.replaces, NUMBER_MAX)
    owners = state.content.owners(stripe_id, 1)
    return owners[0].stripe if owners else state.content.stripe_by_id(inode, stripe_id)


def place_over(
    nodes: Nodes, old: Stripe | None, request: metadata_pb2.AllocateStripesRequest
) -> list[types_pb2.Stripe]:
    """As `place`, on the disks of a stripe that a move frees. Only the nodes know if their reserves take it.

    Raises NoSpaceError.
    """
    if old is None or not may_stay(nodes, old, request.suspect_disks):
        raise NoSpaceError(f"the disks of stripe {request.pack.replaces} cannot take its live bytes now")
    codec = stripe_message(old).codec
    return [types_pb2.Stripe(codec=codec, k=old.k, m=old.m, disks=old.disks) for _ in range(request.count)]


async def place(
    nodes: Nodes,
    policy: Policy,
    request: metadata_pb2.AllocateStripesRequest,
    random: Random,
    *,
    runs: LruDict[int, PlacementRun] | None = None,
    hosted: bool = False,
) -> list[types_pb2.Stripe]:
    """Codec, k, m and disks of the requested stripes. `hosted`: they may go to hosted disks.

    `runs`: by inode, of the files that were placed last; the caller only keeps it.

    Raises NoSpaceError, and TooFewDisksError when there have been too few disks for PATIENCE_S.
    """

    async def attempt() -> list[Placement]:
        disks = nodes.views(request.suspect_disks, hosted=hosted)
        drawn = place_stripes(disks, policy, request.count, random)
        if runs is None or (request.HasField("pack") and not request.pack.for_file):
            return drawn  # packs are read at random, which all disks should share
        placements, run = in_runs(drawn, runs.pop(request.inode, None), disks, policy)
        if run is not None:
            runs.put(request.inode, run)
        return placements

    def failed(error: TooFewDisksError) -> None:
        if not disks_expected_s(nodes):
            raise error

    placements = await retry(attempt, on=TooFewDisksError, pause_s=_PAUSE_S, failed=failed)
    return [
        types_pb2.Stripe(
            codec=types_pb2.Codec.Name(codec_for(policy.codec, placement.k)),
            k=placement.k,
            m=placement.m,
            disks=placement.disks,
        )
        for placement in placements
    ]


class StripeAllocator:
    """Gives sessions the ids and the disks of new stripes."""

    def __init__(
        self,
        admission: SessionAdmission,
        nodes: Nodes,
        formats: FormatGate,
        unpaid: UnpaidShares,
        random: Random,
    ) -> None:
        self._machine = admission.machine
        self._admission = admission
        self._nodes = nodes
        self._formats = formats
        self._unpaid = unpaid
        self._random = random
        self._runs = LruDict[int, PlacementRun](RUNS_MAX)

    async def allocate(
        self, context: RequestContext, request: metadata_pb2.AllocateStripesRequest, _: DataBuffer | None
    ) -> metadata_pb2.AllocateStripesReply:
        """AllocateStripes."""
        await self._admission.admit(request.caller.session_id, context.connection)
        content.ALLOCATE_STRIPES.check_real(request)
        if not 1 <= request.count <= ALLOCATE_MAX:
            raise InvalidError(f"between 1 and {ALLOCATE_MAX} stripes can be allocated at once")
        if request.pack.for_objects or (request.HasField("pack") and context.principal.grants is not None):
            self._formats.require(Feature.PACKS)
        if Permission.SERVE not in context.principal.permissions:  # maintenance goes on in read-only shares
            self._unpaid.check(content.ALLOCATE_STRIPES, request)
            if request.pack.replaces:
                raise NotPermittedError("only the cluster's nodes may use the reserve of a disk")
        outcome = self._machine.remembered(request)
        if outcome is None:
            self._check_allocated(request.caller.session_id, request.count)
            if notes := self._admission.notes.get(request.caller.session_id):
                request.abandoned.extend(notes.left_stripes)
                notes.left_stripes = []
            number, policy, inode = self._placed_as(request)
            if request.pack.replaces:
                old = self._machine.read(partial(_replaced, request=request))
                placed = place_over(self._nodes, old, request)
            else:
                placed = await self._place(policy, request, hosted=self.is_hosted(inode))
            for stripe in placed:
                stripe.policy = number
            try:  # a retry may have been served while this request waited for disks
                outcome = self._machine.remembered(request) or self._machine.allocate(request, placed)
            except NoSpaceError as error:
                if await self._admission.space_waits.for_metadata(error, request.caller):
                    return await self.allocate(context, request, None)
                raise
        reply = cast("metadata_pb2.AllocateStripesReply", outcome.reply)
        settings = self._machine.read(lambda state: state.space_settings.own(request.inode))
        reply.compress = settings.compression == "zstd"
        return reply

    async def _place(
        self, policy: Policy, request: metadata_pb2.AllocateStripesRequest, *, hosted: bool
    ) -> list[types_pb2.Stripe]:
        def abandon() -> None:
            """The chunks of failed attempts may be what fills the disks."""
            if ids := request.abandoned:
                self._machine.change(
                    partial(decide_abandon, session_id=request.caller.session_id, stripe_ids=ids)
                )

        known_s = trio.current_time() + FULL_S

        async def attempt() -> list[types_pb2.Stripe]:
            if trio.current_time() >= known_s:
                request.suspect_disks[:] = set(request.suspect_disks).difference(request.full_disks)
            try:
                return await place(self._nodes, policy, request, self._random, runs=self._runs, hosted=hosted)
            except NoSpaceError:
                abandon()
                raise

        def is_wasteful(placed: list[types_pb2.Stripe]) -> bool:
            faulty = set(request.suspect_disks).difference(request.full_disks)
            wastes = wastes_last_space(self._nodes, policy, placed[0], faulty, hosted=hosted)
            if wastes:
                abandon()
            return wastes

        return await self._admission.space_waits.for_disks(attempt, request.caller, is_wasteful)

    def _placed_as(self, request: metadata_pb2.AllocateStripesRequest) -> tuple[int, Policy, int]:
        """The number and the policy of new stripes, and an inode of their share."""
        if not request.HasField("pack"):
            return *self._machine.cluster.file_policy(request.inode), request.inode
        policy = self._machine.cluster.policies.get(request.pack.policy)
        if policy is None or not request.inode:
            raise InvalidError("packs need a known policy, and an inode number to name their chunks")
        share = self._machine.read(lambda state: state.shares.all.get(request.pack.share))
        return request.pack.policy, policy, ROOT_INODE if share is None else share.inode

    def is_hosted(self, inode: int) -> bool:
        """Whether hosted disks take new chunks of a file, or of the files in a directory."""
        return bool(self._nodes.hosted) and self._machine.read(lambda state: is_encrypted(state, inode))

    def _check_allocated(self, session: int, count: int) -> None:
        """Refuse stripes to a session that has many, and does not write them: the metadata keep them all."""
        notes = self._admission.notes.get(session)
        if notes is None:
            return
        if notes.allocated + count > ALLOCATED_MAX:  # it may have committed most of them since
            notes.allocated = self._machine.read(lambda state: state.allocations.count_of(session))
            if notes.allocated + count > ALLOCATED_MAX:
                raise NoSpaceError(f"session {session} has {notes.allocated} stripes that it has not written")
        notes.allocated += count
