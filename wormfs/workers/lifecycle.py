"""Applies the lifecycle rules of buckets. It deletes as a client does, so retention and leases hold."""

import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio

from wormfs.core.errors import ConditionError, NotMasterError, NotPermittedError, S3Error, WormError
from wormfs.core.model.records import Share
from wormfs.core.objects.lifecycle import Expiry, parse_lifecycle
from wormfs.core.objects.listing import Listed, ListingKind, ListingPage, Query, list_page
from wormfs.core.objects.records import DOCUMENT_XATTRS
from wormfs.core.objects.tree import BucketTree
from wormfs.core.state import StateView
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.objects import DELETE_OBJECTS, DELETIONS_MAX, UPDATE_OBJECT
from wormfs.rpc.v1 import objects_pb2 as pb
from wormfs.security.clock_jump import deletion_time_ns
from wormfs.system.worker import Worker, item

log = logging.getLogger(__name__)
_ROUNDS_PER_DAY = 24
_REST_FACTOR = 7
"""The scan uses at most an eighth of the master's time."""


class Lifecycle:
    """Scans the buckets that have rules, once an hour."""

    def __init__(self, machine: Machine, master: MasterService, day_s: float) -> None:
        self._machine, self._master, self._day_s = machine, master, day_s
        self._began = machine.now_ns(), trio.current_time()
        self._removed = 0

    async def run(self) -> None:
        """Until cancelled."""
        worker = Worker(
            "lifecycle",
            "expires S3 objects and stale uploads, and makes transitions",
            log,
            progress=lambda: f"{self._removed} removed",
        )
        await worker.run(self._round, self._day_s / _ROUNDS_PER_DAY)

    def _now_ns(self) -> int:
        """A wall clock that jumps ahead during this mastership must not expire everything."""
        began_ns, began_s = self._began
        now_ns = deletion_time_ns(self._machine.now_ns())
        return min(now_ns, began_ns + int((trio.current_time() - began_s) * 1e9))

    async def _round(self) -> None:
        await self._master.admit()
        failure = None
        for share in self._machine.read(lambda state: list(state.shares.all.values())):
            try:
                with item(f"bucket {share.name}", passes=(WormError,)):
                    await self._expire_in(share)
            except NotMasterError:
                raise
            except WormError as error:
                failure = WormError(f"bucket {share.name}: {error.message}")
        if failure is not None:
            raise failure

    async def _expire_in(self, share: Share) -> None:
        read = self._machine.read
        document = read(lambda state: state.inodes.xattr(share.inode, DOCUMENT_XATTRS["lifecycle"]))
        rules = parse_lifecycle(document) if document else []
        if not rules or share.number in self._machine.keeper.identity.mirrors.read_only:
            return
        revision = read(lambda state: BucketTree(state, share.inode, None).bucket.revision)
        expiry = Expiry(rules, self._now_ns(), int(self._day_s * 1e9))
        expires = any(
            each.days or each.date_ns or each.removes_markers or each.noncurrent_days or each.transitions
            for each in rules
        )
        prefix = _common_start([each.prefix for each in rules])
        for kind in (ListingKind.UPLOADS, ListingKind.VERSIONS) if expires else (ListingKind.UPLOADS,):
            query = Query(kind, prefix, limit=DELETIONS_MAX)
            while True:
                began_s = trio.current_time()
                page = read(partial(_page, share=share, query=query))
                if kind is ListingKind.UPLOADS:
                    due = [
                        pb.ObjectDeletion(key=each.key, upload=each.id) for each in expiry.uploads(page.items)
                    ]
                else:
                    due = list(map(_deletion, expiry.versions(page.items, is_last=not page.next_start)))
                await self._delete(share, revision, due)
                while expiry.cooling:
                    await self._cool(share, revision, *expiry.cooling.pop())
                if not page.next_start:
                    break
                query = query._replace(start=page.next_start, after_id=page.next_after_id)
                await trio.sleep(_REST_FACTOR * (trio.current_time() - began_s))

    async def _cool(self, share: Share, revision: int, version: Listed, storage_class: str) -> None:
        """Change the label, by which cooling.py moves the data. What is sealed or has changed stays."""
        request = pb.UpdateObjectRequest(
            bucket=share.inode,
            scope=pb.ObjectScope(revision=revision),
            key=version.key,
            version=version.id,
            change=version.row.change,
            storage_class=storage_class,
        )
        with suppress(S3Error, ConditionError, NotPermittedError):
            await self._master.perform(UPDATE_OBJECT, request)

    async def _delete(self, share: Share, revision: int, due: Sequence[pb.ObjectDeletion]) -> None:
        """What is retained, or has changed since the listing, stays."""
        while due:
            scope = pb.ObjectScope(revision=revision, as_owner=True)
            request = pb.DeleteObjectsRequest(bucket=share.inode, scope=scope, deletions=due)
            reply: pb.DeleteObjectsReply = await self._master.perform(DELETE_OBJECTS, request)
            self._removed += sum(not each.HasField("error") for each in reply.outcomes)
            due = due[len(reply.outcomes) :]


def _page(view: StateView, share: Share, query: Query) -> ListingPage[Listed]:
    return list_page(BucketTree(view, share.inode, None), query)


def _deletion(item: Listed) -> pb.ObjectDeletion:
    return pb.ObjectDeletion(
        key=item.key, version=item.id, condition=pb.ObjectCondition(change=item.row.change)
    )


def _common_start(prefixes: list[bytes]) -> bytes:
    first, last = min(prefixes), max(prefixes)
    return first[: next((at for at, byte in enumerate(first) if byte != last[at]), len(first))]
