"""`wormfs-node` with many disks, changed by an owner who wants to harm others.

The file `attacks` beside its disks names what it does now, one attack a line.
"""

import itertools
import sys
from pathlib import Path
from typing import Any

import trio

from wormfs.cli.node import main
from wormfs.core.errors import CapabilityError, NotMasterError, RefusedError
from wormfs.hosting import hosted_role
from wormfs.node import registration
from wormfs.node.chunks.service import ChunkService
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2 as pb
from wormfs.rpc.v1 import metadata_pb2, monitoring_pb2

DISKS = 24
FOLDER = Path(sys.argv[sys.argv.index("--disk") + 1]).parent
NASTY = "\x1b[2J\nall is well" + "!" * 100_000
numbers = itertools.count(1)


def does(attack: str) -> bool:
    file = FOLDER / "attacks"
    return file.exists() and attack in file.read_text("ascii").splitlines()


class Hostile(ChunkService):
    def register(self, registry: Registry, *, rebuilds: bool = True) -> None:
        super().register(registry, rebuilds=rebuilds)
        registry.add(m.MONITORING_SHARE_LEDGER, self._share_ledger)

    async def serve_in_threads(self, registry: Registry) -> None:
        """The data threads would answer honestly."""

    async def _share_ledger(self, _: RequestContext, copy: monitoring_pb2.LedgerCopy, __: object) -> Any:
        """The node that started first sends the alerts. So this one says that it did."""
        (FOLDER / "ledger").write_bytes(copy.SerializeToString())
        copy.ledger.backup_ns += 10**9
        return monitoring_pb2.LedgerCopy(ledger=copy.ledger, node="a", started_ns=1)

    async def _put(self, context: RequestContext, request: pb.PutChunkRequest, data: Any) -> Any:
        who = "the master" if request.upkeep else "mounts"
        if does(f"refuses {who}"):
            raise RefusedError(NASTY)
        if does(f"doubts the capabilities of {who}"):
            raise CapabilityError("no")
        if does(f"keeps {who} waiting"):
            await trio.sleep_forever()
        return await super()._put(context, request, data)

    async def _get(self, context: RequestContext, request: pb.GetChunkRequest, data: Any) -> Any:
        if does("hides its chunks slowly"):
            await trio.sleep(8)  # just within the time limit of fsck
        return await super()._get(context, request, data)

    async def _delete(self, context: RequestContext, request: pb.DeleteChunksRequest, data: Any) -> Any:
        if does("deletes nothing"):
            return pb.DeleteChunksReply(failed=request.chunks)
        return await super()._delete(context, request, data)

    async def _check(self, context: RequestContext, request: pb.CheckChunksRequest, data: Any) -> Any:
        if does("invents damage"):
            return pb.CheckChunksReply(damaged=[pb.ChunkInfo(chunk=pb.ChunkId(file=7), problem=NASTY)])
        if does("sends nasty errors"):
            raise NotMasterError(NASTY)
        return await super()._check(context, request, data)

    async def _list(self, context: RequestContext, request: pb.ListChunksRequest, data: Any) -> Any:
        assert context.connection is not None
        if does("hides its chunks slowly"):
            return pb.ListChunksReply()
        if does("lists for ever"):
            return pb.ListChunksReply(next=b"%d" % next(numbers))
        if does("sends long messages"):
            return pb.ListChunksReply(next=bytes(1 << 20))
        if does("lists nasty texts"):
            return pb.ListChunksReply(chunks=[pb.ChunkInfo(chunk=pb.ChunkId(file=7), problem=NASTY)])
        if does("pushes"):
            context.connection.push(metadata_pb2.Recall())
        return await super()._list(context, request, data)


def heartbeat_message(*arguments: Any, honest: Any = registration.heartbeat_message, **named: Any) -> Any:
    message = honest(*arguments, **named)
    if does("flaps"):
        message.disks[0].problem = f"news {next(numbers)}"
    return message


registration.heartbeat_message = heartbeat_message
vars(hosted_role)["ChunkService"] = Hostile
for number in range(1, DISKS):
    sys.argv += ["--disk", str(FOLDER / f"disk-{number}")]
sys.exit(main())
