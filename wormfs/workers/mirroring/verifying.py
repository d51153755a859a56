"""Compares the two sites of a mirror. Each reads all files of one instant; only checksums cross the link."""

import hashlib
import os
import stat
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from functools import partial

import trio

from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import DataLossError, NotFoundError
from wormfs.core.model.inode_flags import IMMUTABLE, KEPT, SEALED
from wormfs.core.model.records import Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock, lock_text
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.retention.rules import lock_of
from wormfs.core.wording import escaped, name_text
from wormfs.fs.reading import read_fully
from wormfs.fs.replication.sender import diff_request, for_stream
from wormfs.fs.replication.stream import OWN_XATTR
from wormfs.master.snapshots.diffing import differences, file_differences
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.retention_messages import lock_record
from wormfs.rpc.v1 import mirror_link_pb2 as pb
from wormfs.rpc.v1.mirrors_pb2 import VerifyMirrorReply
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead
from wormfs.rpc.v1.snapshots_pb2 import DiffFileRequest, PathChange
from wormfs.workers.mirroring.kept_locks import is_stricter
from wormfs.workers.mirroring.link import LinkConnection, checked
from wormfs.workers.mirroring.site import Site

LISTED_MAX = 1000
REPORT_S = 1.0
_BLOCK_BYTES = 1 << 20
_PAGE = 500


async def _digests(site: Site, snapshot: Snapshot) -> AsyncGenerator[pb.PathDigest | None]:
    """Of each path, depth first. None comes now and then within a long file."""
    request = diff_request(StreamHead(for_mirror=True), with_retention=False)
    replies = differences(site.machine, None, snapshot, None, site.top_in(snapshot), request)
    async with site.client() as filesystem, aclosing(replies):
        async for reply in replies:
            for change in reply.changes:
                if change.leaves:
                    continue
                attributes = await _attributes(site, filesystem, change)
                lock = site.machine.read(partial(_dated_lock, snapshot=snapshot, inode=change.new.inode))
                digest = pb.PathDigest(path=change.path, attributes=attributes, lock=lock._asdict())
                if stat.S_ISREG(change.new.mode):
                    total, digest.size_bytes = (
                        hashlib.sha256(b"%d" % change.new.size_bytes),
                        change.new.size_bytes,
                    )
                    try:
                        async with aclosing(_blocks(site, filesystem, change)) as blocks:
                            async for offset, block in blocks:
                                total.update(b"%d:" % offset + block if block.count(0) < len(block) else b"")
                                yield None
                        digest.content = total.digest()
                    except DataLossError:
                        digest.content = b""
                yield digest


def _dated_lock(state: SqliteState, snapshot: Snapshot, inode: int) -> Lock:
    """Without the legal hold, which `_attributes` has.

    Snapshots keep no locks. So a source leaves out one that may be newer than the instant.
    """
    lock = lock_of(state, existing_inode(state, inode))._replace(legal_hold=False)
    is_source = not state.mirrors.shown(snapshot.share)
    return (
        NO_LOCK if lock.mode and is_source and state.kept.has_changed(snapshot, real_inode(inode)) else lock
    )


async def _attributes(site: Site, filesystem: FileSystem, change: PathChange) -> bytes:
    has = change.new
    xattrs = {each.name: each.value for each in for_stream(change, is_mirrored=True).xattrs}
    for name in await filesystem.listxattrs(has.inode) if change.xattrs_left_out else ():
        if name != OWN_XATTR:
            xattrs[name] = hashlib.sha256(await filesystem.getxattr(has.inode, name)).digest()
    flags = has.flags & KEPT & ~(IMMUTABLE if has.flags & SEALED else 0)  # locks expire by each site's clock
    fields = has.mode, has.uid, has.gid, has.rdev, has.mtime_ns, flags, change.target, sorted(xattrs.items())
    is_held = bool(has.flags & SEALED) and site.machine.read(
        lambda state: lock_of(state, existing_inode(state, has.inode)).legal_hold
    )
    return hashlib.sha256(repr((fields, is_held)).encode()).digest()


async def _blocks(
    site: Site, filesystem: FileSystem, change: PathChange
) -> AsyncGenerator[tuple[int, bytes]]:
    """The blocks of a file that are no holes. The sites may have their holes in different places."""
    request, done_bytes = DiffFileRequest(new_inode=change.new.inode), 0
    if not change.new.allocated_bytes:
        return
    handle = await filesystem.open(change.new.inode, os.O_RDONLY)
    try:
        while True:
            page = site.machine.read(partial(file_differences, request=request))
            for each in page.ranges:
                first = max(done_bytes, each.offset_bytes - each.offset_bytes % _BLOCK_BYTES)
                for offset in range(first, each.offset_bytes + each.length_bytes, _BLOCK_BYTES):
                    done_bytes = offset + _BLOCK_BYTES
                    yield offset, await read_fully(filesystem, handle, offset, _BLOCK_BYTES)
            if not page.next_bytes:
                return
            request.offset_bytes = page.next_bytes
    finally:
        await filesystem.release(handle)


