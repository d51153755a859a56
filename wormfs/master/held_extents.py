"""Gets the bytes of delegated commands from the nodes that hold them (node/chunks/held_files.py).

That is needed only if a file's pack does not come. The command then looks as if it had come with its bytes,
and the mount's checksums are checked when it is performed.
"""

import logging
from collections.abc import Sequence
from itertools import batched

import trio

from wormfs.core.errors import InvalidError, RefusedError, WormError
from wormfs.core.limits import HELD_FILE_MAX_BYTES
from wormfs.core.wording import counted
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.rpc.methods import CHUNKS_FETCH_FILE
from wormfs.rpc.v1 import chunk_pb2, metadata_pb2

log = logging.getLogger(__name__)

SILENT_S = 1.0
"""A try ends when the holder's connection has stood still for so long."""
FETCH_MAX_S = 4.0
"""And after this time in any case. Other sessions may be waiting for the leases of a dead mount."""
RETRY_S = 0.1
"""A try that has failed ends only after this pause. The bytes may still be on their way to the holder."""
_AT_ONCE = 16


def check_held(command: metadata_pb2.OwnCommand) -> None:
    """Raise InvalidError unless a command names its held bytes as a mount does."""
    held = command.held
    if not command.for_pack or not command.HasField("commit_write") or command.commit_write.extents:
        raise InvalidError("only a commit that waits for a pack may name held bytes, and then has no others")
    if len(held.extents) != len(held.lengths_bytes) or not 0 < sum(held.lengths_bytes) <= HELD_FILE_MAX_BYTES:
        raise InvalidError(f"held extents need a length each, and 1 to {HELD_FILE_MAX_BYTES} bytes in all")


def with_bytes(commands: list[metadata_pb2.OwnCommand]) -> list[metadata_pb2.OwnCommand]:
    """The commands before the first file that lacks bytes. No file gets only its first stripes or parts."""
    end = next((at for at, each in enumerate(commands) if each.HasField("held")), None)
    if end is None:
        return commands
    while end and commands[end - 1].commit_write.inode == commands[end].commit_write.inode:
        end -= 1
    return commands[:end]


class ExtentFetcher:
    """Fetches in the background."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._nursery: trio.Nursery
        self._links: NodeLinks

    def run_in(self, nursery: trio.Nursery) -> None:
        """Call this before any command comes."""
        self._nursery, self._links = nursery, NodeLinks(self._nodes, nursery)

    def start(self, commands: Sequence[metadata_pb2.OwnCommand]) -> trio.Event:
        """Try once to give these commands their bytes. The event is set when the try has ended."""
        ended = trio.Event()
        self._nursery.start_soon(self._fetch_all, commands, ended)
        return ended

    async def _fetch_all(self, commands: Sequence[metadata_pb2.OwnCommand], ended: trio.Event) -> None:
        with trio.move_on_after(FETCH_MAX_S):
            for some in batched(commands, _AT_ONCE, strict=False):
                async with trio.open_nursery() as nursery:
                    for command in some:
                        nursery.start_soon(self._try, command)
                if any(command.HasField("held") for command in some):  # later ones could not pass it
                    await trio.sleep(RETRY_S)
                    break
        if count := sum([not command.HasField("held") for command in commands]):
            session = commands[0].caller.session_id
            log.info("session %d: holders have given the bytes of %s", session, counted(count, "command"))
        ended.set()

    async def _try(self, command: metadata_pb2.OwnCommand) -> None:
        try:
            await self.fetch(command)
        except WormError as error:
            log.debug("inode %d lacks its held bytes: %s", command.commit_write.inode, error.message)

    async def fetch(self, command: metadata_pb2.OwnCommand) -> None:
        """Give a command its bytes. Raises WormError."""
        check_held(command)
        held = command.held
        holder, data = self._links.of_node(held.node), memoryview(bytearray(sum(held.lengths_bytes)))
        if holder.owner:
            raise RefusedError("a hosted node holds no files")
        request = chunk_pb2.FetchFileRequest(
            secret=held.secret, number=held.number, offset_bytes=held.offset_bytes, length_bytes=len(data)
        )
        reply = await holder.call(
            CHUNKS_FETCH_FILE, request, timeout_s=SILENT_S, longest_s=FETCH_MAX_S, into=[data]
        )
        if reply.data_bytes != len(data):
            raise InvalidError(f"node {held.node} holds {reply.data_bytes} of its {len(data)} bytes")
        for extent, length_bytes in zip(held.extents, held.lengths_bytes, strict=True):
            extent.data, data = bytes(data[:length_bytes]), data[length_bytes:]
        command.commit_write.extents.extend(held.extents)
        command.ClearField("held")
