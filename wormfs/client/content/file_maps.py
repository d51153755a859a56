"""The maps of open files, which list stripes and inline data: fetched by pages, trusted under read leases."""

from collections.abc import Sequence
from math import inf
from typing import Any

import trio

from wormfs.client.content.file_reader import FileReader
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.keyring import Keyring
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import InlineChecksumError, NoKeyError, UnavailableError
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.records import InlineRange
from wormfs.rpc import methods
from wormfs.rpc.inline_ranges import inline_records
from wormfs.rpc.map_deltas import KnownPages
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import metadata_pb2, types_pb2

MAP_TRIES = 16
MAP_UNTRUSTED_TRIES = 3


def _same_stripes(state: InodeState, reply: metadata_pb2.FileMapReply) -> bool:
    """Whether the map known here is the same as the page in a reply, for a file with stripes only.

    False if other pages are known here, too: a page that had no stripes may have some now.
    """
    if reply.patches or state.patch_pages:
        return False
    if reply.extents or state.inline or state.pages.keys() != {reply.first_index // FILE_MAP_PAGE_DEFAULT}:
        return False
    if reply.attributes.size_bytes != state.attributes.size_bytes or len(state.stripes) != len(reply.stripes):
        return False
    return all(state.stripes.get(stripe.index) == stripe for stripe in reply.stripes)


class FileMaps:
    """Fetches and validates the maps of open files."""

    def __init__(self, session: ClientSession, reader: FileReader, keys: Keyring) -> None:
        self._session = session
        self.reader = reader
        self.keys = keys
        self.known = KnownPages()

    def trusted_s(self, state: InodeState) -> float:
        """How long the state's attributes and map may still be trusted; 0 when not at all."""
        leases = state.leases
        if not leases.read:
            return 0.0
        left_s = self._session.lease_left_s()
        if leases.read_until_s == inf:  # as usual: the clock need not be read again
            return left_s
        return leases.read_left_s(left_s, trio.current_time())

    def trusted(self, state: InodeState) -> bool:
        """Whether the state's attributes and map may be trusted now."""
        return self.trusted_s(state) > 0

    def adopt(self, state: InodeState, reply: CallReply[metadata_pb2.FileMapReply]) -> None:
        """Take a reply's attributes and map page, unless something newer is here."""
        message = reply.message
        if message.attributes.change < state.attributes.change:
            return
        is_same = _same_stripes(state, message)  # then reads under way may go on
        if not is_same and (message.attributes.change > state.attributes.change or not self.trusted(state)):
            state.drop_map()
        state.adopt_attributes(message.attributes)
        if not is_same:
            inline = self.decrypted(message.attributes, message.extents)
            if inline is not None:
                state.adopt_map(message, inline)
            else:  # the map stays unknown: `fetch` gets all of it again, and the key
                self.known.forget(state.inode, message.first_index)
        cacheable_s = self._session.cacheable_s(reply.pushes_seen, state.inode)
        state.leases.read_granted(cacheable_s, trio.current_time())

    def decrypted(
        self, attributes: types_pb2.Attributes, inline: Sequence[types_pb2.Extent]
    ) -> Sequence[InlineRange] | None:
        """The inline data of a file, checked and decrypted. None: it is damaged, or the key is missing."""
        if not inline:
            return ()
        try:
            if not attributes.share:
                return inline_records(inline[:])
            return self.keys.decrypted(inline[:], attributes.stripe_size_bytes)
        except NoKeyError, InlineChecksumError:
            return None

    async def ensure(self, state: InodeState, index: int, untrusted_tries: int = MAP_UNTRUSTED_TRIES) -> None:
        """Fetch attributes and the map page of a stripe index, unless both are here and trusted.

        If recalls overtake `untrusted_tries` replies, the last is used: it was correct when it was sent.
        """
        for attempt in range(MAP_TRIES):
            if state.has_map(index) and (attempt >= untrusted_tries or self.trusted(state)):
                return
            await self.fetch(state, index)
        if not state.has_map(index):
            raise UnavailableError.at(state.inode, "its map changes faster than it can be read")

    async def have_map(self, state: InodeState, index: int) -> None:
        """Fetch the map page of a stripe index if it is missing: another open or read may have dropped it.

        A stripe without its map page reads as a hole, and would be written as one. The caller must use the
        map before its next await.
        """
        await self.ensure(state, index, 0)

    async def query(
        self, method: methods.Method[Any, metadata_pb2.FileMapReply], request: Any
    ) -> CallReply[metadata_pb2.FileMapReply]:
        """Send a request whose reply has a page of a map. Only the page's changes travel, if it is known."""
        base = self.known.name_in(request)
        reply = await self._session.query(method, request)
        self.known.complete(reply.message, base)
        return reply

    async def page(self, state: InodeState, index: int) -> CallReply[metadata_pb2.FileMapReply]:
        """Ask the master for the map page of a stripe index."""
        request = metadata_pb2.GetFileMapRequest(
            inode=state.inode,
            first_index=index // FILE_MAP_PAGE_DEFAULT * FILE_MAP_PAGE_DEFAULT,
            count=FILE_MAP_PAGE_DEFAULT,
        )
        return await self.query(methods.METADATA_GET_FILE_MAP, request)

    async def fetch(self, state: InodeState, index: int) -> None:
        """Adopt the map page of a stripe index, with the keys that it needs."""
        reply = await self.page(state, index)
        while reply.message.attributes.share and not await self.keys.have_keys(reply.message.extents):
            reply = await self.page(state, index)
        self.adopt(state, reply)
        if not state.has_map(index):
            inline_records(reply.message.extents)  # raises if damage is the reason