async def send_digests(site: Site, share: int, connection: LinkConnection) -> None:
    """The target's part. Raises WormError."""
    if (shown := site.shown(share)) is None:
        raise NotFoundError("it has no copy yet")
    with site.pinned(shown):
        await connection.send(pb.LinkMessage(answer={"instant": shown.note}))
        page, sent_s = [], trio.current_time()
        async with aclosing(_digests(site, shown)) as digests:
            async for digest in digests:
                page += [] if digest is None else [digest]
                if len(page) >= _PAGE or trio.current_time() > sent_s + REPORT_S:
                    await connection.send(pb.LinkMessage(digests={"digests": page}))
                    page, sent_s = [], trio.current_time()
        await connection.send(pb.LinkMessage(digests={"digests": page, "end": True}))


class _Theirs:
    """The target's digests."""

    def __init__(self, connection: LinkConnection) -> None:
        self._connection = connection
        self.waiting = deque[pb.PathDigest]()
        self.has_ended = False

    async def fetch(self) -> None:
        """The next page, which may be empty. Raises WormError."""
        message = await self._connection.receive()
        checked(message.answer)
        self.waiting.extend(message.digests.digests)
        self.has_ended = message.digests.end or not message.HasField("digests")


def _order(digest: pb.PathDigest) -> list[bytes]:
    return digest.path.split(b"/")


def _difference(ours: pb.PathDigest, theirs: pb.PathDigest, now_ns: int) -> str:
    for digest, site in ((ours, "source"), (theirs, "target")):
        if digest.size_bytes and not digest.content:
            return f"the {site} cannot read it"
    if ours.content != theirs.content:
        return "the content differs"
    if ours.attributes != theirs.attributes:
        return "the attributes differ"
    own, other = lock_record(ours.lock), lock_record(theirs.lock)
    if theirs.HasField("lock") and own.until_ns > now_ns and is_stricter(own, other):
        return f"the target's lock is weaker ({lock_text(other)}, instead of {lock_text(own)})"
    return ""


async def verify(site: Site, share: int, connection: LinkConnection) -> AsyncGenerator[VerifyMirrorReply]:
    """The source's part. Raises WormError."""
    await connection.send(pb.LinkMessage(verify={"mirror": site.mirror(share).id}))
    if (snapshot := site.instants(share).get((await connection.answer()).instant)) is None:
        raise NotFoundError("the two sites have no snapshot in common now: wait until the mirror is in sync")
    progress = site.progress[share]
    equal_ns = progress.equal_ns if progress.acknowledged == snapshot.number else 0
    reply = VerifyMirrorReply(as_of_ns=max(snapshot.taken_ns, equal_ns))
    theirs, reported_s = _Theirs(connection), trio.current_time()
    with site.pinned(snapshot):
        async with aclosing(_compared(site, snapshot, theirs)) as found:
            async for digest, difference in found:
                if digest is not None:
                    reply.paths, reply.size_bytes = reply.paths + 1, reply.size_bytes + digest.size_bytes
                    reply.difference_count += bool(difference)
                    if difference and reply.difference_count <= LISTED_MAX:
                        reply.differences.append(f"/{escaped(name_text(digest.path))}: {difference}")
                if trio.current_time() > reported_s + REPORT_S:
                    yield VerifyMirrorReply.FromString(reply.SerializeToString())
                    del reply.differences[:]
                    reported_s = trio.current_time()
    await connection.answer()
    reply.end = True
    yield reply


async def _compared(
    site: Site, snapshot: Snapshot, theirs: _Theirs
) -> AsyncGenerator[tuple[pb.PathDigest | None, str]]:
    """Each path of either site, with how it differs. None: time has passed."""

    async def before(ours: pb.PathDigest | None) -> AsyncIterator[tuple[pb.PathDigest | None, str]]:
        while theirs.waiting or not theirs.has_ended:
            if not theirs.waiting:
                await theirs.fetch()
                yield None, ""
            elif ours is None or _order(theirs.waiting[0]) < _order(ours):
                yield theirs.waiting.popleft(), "only the target has it"
            else:
                return

    async with aclosing(_digests(site, snapshot)) as digests:
        async for ours in digests:
            if ours is None:
                yield None, ""
                continue
            async for each in before(ours):
                yield each
            if theirs.waiting and theirs.waiting[0].path == ours.path:
                yield ours, _difference(ours, theirs.waiting.popleft(), site.machine.now_ns())
            else:
                yield ours, "only the source has it"
    async for each in before(None):
        yield each
