"""What each node tells the master for audits."""

from collections.abc import Callable
from pathlib import Path

import trio

from wormfs.audit import chain, files
from wormfs.audit.search import AuditQuery, newest_first
from wormfs.core.auth.access import Permission
from wormfs.node.audit.past_keeper import PastKeeper
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import audit_pb2 as pb

REPLY_BYTES = 1 << 20


class AuditService:
    """Handlers over this node's trail, and over the history of its replica if it has one."""

    def __init__(self, name: str, folder: Path | None, past: Callable[[], PastKeeper | None]) -> None:
        """`folder`: of the trail; None: there is none."""
        self._name = name
        self._folder = folder
        self._past = past

    def register(self, registry: Registry) -> None:
        """Add the handlers."""
        registry.add(m.AUDIT_READ_TRAIL, self._read_trail, permission=Permission.SERVE)
        registry.add(m.AUDIT_CHECK_TRAIL, self._check_trail, permission=Permission.SERVE)
        registry.add(m.AUDIT_READ_PAST, self._read_past, permission=Permission.SERVE)

    async def _read_trail(
        self, _: RequestContext, request: pb.ReadTrailRequest, __: DataBuffer | None
    ) -> pb.ReadTrailReply:
        if self._folder is None:
            return pb.ReadTrailReply()
        return await trio.to_thread.run_sync(_page, self._folder, request)

    async def _check_trail(
        self, _: RequestContext, __: pb.CheckTrailRequest, ___: DataBuffer | None
    ) -> pb.TrailState:
        if self._folder is None:
            return pb.TrailState(node=self._name, problems=["it keeps no trail: set audit.folder or home"])
        return await trio.to_thread.run_sync(_check, self._name, self._folder)

    async def _read_past(
        self, _: RequestContext, request: pb.ReadPastRequest, __: DataBuffer | None
    ) -> pb.PastEntries:
        past = self._past()
        if past is None:
            return pb.PastEntries()
        return pb.PastEntries.FromString(await past.part(request.after, request.through))


def wanted_of(request: pb.SearchAuditRequest) -> AuditQuery:
    """The same as a record."""
    identity = request.identity.split("/", 3)[-1] if "://" in request.identity else request.identity
    return AuditQuery(request.path, identity, request.since_ns, request.limit, request.until_ns)


def _page(folder: Path, request: pb.ReadTrailRequest) -> pb.ReadTrailReply:
    reply = pb.ReadTrailReply()
    space = REPLY_BYTES
    for record in newest_first(folder, wanted_of(request.wanted), request.before):
        if space < 0:
            reply.more = True
            break
        space -= len(record)
        reply.records.append(record)
    return reply


def _check(name: str, folder: Path) -> pb.TrailState:
    state = pb.TrailState(node=name)
    checked = chain.check(files.lines(folder))
    state.records, (state.last_number, state.last_digest) = checked.line_count, checked.last
    state.problems.extend(checked.problems)
    return state
